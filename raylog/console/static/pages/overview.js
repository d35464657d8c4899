// The cluster at a glance.

import { nullIfRefused } from "../lib/api.js";
import { lineChart } from "../lib/chart.js";
import { segments } from "../lib/controls.js";
import { fill, h, head, link, to } from "../lib/dom.js";
import { byteRate, counted, percent, rate, time } from "../lib/format.js";
import { meter, table } from "../lib/table.js";
import { showCost } from "./overview/cost.js";

const REFRESH_S = 5;
const FAULTS = 4;

export function show(view) {
  let hours = 1;
  const traffic = lineChart({ title: "Traffic", floor: 1024, base: 1024,
    series: [{ name: "written", format: byteRate }, { name: "read", format: byteRate }] });
  const acknowledged = lineChart({ title: "Produce latency", floor: 0.001,
    series: [{ name: "median", format: time }, { name: "p99", format: time }] });
  const requests = lineChart({ title: "Requests", floor: 1, series: [{ name: "from clients", format: rate }] });
  const state = h("div", { class: "state", "aria-live": "polite" });
  const cost = h("section", { class: "card third cost" }, head("Cost"), h("p", { class: "empty" }, "Loading…"));
  const parts = h("div", { class: "grid" });
  const range = segments("Time range", [[1, "1 h"], [6, "6 h"], [24, "24 h"]], hours, (chosen) => {
    hours = chosen;
    drawAgain();
  });
  traffic.element.classList.add("two-thirds");
  const charts = h("div", { class: "grid" }, traffic.element, cost, acknowledged.element, requests.element);
  const refusal = h("p", { class: "state soft", hidden: true }, "To see the cluster's traffic and cost, you need the Describe permission on the cluster.");
  view.show({ title: "Overview", beside: range }, state, refusal, charts, parts);

  const drawAgain = view.live(REFRESH_S, async () => {
    const found = await view.request("GET", "/rates", { query: { hours } }).catch(nullIfRefused);
    charts.hidden = range.hidden = !found;
    refusal.hidden = Boolean(found);
    if (!found) return;
    const draw = (chart, ...names) => chart.update({ ...found, columns: names.map((name) => found[name]),
      now: names.map((name) => found.now?.[name] ?? null) });
    draw(traffic, "written_bytes", "read_bytes");
    draw(acknowledged, "median_s", "p99_s");
    draw(requests, "requests");
  });
  view.live(REFRESH_S, async () => {
    const found = await view.request("GET", "/overview");
    fill(state, stateOf(found));
    fill(parts, leaders(found.leaders), nodes(found.brokers));
  });
  showCost(view, cost);
}

function stateOf(found) {
  const size = [counted(found.brokers.length, "node"), found.leaders && counted(found.leaders.length, "leader"),
    counted(found.topics, "topic"), counted(found.partitions, "partition")].filter(Boolean).join(", ");
  const moving = found.moving ? ` ${counted(found.moving, "partition")} moving to another leader.` : "";
  const attention = [...found.attention.map((sentence) => h("li", {}, sentence)), ...found.faults.slice(0, FAULTS).map(fault)];
  if (found.faults.length > FAULTS) attention.push(h("li", {}, link("/doctor", `${found.faults.length - FAULTS} more`)));
  const verdict = [found.is_whole ? "The cluster is healthy." : "No problems were found in what you may see.", "One problem needs attention."][attention.length] ?? "Several problems need attention.";
  return [h("p", { class: attention.length ? "bad" : "good" }, h("strong", {}, verdict), ` ${size}.${moving}`),
    found.remark && h("div", { class: "remark" }, found.remark),
    attention.length > 0 && h("ul", { class: "attention" }, attention)];
}

function fault(finding) {
  return h("li", {}, `${finding.what} `, link(finding.about ? to(...finding.about) : "/doctor", "Details"));
}

function leaders(rows) {
  if (!rows) return null;
  const use = (row) => (row.standing === "away" ? h("span", { class: "tag bad" }, "unavailable") : meter(row.use, percent(row.use)));
  return h("section", { class: "card two-thirds" }, head("Leader processes"), table({
    label: "Leader processes", rows, empty: "No leader processes yet. They start when the first topic is created.",
    columns: [
      { title: "Leader", cell: (row) => `${row.leader}` },
      { title: "Node", cell: (row) => row.node },
      { title: "WAL", wide: true, cell: (row) => row.wal.join(", ") },
      { title: "Partitions", number: true, wide: true, cell: (row) => `${row.partitions}` },
      { title: "Written", number: true, wide: true, cell: (row) => byteRate(row.bytes_in) },
      { title: "Read", number: true, wide: true, cell: (row) => byteRate(row.bytes_out) },
      { title: "Utilisation", cell: use },
    ] }));
}

function nodes(rows) {
  return h("section", { class: "card third" }, head("Nodes"), table({
    label: "Nodes", rows, columns: [
      { title: "Broker", cell: (row) => `${row.id}` },
      { title: "Address", cell: (row) => row.address },
      { title: "Zone", cell: (row) => row.zone ?? "–" },
    ] }));
}
