// The paginated list of the schema registry's subjects.

import { saveInUrl, search } from "../lib/controls.js";
import { fill, h, link } from "../lib/dom.js";
import { counted } from "../lib/format.js";
import { SCHEMA_TYPES, subjectAddress } from "../lib/schemas.js";
import { pager, table } from "../lib/table.js";
import { showSubject } from "./schemas/subject.js";

const REFRESH_S = 15;

export function show(view) {
  const { query } = view;
  if (query.has("subject")) return showSubject(view, query.get("subject"));
  let chosen = { search: query.get("search") ?? "", from: Number(query.get("from") ?? 0) };
  const list = h("section", { class: "card list" }, h("p", { class: "empty" }, "Loading…"));
  const count = h("p", { class: "soft", role: "status" });
  const change = (values) => {
    chosen = { ...chosen, ...values };
    saveInUrl(chosen);
    refresh();
  };
  view.show({ title: "Schemas", beside: search("Search subjects", chosen.search, (text) => change({ search: text, from: 0 })) },
    h("div", { class: "row" }, count), list);

  let found = null;
  const refresh = view.live(REFRESH_S, async () => {
    const own = chosen;
    try {
      found = await view.request("GET", "/schemas", { query: own });
    } finally {
      list.hidden = !found;
    }
    if (own !== chosen) return;  // a newer query has replaced this one
    if (own.from && !found.rows.length) return change({ from: 0 });
    fill(count, counted(found.total, "subject") + (own.search && ` matching “${own.search}”`));
    fill(list, subjectTable(found.rows, own.search),
      pager({ from: own.from, size: found.rows_max, total: found.total, go: (from) => change({ from }) }));
  });
}

function subjectTable(rows, searched) {
  const empty = searched ? "No subjects match your search." : [
    "No schemas yet. Start Raylog with ", h("code", {}, "--registry"), ", and point your serialisers' ",
    h("code", {}, "schema.registry.url"), " at any node (port 8081 by default), or use ", h("code", {}, "raylog schemas register"), "."];
  return table({ label: "Subjects", rows, empty, columns: [
    { title: "Subject", cell: (row) => link(subjectAddress(row.subject), row.subject) },
    { title: "Type", cell: (row) => h("span", { class: "tag" }, SCHEMA_TYPES.get(row.type) ?? row.type) },
    { title: "Compatibility", wide: true, cell: (row) => h("span", { class: "soft" }, row.compatibility) },
    { title: "Version", number: true, cell: (row) => row.version },
    { title: "Id", number: true, wide: true, cell: (row) => row.id },
  ] });
}
