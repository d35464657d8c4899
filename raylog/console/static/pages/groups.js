// The list of groups, by default with the largest time lag first.

import { saveInUrl, search } from "../lib/controls.js";
import { fill, h, link, to } from "../lib/dom.js";
import { age, counted, number } from "../lib/format.js";
import { pager, table } from "../lib/table.js";
import { showGroup } from "./groups/group.js";
import { showLetters } from "./groups/letters.js";

const REFRESH_S = 5;

export function show(view) {
  if (view.path[1] === "letters") return showLetters(view, view.path[0]);
  if (view.path.length) return showGroup(view, view.path[0]);
  const chosen = { search: view.query.get("search") ?? "", order: view.query.get("order") ?? "age", down: view.query.get("down") !== "false",
    from: Number(view.query.get("from") ?? 0) };
  const list = h("section", { class: "card list" }, h("p", { class: "empty" }, "Loading…"));
  const count = h("p", { class: "soft", role: "status" });
  const change = (values) => {
    Object.assign(chosen, values);
    saveInUrl({ ...chosen, order: chosen.order === "age" ? "" : chosen.order, down: chosen.down ? "" : "false" });
    refresh();
  };
  view.show({ title: "Groups", beside: search("Search groups", chosen.search, (text) => change({ search: text, from: 0 })) },
    h("div", { class: "row" }, count), list);

  const refresh = view.live(REFRESH_S, async () => {
    const found = await view.request("GET", "/groups", { query: chosen });
    fill(count, chosen.search ? `${counted(found.total, "group")} matching “${chosen.search}”` : counted(found.total, "group"));
    fill(list, table({
      label: "Groups", rows: found.rows, sorted: { ...chosen, sort: (order, down) => change({ order, down, from: 0 }) },
      empty: chosen.search ? "No groups match your search." : "No groups yet. Start a consumer with a group.id to create one.",
      columns: [
        { title: "Group", order: "name", cell: (row) => h("span", { class: "breaks" }, link(to("groups", row.group), row.group)) },
        { title: "Protocol", wide: true, cell: (row) => h("span", { class: "soft" }, row.protocol) },
        { title: "State", wide: true, cell: (row) => stateTag(row) },
        { title: "Lag", order: "lag", number: true, cell: (row) => number(row.lag) },
        { title: "Time lag", order: "age", number: true, cell: (row) => (row.lag ? age(row.lag_seconds) : "–") },
      ] }), pager({ from: chosen.from, size: found.rows_max, total: found.total, go: (from) => change({ from }) }));
  });
}

/** Create a tag for the group's state. A group with lag but no members is highlighted. */
function stateTag(row) {
  const isAbandoned = row.state === "empty" && row.lag > 0;
  const text = { stable: "running", empty: isAbandoned ? "lagging, no members" : "no members" }[row.state] ?? row.state.replaceAll("_", " ");
  return h("span", { class: `tag ${isAbandoned ? "bad" : ""}` }, text);
}
