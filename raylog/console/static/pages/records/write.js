// The dialog for producing a record.

import { dialog, note } from "../../lib/dialog.js";
import { fill, h, to } from "../../lib/dom.js";
import { number } from "../../lib/format.js";
import { SCHEMA_TYPES } from "../../lib/schemas.js";

/** The hash of each of librdkafka's partitioners, without the suffix "_random", and the clients that share it. */
const HASHES = new Map([
  ["consistent", "CRC32 hash of the key, as in librdkafka"],
  ["murmur2", "Murmur2 hash of the key, as in Java and Raylog"],
  ["fnv1a", "FNV-1a hash of the key, as in Sarama"],
  ["random", "Random, whatever the key"],
]);

export async function write(view, topic, written) {
  const get = (name) => view.request("GET", to("records", topic, name));
  const [known, partitions, partitioners] = await Promise.all([
    get("subjects").catch((error) => ({ subjects: [], error })), get("partitions"), get("partitioners")]);
  if (view.signal.aborted) return;
  const placement = placementChoice(partitions, partitioners);
  const keySchema = schemaChoice(view, topic, "key", known);
  const valueSchema = schemaChoice(view, topic, "value", known);
  const key = h("input", { placeholder: "none", spellcheck: "false", autocomplete: "off" });
  const value = h("textarea", { rows: 8, spellcheck: "false" });
  const headers = h("textarea", { rows: 2, placeholder: "name=value or name: value, one per line", spellcheck: "false" });
  const isDeletion = h("input", { type: "checkbox", onchange: () => (value.disabled = isDeletion.checked) });
  const record = () => ({
    key: key.value ? keySchema.content(key.value) : null,
    value: isDeletion.checked ? null : valueSchema.content(value.value),
    headers: headers.value.split("\n").filter((line) => line.trim()).map(pair),
    ...placement.fields(),
  });
  const done = await dialog({ title: "Produce a record", action: "Produce",
    body: [known.error && h("p", { class: "soft" }, `Records are produced without a schema. ${known.error.message}`),
      h("label", {}, "Key", key), keySchema.element, h("label", {}, "Value", value), valueSchema.element,
      h("label", { class: "check" }, isDeletion, "Tombstone (null value): deletes the key in a compacted topic"),
      h("label", {}, "Headers", headers), placement.element],
    send: () => view.request("POST", to("records", topic), { body: record() }) });
  if (!done) return;
  note(`Written to partition ${done.partition} at offset ${number(done.offset)}`);
  written();
}

/** Create the control that selects a partitioner or a partition. `fields` returns the choice for the API. */
function placementChoice(partitions, partitioners) {
  const describe = (name) => HASHES.get(name.replace("_random", "")) ?? name;
  const own = describe(partitioners.default);
  const choices = [[own, {}],
    ...partitioners.choices.map((partitioner) => [describe(partitioner), { partitioner }]).filter(([text]) => text !== own),
    ...partitions.map((partition) => [`Partition ${partition}`, { partition }])];
  const select = h("select", { name: "partition" });
  for (const [text] of choices) select.append(h("option", {}, text));
  return {
    element: h("div", {}, h("label", {}, "Partition", select),
      h("span", { class: "faint small" }, "Match the topic's producers, or a tombstone can miss its key.")),
    fields: () => choices[select.selectedIndex][1],
  };
}

/** Create the controls that select a subject for the key or the value. `content` converts typed text for the API. */
function schemaChoice(view, topic, part, known) {
  const name = part === "key" ? "Key" : "Value";
  const hint = h("span", { class: "faint small", role: "status" });
  const message = h("select", { name: `${part}-message` });
  const messageLabel = h("label", { hidden: true }, `${name} message type`, message);
  const describe = async () => {
    const chosen = subject.value;
    [hint, message].forEach((element) => fill(element));
    messageLabel.hidden = true;
    if (!chosen) return;
    const found = await view.request("GET", to("records", topic, "subject"), { query: { part, subject: chosen } }).catch((error) => ({ error }));
    if (chosen !== subject.value) return;  // a newer choice has replaced this one
    fill(hint, found.error?.message ?? `Type the ${part} as JSON. It is encoded with version ${found.version} (${SCHEMA_TYPES.get(found.type)}).`);
    fill(message, found.messages?.map((each) => h("option", { value: each }, each)));
    messageLabel.hidden = message.length < 2;
  };
  const subject = h("select", { name: `${part}-subject`, onchange: describe }, h("option", { value: "" }, "None: plain text"),
    known.subjects.map((each) => h("option", { value: each, selected: each === known[part] }, each)));
  describe();
  return {
    element: known.subjects.length > 0 && h("div", {},
      h("div", { class: "schema-choice" }, h("label", {}, `${name} schema`, subject), messageLabel), hint),
    content: (text) => (subject.value ? { subject: subject.value, message: message.value, json: text } : text),
  };
}

/** Split a header line at its first "=" or ": ". A colon without a space separates only if the line has neither. */
function pair(line) {
  const found = /^\s*([^=\s].*?)(?:\s+=\s*|=|\s*:\s+)(.*)$/s.exec(line) ?? /^\s*([^:=\s][^:]*):(.*)$/s.exec(line);
  if (!found) throw new Error(`The header line '${line}' needs a name and a value: write name=value, or name= for an empty value.`);
  return found.slice(1);
}
