// The list of records, with pagination, search progress and live tailing.

import { stream } from "../../lib/api.js";
import { fill, h } from "../../lib/dom.js";
import { counted, number, timeHeading } from "../../lib/format.js";
import { parsePlace } from "../../lib/json.js";
import { recordRow, showTransaction } from "./row.js";

const PROGRESS_DELAY_MS = 400;
const FOLLOW_EVERY_S = 1.5;
const TRANSACTIONS_EVERY_S = 3;
const ROWS_MAX = 500;

export class RecordList {
  /** Whether live tailing is on. */
  follows = false;
  #rows = h("div", { class: "records" });
  #below = h("div", { class: "row below" });
  #undecoded = h("p", { class: "undecoded", role: "status", hidden: true });
  #reading = null;
  #isReading = false;
  /** The partitions' end offsets at the last read. Live tailing resumes from here. */
  #end = "";

  /** The caller may modify `filters`, and then calls `begin` to apply them. */
  constructor(view, path, filters) {
    this.view = view;
    this.path = path;
    this.filters = filters;
    this.element = h("section", { class: "card list" }, this.#undecoded,
      h("div", { class: "record-headings" }, [timeHeading(), "Partition:offset", "Key", "Value"].map((title) => h("span", {}, title))),
      this.#rows, this.#below);
    this.progress = h("div", { class: "progress", role: "status", hidden: true });
    view.live(FOLLOW_EVERY_S, () => this.#follow());
    view.live(TRANSACTIONS_EVERY_S, () => this.#updateOpenTransactions());
  }

  /** Reload the list with the current filters. */
  begin() {
    this.#rows.replaceChildren();
    this.#undecoded.hidden = true;
    this.#end = "";
    this.#read("");
  }

  /** Append the page of records at the server's cursor `at`, or the first page if `at` is empty. */
  async #read(at) {
    this.#reading?.abort();
    const own = (this.#reading = new AbortController());
    this.#isReading = true;
    const begun = performance.now();
    let next = null;
    let hasFailed = false;
    this.view.showError(null);
    fill(this.#below, !at && h("p", { class: "soft" }, "Loading…"));
    try {
      for await (const part of this.#records({ ...this.filters, at }, own.signal)) {
        if (own !== this.#reading) return;
        this.#rows.append(...part.rows);
        this.#end = part.end ?? this.#end;
        next = part.next ?? null;
        if (performance.now() - begun > PROGRESS_DELAY_MS) this.#showProgress(part, own);
      }
    } catch (error) {
      if (this.view.signal.aborted || own !== this.#reading) return;
      hasFailed = error.name !== "AbortError";
      if (hasFailed) this.view.showError(error);
    }
    if (own !== this.#reading) return;
    this.#isReading = false;
    this.progress.hidden = true;
    fill(this.#below, own.signal.aborted ? h("p", { class: "soft" }, "Stopped.") : !hasFailed && this.#more(next));
  }

  async *#records(query, signal = this.view.signal) {
    const either = AbortSignal.any([signal, this.view.signal]);
    for await (const part of stream("GET", this.path, { query, signal: either })) {
      const failed = [part, ...part.records].find((each) => each.schema_error);
      if (failed) fill(this.#undecoded, `Records are shown and searched without decoding. ${failed.schema_error}`).hidden = false;
      yield { ...part, rows: part.records.map((record) => recordRow(this.view, this.path, record)) };
    }
  }

  #more(next) {
    const { text, where, order } = this.filters;
    const isSearch = text || where;
    if (next) {
      const what = isSearch ? "Continue searching" : order === "oldest" ? "Newer records" : "Older records";
      return h("button", { type: "button", onclick: () => this.#read(next) }, what);
    }
    if (this.#rows.childElementCount) return null;
    return h("p", { class: "soft" }, isSearch ? "No records match your search." : "No records found.");
  }

  #showProgress(part, own) {
    const found = this.#rows.childElementCount;
    fill(this.progress, h("progress", { max: part.total, value: part.read, "aria-label": "Records read" }),
      h("span", {}, `${number(part.read)} of ${counted(part.total, "record")} read, ${number(found)} found`),
      h("button", { type: "button", class: "small", onclick: () => own.abort() }, "Stop"));
    this.progress.hidden = false;
  }

  async #updateOpenTransactions() {
    const rows = [...this.#rows.querySelectorAll('[data-transaction="open"]')].slice(0, ROWS_MAX);
    if (!rows.length) return;
    const records = rows.map((row) => parsePlace(row.dataset.place));
    const states = await this.view.request("POST", `${this.path}/transactions`, { body: { records } });
    rows.forEach((row, index) => states[index] !== "open" && showTransaction(row, states[index]));
  }

  /** Add new records at the top. The list never has a gap: rows that leave it are reached with the button below. */
  async #follow() {
    if (!this.follows || this.filters.order === "oldest" || !this.#end || this.#isReading) return;
    const reading = this.#reading;
    const came = [];
    let end = this.#end;
    let hasMore = false;
    for await (const part of this.#records({ ...this.filters, count: ROWS_MAX, after: this.#end })) {
      came.push(...part.rows);
      end = part.end ?? end;
      hasMore = Boolean(part.next);
    }
    if (reading !== this.#reading) return;  // a newer query has replaced this one
    this.#end = end;
    if (!came.length) return;
    if (!this.#rows.childElementCount && !reading.signal.aborted) fill(this.#below);
    came.forEach((row) => row.classList.add("new"));
    this.#rows.prepend(...came);
    const dropped = [...this.#rows.children].slice(ROWS_MAX);
    dropped.forEach((row) => row.remove());
    if (hasMore || dropped.length) fill(this.#below, this.#more(this.#cursorBelowRows()));
  }

  /** Return the cursor of everything that is older than the displayed rows. */
  #cursorBelowRows() {
    const ends = new Map(this.#end.split(",").map((range) => range.split(/:\d+-/)));
    for (const row of this.#rows.children) ends.set(...row.dataset.place.split(":"));
    return [...ends].map(([partition, end]) => `${partition}:0-${end}`).join();
  }
}
