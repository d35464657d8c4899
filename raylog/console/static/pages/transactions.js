// The transactions page, oldest first. An open transaction blocks read_committed consumers.

import { saveInUrl, search } from "../lib/controls.js";
import { dialog, note } from "../lib/dialog.js";
import { fill, h, to } from "../lib/dom.js";
import { age, counted } from "../lib/format.js";
import { pager, table } from "../lib/table.js";

const REFRESH_S = 3;
const LONG_S = 60;
const SHOWN = 4;
const STATES = { Ongoing: "open", PrepareCommit: "committing", PrepareAbort: "aborting", CompleteCommit: "committed", CompleteAbort: "aborted", Empty: "none yet" };

export function show(view) {
  const [name] = view.path;
  const chosen = { search: name ?? view.query.get("search") ?? "", all: view.query.get("all") === "true", from: 0 };
  const count = h("p", { class: "soft", role: "status" });
  const list = h("section", { class: "card list" }, h("p", { class: "empty" }, "Loading…"));
  const change = (values) => {
    Object.assign(chosen, values);
    if (!name) saveInUrl({ search: chosen.search, all: chosen.all });
    refresh();
  };
  const all = h("input", { type: "checkbox", checked: chosen.all, onchange: () => change({ all: all.checked, from: 0 }) });
  view.show({ title: "Transactions", beside: search("Search transactional ids", chosen.search, (text) => change({ search: text, from: 0 })) },
    h("div", { class: "row" }, count, h("label", { class: "check" }, all, "Show completed transactions")), list);

  const refresh = view.live(REFRESH_S, async () => {
    const found = await view.request("GET", "/transactions", { query: { ...chosen, all: chosen.all || "" } });
    fill(count, chosen.all ? counted(found.total, "transactional id") : `${counted(found.total, "open transaction")}. Consumers with read_committed do not read past them.`);
    fill(list, table({ label: "Transactions", rows: found.rows, empty: chosen.search ? "No transactional ids match your search." : "No transaction is open.", columns: [
      { title: "Transactional id", cell: (row) => h("strong", { class: "breaks" }, row.transactional_id) },
      { title: "State", wide: true, cell: (row) => h("span", { class: `tag ${row.open_s > LONG_S ? "bad" : ""}` }, STATES[row.state] ?? row.state) },
      { title: "Partitions", wide: true, cell: (row) => h("span", { class: "soft breaks" }, places(row.partitions)) },
      { title: "Open for", number: true, cell: (row) => (row.open_s === null ? "–" : age(row.open_s)) },
      { title: "", number: true, cell: (row) => row.open_s !== null && h("button", { type: "button", class: "small", onclick: () => abort(row) }, "Abort") },
    ] }), pager({ from: chosen.from, size: found.rows_max, total: found.total, go: (from) => change({ from }) }));
  });

  const abort = async (row) => {
    const done = await dialog({ title: `Abort the transaction of ${row.transactional_id}?`, action: "Abort transaction", danger: true,
      body: h("p", {}, "Consumers with read_committed will never see this transaction's records. The producer will be fenced: if it is still running, it gets an error and must restart."),
      send: () => view.request("DELETE", to("transactions", row.transactional_id)) });
    if (done) {
      note("Transaction aborted");
      refresh();
    }
  };
}

function places(partitions) {
  const more = partitions.length - SHOWN;
  return partitions.slice(0, SHOWN).join(", ") + (more > 0 ? ` and ${more} more` : "");
}
