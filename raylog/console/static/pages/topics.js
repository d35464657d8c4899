// The paginated list of topics.

import { go, nameField, saveInUrl, search } from "../lib/controls.js";
import { dialog } from "../lib/dialog.js";
import { fill, h, link, to } from "../lib/dom.js";
import { byteRate, bytes, counted, dollars, number, dimIfZero } from "../lib/format.js";
import { pager, table } from "../lib/table.js";
import { settingTags } from "../lib/topic-settings.js";
import { showTopic } from "./topics/topic.js";

const REFRESH_S = 5;
const CENT = 0.005;
const QUICK_ORDERS = ["name", "partitions"];

export function show(view) {
  if (view.path.length) return showTopic(view, view.path[0]);
  const { query } = view;
  const chosen = { search: query.get("search") ?? "", order: query.get("order") ?? "name", down: query.get("down") ?? "",
    from: Number(query.get("from") ?? 0), internal: query.get("internal") ?? "" };
  const list = h("section", { class: "card list" }, h("p", { class: "empty" }, "Loading…"));
  const count = h("p", { class: "soft", role: "status" });
  let isFirst = true;

  const change = (values) => {
    Object.assign(chosen, values);
    saveInUrl({ ...chosen, order: chosen.order === "name" ? "" : chosen.order });
    refresh();
  };
  const internal = h("input", { type: "checkbox", checked: Boolean(chosen.internal),
    onchange: () => change({ internal: internal.checked || "", from: 0 }) });
  view.show({ title: "Topics", beside: [
    search("Search topics", chosen.search, (text) => change({ search: text, from: 0 })),
    h("button", { type: "button", class: "primary", onclick: () => create(view) }, "New topic"),
  ] }, h("div", { class: "row" }, count, h("label", { class: "check" }, internal, "Show internal topics")), list);

  const draw = (found) => {
    fill(count, counted(found.total, "topic") + (chosen.search && ` matching “${chosen.search}”`));
    const sort = (order, down) => change({ order, down: down || "", from: 0 });
    fill(list, topicTable(found.rows, { order: chosen.order, down: Boolean(chosen.down), sort }, chosen.search),
      pager({ from: chosen.from, size: found.rows_max, total: found.total, go: (from) => change({ from }) }));
  };
  const refresh = view.live(REFRESH_S, async () => {
    const isQuick = isFirst && QUICK_ORDERS.includes(chosen.order);  // show names first, as sizes and costs load slowly
    isFirst = false;
    if (isQuick) draw(await view.request("GET", "/topics", { query: { ...chosen, quick: true } }));
    draw(await view.request("GET", "/topics", { query: chosen }));
  });
}

function topicTable(rows, sorted, searched) {
  return table({
    label: "Topics", rows, sorted,
    empty: searched ? "No topics match your search." : "No topics yet. Create one here, or produce a record to create one automatically.",
    columns: [
      { title: "Topic", order: "name", cell: (row) => link(to("topics", row.name), row.name) },
      { title: "Overrides", wide: true, cell: (row) => settingTags(row.settings) },
      { title: "Partitions", order: "partitions", number: true, wide: true, cell: (row) => number(row.partitions) },
      { title: "Size", order: "size", number: true, cell: (row) => dimIfZero(row.size, bytes(row.size)) },
      { title: "Written", order: "growth", number: true, cell: (row) => dimIfZero(row.growth, byteRate(row.growth)) },
      { title: "Monthly cost", order: "cost", number: true, wide: true, cell: (row) => dimIfZero(row.cost >= CENT, dollars(row.cost)) },
    ] });
}

async function create(view) {
  const name = nameField({ required: true, maxlength: 249, pattern: "[a-zA-Z0-9._\\-]+",
    title: "Letters, digits, dots, hyphens and underscores" });
  const partitions = h("input", { type: "number", min: 1, max: 100000, placeholder: "cluster default" });
  const policy = h("select", {}, h("option", { value: "" }, "Cluster default"),
    h("option", { value: "delete" }, "Delete records by age or size"),
    h("option", { value: "compact" }, "Compact: keep the latest record for each key"));
  const retention = nameField({ placeholder: "cluster default" });
  const retentionLabel = h("label", {}, "Retention, such as 12h or 7d, or -1 for no time limit", retention);
  policy.addEventListener("change", () => (retentionLabel.hidden = policy.value === "compact"));
  const topic = () => ({
    retention: retentionLabel.hidden ? null : retention.value.trim(),
    name: name.value,
    partitions: partitions.value ? Number(partitions.value) : null,
    settings: policy.value ? { "cleanup.policy": policy.value } : {},
  });
  const made = await dialog({ title: "New topic", action: "Create",
    body: [h("label", {}, "Name", name), h("label", {}, "Partitions", partitions), h("label", {}, "Cleanup policy", policy), retentionLabel],
    send: () => view.request("POST", "/topics", { body: topic() }) });
  if (made) go(to("topics", made.name));
}
