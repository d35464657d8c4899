// The records page: browse, search, tail, download and produce a topic's records.

import { nameField, saveInUrl, search, segments } from "../lib/controls.js";
import { fill, h, link, to, unseen } from "../lib/dom.js";
import { bytes, timestamp } from "../lib/format.js";
import { table } from "../lib/table.js";
import { downloadResults } from "./records/download.js";
import { RecordList } from "./records/list.js";
import { write } from "./records/write.js";

const FILTERS = ["text", "where", "order", "partition", "since", "offset"];
const AGES = [["", "Any time"], ["10", "Last 10 minutes"], ["60", "Last hour"], ["1440", "Last day"], ["10080", "Last week"],
  ["time", "Since…"]];
const MINUTE_MS = 60000;

export async function show(view) {
  if (!view.path.length) return chooseTopic(view);
  const [topic] = view.path;
  const filters = Object.fromEntries(FILTERS.map((name) => [name, view.query.get(name) ?? ""]));
  if (filters.offset) filters.order ||= "oldest";
  const records = new RecordList(view, to("records", topic), filters);
  const change = (values) => {
    Object.assign(filters, values);
    saveInUrl(filters);
    records.begin();
  };
  const cutDownload = h("p", { class: "trouble", role: "alert", hidden: true });
  const { partition, offset } = positionFilters(filters, (values) => {
    if (!values.offset) return change(values);
    Object.assign(filters, values);
    order.lastElementChild.click();  // only the oldest-first order starts at the offset
  });
  const live = h("button", { type: "button", class: "live", "aria-pressed": "false", hidden: filters.order === "oldest",
    title: "Show records as they arrive", onclick: () => {
      records.follows = !records.follows;
      live.setAttribute("aria-pressed", String(records.follows));
    } }, "Live");
  const order = segments("Order", [["newest", "Newest"], ["oldest", "Oldest"]], filters.order || "newest", (chosen) => {
    live.hidden = chosen === "oldest";
    change({ order: chosen === "newest" && !filters.offset ? "" : chosen });
  });
  view.show({ title: topic, above: link("/records", "Records"), beside: [
    h("a", { class: "button", href: to("topics", topic) }, "Topic"),
    h("button", { type: "button", onclick: () => downloadResults(view, topic, filters, cutDownload) }, "Download results"),
    h("button", { type: "button", class: "primary", onclick: async ({ currentTarget: button }) => {
      button.disabled = true;  // the dialog opens only once the subjects have been loaded
      await write(view, topic, () => records.begin()).catch((error) => view.signal.aborted || view.showError(error));
      button.disabled = false;
      button.focus();
    } }, "Produce a record"),
  ] },
  h("div", { class: "tools" }, search("Search keys, values and headers", filters.text, (text) => change({ text })),
    fieldFilter(filters, change), order,
    partition, offset, timeFilter(filters, change), live),
  cutDownload, records.progress, records.element);
  records.begin();
  const partitions = await view.request("GET", to("records", topic, "partitions"));
  partition.append(...partitions.map((value) => h("option", { value }, `Partition ${value}`)));
  partition.value = filters.partition;
}

/** Create the filter on fields. It applies on Enter, because a half-typed filter is invalid. */
function fieldFilter(filters, change) {
  const input = nameField({ placeholder: "Filter: value.user.id = 42 and .headers.source = web", value: filters.where,
    title: "Compare fields, .headers.NAME or .offset with =, !=, <, <=, >, >= or contains, and join conditions with "
      + "'and'. Press Enter to apply.",
    onchange: () => change({ where: input.value.trim() }) });
  return h("label", { class: "search where" }, unseen("Filter by field"), input);
}

/** Create the partition and start offset filters. */
function positionFilters(filters, change) {
  const offset = h("input", { type: "number", min: 0, class: "short", placeholder: "From offset", "aria-label": "From offset",
    hidden: !filters.partition, value: filters.offset, onchange: () => change({ offset: offset.value }) });
  const partition = h("select", { "aria-label": "Partition", onchange: () => {
    offset.hidden = partition.value === "";
    change({ partition: partition.value, offset: offset.hidden ? "" : offset.value });
  } }, h("option", { value: "" }, "All partitions"));
  return { partition, offset };
}

/** Create the time filter: a maximum age, or a start time. */
function timeFilter(filters, change) {
  const time = h("input", { type: "datetime-local", step: 1, "aria-label": "Only records since", hidden: !filters.since,
    value: filters.since ? timestamp(Number(filters.since)).slice(0, 19).replace(" ", "T") : "",
    onchange: () => change({ since: time.value ? String(new Date(time.value).getTime()) : "" }) });
  const since = h("select", { "aria-label": "Time range", onchange: () => {
    time.hidden = since.value !== "time";
    if (time.hidden) change({ since: since.value && String(Date.now() - Number(since.value) * MINUTE_MS) });
    else time.focus();
  } }, AGES.map(([value, text]) => h("option", { value, selected: value === "time" && Boolean(filters.since) }, text)));
  return [since, time];
}

function chooseTopic(view) {
  const list = h("section", { class: "card list" });
  const find = async (text) => {
    const found = await view.request("GET", "/topics", { query: { search: text, order: "growth", down: true } });
    fill(list, table({ label: "Topics", rows: found.rows, empty: "No topics match your search.", columns: [
      { title: "Topic", cell: (row) => link(to("records", row.name), row.name) },
      { title: "Size", number: true, cell: (row) => bytes(row.size) }] }));
  };
  const searched = search("Search topics", "", (text) => find(text).catch((error) => view.showError(error)));
  view.show({ title: "Records", beside: searched },
    h("p", { class: "state soft" }, "Choose a topic to browse. Topics with the highest write rate are listed first."), list);
  return find("");
}
