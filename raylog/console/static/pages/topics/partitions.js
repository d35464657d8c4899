// A topic's partitions, each with a button that explains its placement.

import { fill, h, head } from "../../lib/dom.js";
import { bytes, number } from "../../lib/format.js";
import { pager, table } from "../../lib/table.js";

const ROWS = 24;

/** Format the partitions' total number of records. For a large topic, only an upper bound is known. */
export function recordCount(rows) {
  if (rows.some((row) => row.records === null)) return number(null);
  const total = rows.reduce((sum, row) => sum + BigInt(row.records), 0n);
  return `${rows.every((row) => row.is_exact) ? "" : "up to "}${number(total)}`;
}

/** Create the partitions card. Call `update` to redraw it with new rows. */
export function partitionsCard(view, path) {
  const element = h("section", { class: "card two-thirds" }, h("p", { class: "empty" }, "Loading…"));
  const reasons = new Map();
  let from = 0;
  let rows = [];

  const toggle = async (partition) => {
    if (!reasons.delete(partition)) {
      const pending = view.request("GET", `${path}/partitions/${partition}/reason`);
      reasons.set(partition, await pending.then((found) => found.reason, (error) => error.message));
    }
    draw();
  };
  const why = ({ partition }) => h("button", { type: "button", class: "plain small",
    "aria-expanded": String(reasons.has(partition)), onclick: () => toggle(partition) }, "Why here?");
  const leader = (row) => (row.leader === null ? h("span", { class: "tag bad" }, "no leader") : `${row.leader}`);
  const draw = () => fill(element, head("Partitions"), table({
    label: "Partitions", rows: rows.slice(from, from + ROWS),
    below: (row) => reasons.has(row.partition) && h("p", { class: "reason lines" }, reasons.get(row.partition)),
    columns: [
      { title: "Partition", cell: (row) => `${row.partition}` },
      { title: "Node", cell: leader },
      { title: "Start offset", number: true, wide: true, cell: (row) => number(row.begin) },
      { title: "End offset", number: true, wide: true, cell: (row) => number(row.end) },
      { title: "Records", number: true, cell: (row) => recordCount([row]) },
      { title: "Size", number: true, cell: (row) => bytes(row.size) },
      { title: "", number: true, cell: why },
    ] }), pager({ from, size: ROWS, total: rows.length, go: (place) => {
    from = place;
    draw();
  } }));

  return { element, update: (newer) => {
    rows = newer;
    draw();
  } };
}
