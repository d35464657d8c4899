// Shows and edits a topic's settings. Only common settings and overrides are listed until the user searches.

import { nameField, search } from "../../lib/controls.js";
import { dialog, note } from "../../lib/dialog.js";
import { fill, h, head } from "../../lib/dom.js";
import { table } from "../../lib/table.js";
import { isCommon, settingTags } from "../../lib/topic-settings.js";

const LONG = 24;

export async function showSettings(view, path, card) {
  let rows = await view.request("GET", `${path}/settings`);
  let text = "";
  let wal = null;
  const list = h("div", {});
  const edit = async (row) => {
    if (!(await change(view, path, row))) return;
    rows = await view.request("GET", `${path}/settings`);
    note(`Updated ${row.name}`);
    await drawWithWal();
  };
  // The controller names the WAL class. The other settings do not wait for it.
  const drawWithWal = async () => {
    draw();
    ({ wal } = await view.request("GET", `${path}/wal`));
    draw();
  };
  const isShown = (row) => (text ? `${row.name} ${row.text ?? ""}`.toLowerCase().includes(text) : row.is_own || isCommon(row.name));
  const button = (row) => !row.is_fixed && h("button", { type: "button", class: "small", onclick: () => edit(row) }, "Change");
  const draw = () => fill(list, table({ label: "Settings", rows: rows.filter(isShown),
    empty: "No settings match your search.",
    columns: [
      { title: "Setting", cell: (row) => [h("code", {}, row.name), row.text && h("p", { class: "soft small wide" }, row.text)] },
      { title: "Value", cell: (row) => shown(row.name === "raylog.wal" && !row.value && wal ? { ...row, value: wal } : row) },
      { title: "", number: true, cell: button },
    ] }));
  fill(card, head("Settings", search("Search all settings", "", (found) => {
    text = found.toLowerCase();
    draw();
  })), list);
  await drawWithWal();
}

function shown({ name, value, is_own: isOwn }) {
  return [h("code", { class: value?.length > LONG && "breaks" }, value === "" ? "(empty)" : value ?? "–"),
    !isOwn && h("span", { class: "faint small" }, " default"),
    isCommon(name) && name.startsWith("retention.") && h("div", {}, settingTags({ [name]: value }))];
}

function valueLabel(name) {
  if (name.endsWith(".ms")) return "Value in milliseconds, or with a unit such as 30min or 7d";
  return name.endsWith(".bytes") ? "Value in bytes, or with a unit such as 512MiB" : "Value";
}

function change(view, path, row) {
  const value = nameField({ value: row.value ?? "" });
  const isDefault = h("input", { type: "checkbox", onchange: () => (value.disabled = isDefault.checked) });
  const body = () => ({ name: row.name, value: isDefault.checked ? null : value.value });
  return dialog({ title: row.name, action: "Save",
    body: [row.text && h("p", { class: "soft" }, row.text), h("label", {}, valueLabel(row.name), value),
      row.is_own && h("label", { class: "check" }, isDefault, "Reset to default")],
    send: () => view.request("POST", `${path}/settings`, { body: body() }) });
}
