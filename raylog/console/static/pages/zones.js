// The clients and topics that cause traffic between zones, the most expensive first.

import { saveInUrl, search } from "../lib/controls.js";
import { fill, h, link, to } from "../lib/dom.js";
import { byteRate, dollars } from "../lib/format.js";
import { pager, table } from "../lib/table.js";

const REFRESH_S = 5;

export function show(view) {
  const chosen = { search: view.query.get("search") ?? "", from: 0 };
  const total = h("p", { class: "soft", role: "status" });
  const list = h("section", { class: "card list" }, h("p", { class: "empty" }, "Loading…"));
  const change = (values) => {
    Object.assign(chosen, values);
    saveInUrl({ search: chosen.search });
    refresh();
  };
  view.show({ title: "Zones", beside: search("Search client ids and topics", chosen.search, (text) => change({ search: text, from: 0 })) },
    h("div", { class: "row" }, total), list);

  const refresh = view.live(REFRESH_S, async () => {
    const found = await view.request("GET", "/zones", { query: chosen });
    const bound = found.rows.some(isGuess) ? "up to " : "";
    fill(total, `At the rate of the last minute, this traffic between zones costs ${bound}${dollars(found.dollars)} a month.`);
    fill(list, table({ label: "Traffic between zones", rows: found.rows, below: remedy, empty: chosen.search ? "No client id or topic matches." : "No records have crossed zones in the last minute.", columns: [
      { title: "Client id", cell: (row) => row.client_id === null ? h("span", { class: "soft" }, "other clients") : h("strong", { class: "breaks" }, row.client_id || "none") },
      { title: "Topic", cell: (row) => row.topic && h("span", { class: "breaks" }, link(to("topics", row.topic), row.topic)) },
      { title: "Rate", number: true, wide: true, cell: (row) => byteRate(row.bytes_per_s) },
      { title: "Monthly cost", number: true, cell: (row) => `${isGuess(row) ? "up to " : ""}${dollars(row.dollars)}` },
    ] }), pager({ from: chosen.from, size: found.rows_max, total: found.total, go: (from) => change({ from }) }));
  });
}

function isGuess(row) {
  return row.cause === "client_unknown";
}

function remedy(row) {
  return h("p", {}, h("strong", {}, `${row.reason} `), row.remedy);
}
