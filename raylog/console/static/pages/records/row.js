// A record's row in the list, which expands to show the full record.

import { bytesOf, isJson, plain, preview, whole } from "../../lib/content.js";
import { segments } from "../../lib/controls.js";
import { copy } from "../../lib/dialog.js";
import { fill, h } from "../../lib/dom.js";
import { save } from "../../lib/files.js";
import { bytes, timestamp, number } from "../../lib/format.js";
import { SCHEMA_TYPES } from "../../lib/schemas.js";

/** The tag and the explanation for each state of a record's transaction. Committed records are not marked. */
const TRANSACTIONS = new Map([
  ["aborted", ["Aborted", "This record's transaction was aborted. Consumers with read_committed skip the record."]],
  ["open", ["Open transaction", "This record's transaction is still open, and may be aborted. Consumers with read_committed wait for it."]],
  ["unknown", ["Outcome unknown", "This record belongs to a transaction whose outcome could not be determined. Reload the page to try again."]],
]);

export function recordRow(view, path, record) {
  const body = h("div", { class: "body" });
  const place = `${record.partition}:${record.offset}`;
  const open = async () => {
    if (!element.open || body.childElementCount) return;
    fill(body, h("p", { class: "soft" }, "Loading…"));
    try {
      const isCut = record.has_more_headers || [record.key, record.value, ...record.headers.map(([, value]) => value)]
        .some((content) => content?.is_cut || content?.decoded?.is_cut);
      fill(body, all(isCut ? await view.request("GET", `${path}/${record.partition}/${record.offset}`) : record));
    } catch (error) {
      fill(body, h("p", { class: "trouble" }, error.message));
    }
  };
  const element = h("details", { class: "record", "data-place": place, ontoggle: open }, h("summary", {},
    h("time", {}, timestamp(record.time)),
    h("span", { class: "place", title: "Partition and offset" }, place),
    h("span", { class: "key-text" }, preview(readable(record.key))),
    h("span", { class: "value-text" }, h("span", { class: "transaction-tag" }), schemaTag(record.value),
      record.is_broken ? "Cannot be decompressed" : preview(readable(record.value)))),
  h("p", { class: "transaction-note" }), body);
  showTransaction(element, record.transaction);
  return element;
}

/** Mark a row with the state of its record's transaction. */
export function showTransaction(row, state) {
  const [tag, explanation] = TRANSACTIONS.get(state) ?? [];
  row.dataset.transaction = state ?? "";
  fill(row.querySelector(".transaction-tag"), tag && h("span", { class: state === "aborted" ? "tag bad" : "tag pending", title: explanation }, tag));
  fill(row.querySelector(".transaction-note"), explanation);
}

function readable(content) {
  return content?.decoded ?? content;
}

function schemaName({ type, id }) {
  return `${SCHEMA_TYPES.get(type)}, ${typeof id === "number" ? "id" : "GUID"} ${id}`;
}

function schemaTag(content) {
  return content?.schema && h("span", { class: "tag", title: schemaName(content.schema) }, SCHEMA_TYPES.get(content.schema.type));
}

function all(record) {
  const { partition, offset, key, value, headers } = record;
  const text = h("div", {});
  const fields = h("dl", {});
  const schemas = [["Value schema", value?.schema], ["Key schema", key?.schema]].filter(([, schema]) => schema);
  let shown = record;
  const draw = (isDecoded) => {
    shown = isDecoded ? { ...record, key: readable(key), value: readable(value) } : record;
    fill(text, whole(shown.value));
    fill(fields, schemas.map(([name, schema]) => [h("dt", {}, name), h("dd", {}, schemaName(schema))]),
      [["Key", shown.key], ...headers].map(([name, content]) =>
        [h("dt", {}, name), h("dd", {}, h("code", { class: "lines" }, content ? plain(content) : "null"))]));
  };
  draw(true);
  return [
    h("div", { class: "row" },
      h("p", { class: "soft" }, `Partition ${partition}, offset ${number(offset)}, ${value ? bytes(value.size) : "no value"}`),
      h("div", { class: "beside" },
        schemas.length > 0 && segments("Format", [[true, "Decoded"], [false, "Raw"]], true, draw),
        h("button", { type: "button", class: "small", onclick: () => copy(plain(shown.value), "Value") }, "Copy"),
        h("button", { type: "button", class: "small", onclick: () => download(shown) }, "Download"))),
    record.schema_error && h("p", { class: "soft" }, `Not decoded. ${record.schema_error}`),
    text,
    fields,
  ];
}

function download({ partition, offset, value }) {
  const kind = isJson(value) ? "json" : value?.text === undefined ? "bin" : "txt";
  save(`record-${partition}-${offset}.${kind}`, [bytesOf(value)]);
}
