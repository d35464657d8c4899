// Lists a group's dead letters (records that it failed to process), and resends them to their original topics.

import { nameField } from "../../lib/controls.js";
import { preview } from "../../lib/content.js";
import { note } from "../../lib/dialog.js";
import { fill, h, link, to } from "../../lib/dom.js";
import { counted, number } from "../../lib/format.js";
import { parsePlace } from "../../lib/json.js";
import { table } from "../../lib/table.js";

export function showLetters(view, name) {
  const path = to("groups", name, "letters");
  const queue = nameField({ value: view.query.get("from") ?? "", placeholder: "group default", onchange: () => refresh() });
  const list = h("section", { class: "card list" }, h("p", { class: "empty" }, "Loading…"));
  const message = h("div", { "aria-live": "polite" });
  const chosen = new Set();
  let listed = null;  // the topic of the displayed dead letters, which the buttons resend
  let round = 0;
  const sendChosen = h("button", { type: "button", disabled: true, onclick: () => send([...chosen].map(parsePlace)) }, "Resend selected");
  const sendAll = h("button", { type: "button", class: "primary", disabled: true, onclick: () => send(null) }, "Resend all");
  view.show({ title: "Dead letters", above: link(to("groups", name), name), beside: [sendChosen, sendAll] },
    h("div", { class: "row" }, h("label", {}, "Dead-letter topic ", queue)), message, list);

  const choose = (place, isChosen) => {
    chosen[isChosen ? "add" : "delete"](place);
    sendChosen.disabled = !chosen.size;
  };
  const send = async (letters) => {
    sendAll.disabled = sendChosen.disabled = true;
    try {
      const done = await view.request("POST", path, { body: { from: listed, letters } });
      note(`${counted(Object.values(done.sent).reduce((sum, count) => sum + count, 0), "record")} resent`);
      const reasons = new Map();
      done.left.forEach((left) => reasons.set(left.reason, (reasons.get(left.reason) ?? 0) + 1));
      fill(message, [...reasons].map(([reason, count]) => h("p", { class: "trouble" }, `${counted(count, "dead letter")} not resent: ${reason}`)));
    } catch (error) {
      fill(message, h("p", { class: "trouble" }, error.message));
    }
    await refresh();
  };
  const refresh = async () => {
    const own = ++round;
    chosen.clear();
    sendAll.disabled = sendChosen.disabled = true;
    try {
      const found = await view.request("GET", path, { query: queue.value ? { from: queue.value } : {} });
      if (own !== round) return;
      chosen.clear();
      sendChosen.disabled = true;
      listed = queue.placeholder = found.queue;
      sendAll.disabled = !found.rows.length;
      fill(list, table({
        label: "Dead letters", rows: found.rows, empty: `No pending dead letters in ${found.queue}.`, columns: [
          { title: "", cell: (row) => h("input", { type: "checkbox", "aria-label": `Select dead letter ${row.partition}:${row.offset}`,
            onchange: (event) => choose(`${row.partition}:${row.offset}`, event.target.checked) }) },
          { title: "Record", cell: (row) => h("span", { class: "breaks" }, link(to("records", row.topic), row.topic), h("span", { class: "faint" }, ` ${row.of.join(":")}`)) },
          { title: "Value", wide: true, cell: (row) => h("span", { class: "breaks" }, preview(row.value)) },
          { title: "Reason", cell: (row) => h("span", { class: "breaks lines" }, row.reason) },
          { title: "Deliveries", number: true, wide: true, cell: (row) => number(row.deliveries) },
        ] }), !found.are_all && h("p", { class: "faint small" }, "The list is truncated. More dead letters are pending."));
    } catch (error) {
      if (own === round) fill(list, h("p", { class: "empty" }, error.message));
    }
  };
  refresh();
}
