// The group page: lag and its causes, partition assignments, and offset resets.

import { go } from "../../lib/controls.js";
import { confirmDeletion, note } from "../../lib/dialog.js";
import { fill, h, head, link, to } from "../../lib/dom.js";
import { age, number, rate } from "../../lib/format.js";
import { figure, pager, table } from "../../lib/table.js";
import { resetOffsets } from "./offsets.js";

const REFRESH_S = 3;
const ROWS = 20;

export function showGroup(view, name) {
  const path = to("groups", name);
  const state = h("div", { class: "state", "aria-live": "polite" });
  const figures = h("div", { class: "figures strip" });
  const partitions = h("section", { class: "card two-thirds" }, h("p", { class: "empty" }, "Loading…"));
  const members = h("section", { class: "card third" });
  let found = null;
  let from = 0;

  const erase = async () => {
    const gone = await confirmDeletion({ title: "Delete this group?", name, action: "Delete group",
      text: "The group's committed offsets will be deleted. Consumers that start later follow their offset reset policy.", send: () => view.request("DELETE", path) });
    if (gone) {
      note("Group deleted");
      go("/groups");
    }
  };
  view.show({ title: name, above: link("/groups", "Groups"), beside: [
    h("button", { type: "button", class: "primary", onclick: async () => found && (await resetOffsets(view, path, found)) && refresh() }, "Reset offsets"),
    h("button", { type: "button", onclick: () => go(to("groups", name, "letters")) }, "Dead letters"),
    h("button", { type: "button", onclick: erase }, "Delete")] },
  state, figures, h("div", { class: "grid" }, partitions, members));

  const draw = () => {
    const behind = found.offsets.reduce((sum, row) => sum + (row.lag ?? 0), 0);
    const oldest = Math.max(0, ...found.offsets.map((row) => row.lag_seconds ?? 0));
    const reasons = [...found.reasons, found.letters?.error].filter(Boolean);
    fill(state, h("p", { class: health(found, behind) }, h("strong", {}, found.verdict)),
      reasons.length > 0 && h("ul", { class: "advice" }, reasons.map((reason) => h("li", {}, reason))));
    fill(figures, figure(number(behind), "records behind"), figure(behind ? age(oldest) : "–", "time lag"),
      figure(rate(found.read_rate), "read"), figure(rate(found.write_rate), "written"), figure(number(found.members.length), found.members.length === 1 ? "consumer" : "consumers"),
      found.letters && lettersFigure(name, found.letters));
    const readers = new Map(found.members.flatMap((member) => member.partitions.map((place) => [`${place.topic}:${place.partition}`, member])));
    const rows = found.offsets.toSorted((one, other) => (other.lag ?? 0) - (one.lag ?? 0));
    fill(partitions, head("Partitions by lag"), table({
      label: "Partitions", rows: rows.slice(from, from + ROWS), empty: "The group has committed no offsets.", columns: [
        { title: "Partition", cell: (row) => link(to("topics", row.topic), row.topic, h("span", { class: "faint" }, ` ${row.partition}`)) },
        { title: "Consumer", wide: true, cell: (row) => reader(readers.get(`${row.topic}:${row.partition}`), found) },
        { title: "Committed", number: true, wide: true, cell: (row) => number(row.committed) },
        { title: "End offset", number: true, wide: true, cell: (row) => number(row.end) },
        { title: "Lag", number: true, cell: (row) => number(row.lag) },
        { title: "Time lag", number: true, cell: (row) => (row.lag ? age(row.lag_seconds) : "–") },
      ] }), pager({ from, size: ROWS, total: rows.length, go: (place) => {
      from = place;
      draw();
    } }));
    fill(members, head("Consumers", h("span", { class: "faint small" }, found.protocol)), table({
      label: "Consumers", rows: found.members, empty: "No active consumers.", columns: [
        { title: "Client", cell: (row) => h("span", { class: "breaks", title: row.id }, row.instance ?? row.client ?? row.id, h("div", { class: "faint small" }, row.host.replace(/^\//, ""))) },
        { title: "Partitions", number: true, cell: (row) => number(row.partitions.length) },
      ] }));
  };
  const refresh = view.live(REFRESH_S, async () => {
    found = await view.request("GET", path);
    draw();
  });
}

function lettersFigure(name, { count, are_all }) {
  const shown = are_all ? number(count) : count ? `${number(count)}+` : "–";
  return figure(shown, link(to("groups", name, "letters"), are_all && count === 1 ? "pending dead letter" : "pending dead letters"));
}

function health(found, behind) {
  if (found.letters?.count) return "bad";
  const own = lagHealth(found, behind);
  return own === "good" && found.letters?.are_all === false ? "waits" : own;
}

function lagHealth(found, behind) {
  if (!behind || found.keeps_up) return "good";
  if (!found.members.length || found.is_stalled) return "bad";
  if (!found.read_rate) return "waits";
  return found.write_rate > 1.1 * found.read_rate ? "bad" : "good";
}

function reader(member, found) {
  if (member) return h("span", { class: "breaks" }, member.instance ?? member.client ?? member.id);
  return found.protocol === "share" ? "all" : h("span", { class: "tag bad" }, "unassigned");
}
