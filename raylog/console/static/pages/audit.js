// The audit log page, newest first. A change's result replaces its attempt, which has the same id.

import { stream } from "../lib/api.js";
import { bytesOf, whole } from "../lib/content.js";
import { saveInUrl, search } from "../lib/controls.js";
import { fill, h } from "../lib/dom.js";
import { number, timeHeading, timestamp } from "../lib/format.js";
import { table } from "../lib/table.js";

const MISSING = "The audit log is disabled, or you may not read it. It needs the broker setting raylog.audit.enable, and Read permission on the topic __raylog_audit.";

export function show(view) {
  let text = view.query.get("search") ?? "";
  let reading = null;
  const events = new Map();
  const rows = h("div", {});
  const below = h("div", { class: "row below" });
  const find = (value) => {
    text = value;
    saveInUrl({ search: text });
    read("");
  };
  view.show({ title: "Audit log", beside: search("Search the audit log", text, find) },
    h("div", { class: "row" }, h("p", { class: "soft" }, "Changes, denied requests and failed authentication, newest first."),
      h("button", { type: "button", class: "small", onclick: () => read("") }, "Refresh")),
    h("section", { class: "card list audit" }, rows, below));

  async function read(at) {
    reading?.abort();
    const own = (reading = new AbortController());
    const signal = AbortSignal.any([own.signal, view.signal]);
    if (!at) {
      events.clear();
      fill(rows);
    }
    view.showError(null);
    fill(below, h("p", { class: "soft" }, "Loading…"));
    let last = {};
    try {
      for await (last of stream("GET", "/audit", { query: { text, at }, signal })) {
        if (signal.aborted) return;
        for (const { value } of last.records) {
          const content = { text: new TextDecoder().decode(bytesOf(value)) };
          const event = JSON.parse(content.text);
          if (!events.has(event.id)) events.set(event.id, { ...event, json: h("div", { hidden: true }, whole(content)) });
        }
        if (last.records.length) fill(rows, eventTable([...events.values()]));
      }
      if (!events.size) fill(rows, h("p", { class: "empty" }, last.is_missing ? MISSING : "No records found."));
    } catch (error) {
      if (signal.aborted) return;
      view.showError(error);
    }
    fill(below, last.next && h("button", { type: "button", onclick: () => read(last.next) }, "Older records"));
  }
  read("");
}

function eventTable(rows) {
  const twoLines = (first, second) => [h("span", { class: "breaks" }, first), h("div", { class: "soft" }, h("span", { class: "breaks" }, second))];
  return table({ label: "Audit log", rows, below: (row) => row.json, columns: [
    { title: timeHeading(), wide: true, cell: (row) => h("span", { class: "soft" }, timestamp(Date.parse(row.time))) },
    { title: "Action", cell: (row) => twoLines(h("strong", {}, row.action), `${row.resource.type} ${row.resource.name}`) },
    { title: "Client", wide: true, cell: (row) => twoLines(row.principal ?? "–", row.client?.host ?? "") },
    { title: "Result", cell: result },
    { title: "", number: true, cell: toggle },
  ] });
}

function result(row) {
  const text = row.result === "attempt" ? "no result" : row.result;
  return h("span", { class: `tag ${row.result === "success" ? "" : "bad"}`, title: row.errors.join(", ") },
    row.suppressed ? `${text} × ${number(row.suppressed)}` : text);
}

function toggle({ json }) {
  const button = h("button", { type: "button", class: "plain small", "aria-expanded": String(!json.hidden), onclick: () => {
    json.hidden = !json.hidden;
    button.setAttribute("aria-expanded", String(!json.hidden));
  } }, "Details");
  return button;
}
