// The producers page. Producers that are limited by their own settings come first.

import { saveInUrl, search } from "../lib/controls.js";
import { fill, h, link, to } from "../lib/dom.js";
import { byteRate, bytes, counted, time } from "../lib/format.js";
import { pager, table } from "../lib/table.js";

const REFRESH_S = 5;

export function show(view) {
  const chosen = { search: view.path[0] ?? view.query.get("search") ?? "", from: 0 };
  const count = h("p", { class: "soft", role: "status" });
  const list = h("section", { class: "card list" }, h("p", { class: "empty" }, "Loading…"));
  const change = (values) => {
    Object.assign(chosen, values);
    if (!view.path.length) saveInUrl({ search: chosen.search });
    refresh();
  };
  view.show({ title: "Producers", beside: search("Search client ids and addresses", chosen.search, (text) => change({ search: text, from: 0 })) },
    h("div", { class: "row" }, count), list);

  const refresh = view.live(REFRESH_S, async () => {
    const found = await view.request("GET", "/producers", { query: chosen });
    fill(count, `${counted(found.total, "producer")} active in the last few seconds. Each gateway reports its busiest producers.`);
    fill(list, table({ label: "Producers", rows: found.rows, below: helps, empty: chosen.search ? "No client id or address matches your search." : "No records were produced in the last few seconds.", columns: [
      { title: "Client id", cell: (row) => [h("strong", { class: "breaks" }, row.client_id || "none"), h("div", { class: "soft" }, `${row.host}, ${software(row)}`)] },
      { title: "Writes to", wide: true, cell: (row) => row.topic && h("span", { class: "breaks" }, link(to("topics", row.topic), row.topic)) },
      { title: "Written", number: true, cell: (row) => byteRate(row.bytes_per_s) },
      { title: "In flight", number: true, wide: true, cell: (row) => `${row.connections * row.under_way} × ${bytes(row.request_bytes)}` },
      { title: "Latency", number: true, wide: true, cell: (row) => time(row.latency_s) },
    ] }), pager({ from: chosen.from, size: found.rows_max, total: found.total, go: (from) => change({ from }) }));
  });
}

function software(row) {
  return row.software === "unknown" ? "unknown software" : `${row.software} ${row.software_version}`;
}

function helps(row) {
  return row.helps.length > 0 && h("p", {}, h("strong", {}, "This producer's own settings limit its throughput. "), `${row.helps.join(". ")}.`);
}
