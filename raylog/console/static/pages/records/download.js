// The dialog for downloading the records that match the page's search and filters.

import { stream } from "../../lib/api.js";
import { dialog, note } from "../../lib/dialog.js";
import { fill, h, to } from "../../lib/dom.js";
import { save } from "../../lib/files.js";
import { counted } from "../../lib/format.js";

const PAGE_RECORDS = 500;
const RECORDS_DEFAULT = 10000;
const RECORDS_MAX = 1000000;

/** Show the dialog. If the file is incomplete, `notice` says so until the next download. */
export async function downloadResults(view, topic, filters, notice) {
  const limit = h("input", { type: "number", required: true, min: 1, max: RECORDS_MAX, value: RECORDS_DEFAULT });
  const progress = h("p", { class: "soft", role: "status", hidden: true });
  const closed = new AbortController();
  const signal = AbortSignal.any([closed.signal, view.signal]);
  const showCount = (count) => (fill(progress, `Searching… ${counted(count, "record")} found`).hidden = false);
  const found = await dialog({ title: "Download results", action: "Download",
    body: [h("p", {}, `The file has the records that match the search and filters, ${filters.order || "newest"} first. `,
      "Each is one line of JSON, as from ", h("code", {}, "raylog consume --json"), "."),
    h("label", {}, "Maximum number of records", limit), progress],
    send: () => collect(topic, { ...filters }, Number(limit.value), signal, showCount).finally(() => (progress.hidden = true)) });
  closed.abort();
  if (!found) return;
  save(`${topic}.jsonl`, found.blobs);
  const downloaded = `Downloaded ${counted(found.count, "record")}`;
  notice.hidden = !found.isCut;
  fill(notice, found.isCut && `${downloaded}, which is the maximum. More may match. Raise the maximum, or narrow the search.`);
  if (!found.isCut) note(downloaded);
}

/** Read pages of results up to `limit` records. Keep them as blobs, which the browser can move to disk. */
async function collect(topic, filters, limit, signal, showCount) {
  const blobs = [];
  let count = 0;
  let at = "";
  do {
    const query = { ...filters, at, count: Math.min(PAGE_RECORDS, limit - count) };
    for await (const { lines, next } of stream("GET", to("records", topic, "lines"), { query, signal })) {
      if (lines.length) blobs.push(new Blob([lines.join("\n"), "\n"]));
      count += lines.length;
      at = next;
      showCount(count);
    }
  } while (at && count < limit);
  if (!count) throw new Error("No records match, so there is nothing to download. Change the search or the filters.");
  return { blobs, count, isCut: Boolean(at) };
}
