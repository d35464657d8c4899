// The quotas page: limits on bytes, CPU time, partition changes and connections.

import { nameField } from "../lib/controls.js";
import { dialog, note } from "../lib/dialog.js";
import { fill, h } from "../lib/dom.js";
import { byteRate } from "../lib/format.js";
import { table } from "../lib/table.js";

const REFRESH_S = 10;
const TYPES = { "client-id": "client id", user: "user", ip: "address" };
const QUOTAS = [
  { name: "produce", title: "Produce limit", label: "Produce limit per second, such as 10MiB", shown: byteRate, typed: plain },
  { name: "consume", title: "Consume limit", label: "Consume limit per second", shown: byteRate, typed: plain },
  { name: "cpu", title: "CPU time", label: "CPU time, in percent of one core", shown: (value) => `${value} %` },
  { name: "mutations", title: "Partition changes", label: "Partitions created or deleted per second", shown: (value) => `${value}/s` },
  { name: "connections", title: "New connections", label: "New connections per second", shown: (value) => `${value}/s`, ofAddress: true },
];

export function show(view) {
  const list = h("section", { class: "card list" }, h("p", { class: "empty" }, "Loading…"));
  view.show({ title: "Quotas", beside: h("button", { type: "button", class: "primary", onclick: () => change(null) }, "New quota") },
    h("div", { class: "row" }, h("p", { class: "soft" }, "A client that exceeds its quota is throttled. Quotas apply per broker, except that of partition changes. If several match a client, the most specific one applies.")), list);

  const refresh = view.live(REFRESH_S, async () => {
    const rows = await view.request("GET", "/quotas");
    fill(list, table({ label: "Quotas", rows, empty: "No quotas are set, so clients are not throttled.", columns: [
      { title: "Applies to", cell: (row) => h("span", { class: "breaks" }, entityLabel(row.entity)) },
      ...QUOTAS.map((quota) => ({ title: quota.title, number: true, cell: (row) => limit(quota, row) })),
      { title: "", number: true, cell: (row) => h("button", { type: "button", class: "plain small", onclick: () => change(row) }, "Change") },
    ] }));
  });

  const change = async (row) => {
    const kind = h("select", {}, h("option", { value: "client-id" }, "a client id"), h("option", { value: "user" }, "a user"), h("option", { value: "ip" }, "an IP address"));
    const name = nameField({ placeholder: "leave empty for the default quota" });
    const before = (quota) => (row?.[quota.name] ? (quota.typed ?? String)(row[quota.name]) : "");
    const inputs = new Map(QUOTAS.map((quota) => [quota, h("input", { value: before(quota), placeholder: row ? "no limit" : "unchanged", autocomplete: "off" })]));
    const chosen = () => QUOTAS.filter((quota) => applies(quota, row ? "ip" in row.entity : kind.value === "ip"));
    // Untouched fields are not sent, because the entity may have limits that this dialog does not know.
    const edited = () => chosen().map((quota) => [quota, inputs.get(quota).value.trim()])
      .filter(([quota, text]) => text !== before(quota)).map(([quota, text]) => [quota.name, text]);
    const limits = h("div", {});
    limits.style.display = "contents";
    const showLimits = () => fill(limits, chosen().map((quota) => h("label", {}, quota.label, inputs.get(quota))));
    kind.addEventListener("change", showLimits);
    showLimits();
    const done = await dialog({ title: row ? `Quota for ${entityLabel(row.entity)}` : "New quota", action: "Save",
      body: [!row && [h("label", {}, "Applies to", kind), h("label", {}, "Name", name)], limits],
      send: () => view.request("POST", "/quotas", { body: { entity: row ? row.entity : { [kind.value]: name.value || null }, is_new: !row, ...Object.fromEntries(edited()) } }) });
    if (done) {
      note("Quota saved");
      refresh();
    }
  };
}

function entityLabel(entity) {
  return Object.entries(entity).map(([type, name]) => (name === null ? `every other ${TYPES[type] ?? type}` : `${TYPES[type] ?? type} ${name}`)).join(", ");
}

function applies(quota, isAddress) {
  return Boolean(quota.ofAddress) === isAddress;
}

function limit(quota, row) {
  if (!applies(quota, "ip" in row.entity)) return "";
  return row[quota.name] ? quota.shown(row[quota.name]) : h("span", { class: "faint" }, "no limit");
}

/** Format a byte count for an input field, such as 10MiB, without rounding. */
function plain(value) {
  const [unit, size] = [["GiB", 2 ** 30], ["MiB", 2 ** 20], ["KiB", 2 ** 10]].find(([, size]) => value % size === 0) ?? ["", 1];
  return `${value / size}${unit}`;
}
