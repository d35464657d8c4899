// The dialog for resetting a group's offsets, with a preview of the effect.

import { dialog, note } from "../../lib/dialog.js";
import { fill, h } from "../../lib/dom.js";
import { counted, number } from "../../lib/format.js";
import { table } from "../../lib/table.js";

const DEBOUNCE_MS = 250;
const ROWS = 6;

/** Show the dialog. Resolves to true if the offsets were reset, or to null if the user cancels. */
export function resetOffsets(view, path, group) {
  const topics = [...new Set(group.offsets.map((row) => row.topic))];
  const topic = h("select", {}, h("option", { value: "" }, "All of the group's topics"), topics.map((name) => h("option", { value: name }, name)));
  const place = h("select", {}, h("option", { value: "latest" }, "Latest: skip all unread records"), h("option", { value: "earliest" }, "Earliest: reread all records"),
    h("option", { value: "time" }, "A point in time"), h("option", { value: "by" }, "The current offset, shifted"));
  const time = h("input", { type: "datetime-local", step: 1, required: true, max: "9999-12-31T23:59:59", value: local(Date.now() - 3600000) });
  const by = h("input", { type: "number", required: true, min: -Number.MAX_SAFE_INTEGER, max: Number.MAX_SAFE_INTEGER, value: -1000 });
  // The fields stay in the form, because moving one takes its focus away.
  const fields = new Map([["time", h("label", {}, "Time", time)], ["by", h("label", {}, "Records (negative to rewind)", by)]]);
  const preview = h("div", { class: "preview", "aria-live": "polite" });
  const position = () => {
    if (place.value === "time") {
      if (!time.validity.valid) throw new Error("Enter a complete date and time.");
      return { to: new Date(time.value).toISOString() };
    }
    if (place.value === "by") {
      if (!by.validity.valid) throw new Error("Enter a whole number of records.");
      return { by: by.valueAsNumber };
    }
    return { to: place.value };
  };
  const wanted = () => ({ topic: topic.value || null, ...position() });

  let round = 0;
  const updatePreview = async () => {
    for (const [name, label] of fields) label.hidden = label.control.disabled = name !== place.value;
    fill(preview, h("p", { class: "soft" }, "Calculating the effect…"));
    const own = ++round;
    await new Promise((resolve) => setTimeout(resolve, DEBOUNCE_MS));
    if (own !== round) return;
    try {
      const rows = await view.request("POST", `${path}/offsets`, { body: { ...wanted(), preview: true } });
      if (own === round) fill(preview, shown(rows));
    } catch (error) {
      if (own === round) fill(preview, h("p", { class: "soft" }, error.message));
    }
  };
  [topic, place, time, by].forEach((input) => input.addEventListener("input", updatePreview));
  updatePreview();
  const running = group.members.length > 0;
  return dialog({ title: "Reset offsets", action: "Reset",
    body: [running && h("p", { class: "trouble" }, `The group has ${counted(group.members.length, "consumer")} running. Stop ${group.members.length === 1 ? "it" : "them"} first: offsets can be reset only while the group is inactive.`),
      h("label", {}, "Topic", topic), h("label", {}, "Reset to", place), ...fields.values(), preview],
    send: async () => {
      await view.request("POST", `${path}/offsets`, { body: wanted() });
      note("Offsets reset");
      return true;
    } });
}

function shown(rows) {
  const moves = rows.map((row) => ({ ...row, by: row.before === null ? 0 : Number(BigInt(row.after) - BigInt(row.before)) }));
  const skipped = moves.reduce((sum, row) => sum + Math.max(0, row.by), 0);
  const repeated = moves.reduce((sum, row) => sum + Math.max(0, -row.by), 0);
  const effect = [skipped && `${counted(skipped, "record")} will be skipped`, repeated && `${counted(repeated, "record")} will be read again`].filter(Boolean).join(", ");
  const largest = moves.toSorted((one, other) => Math.abs(other.by) - Math.abs(one.by));
  return [h("p", {}, h("strong", {}, effect ? `${effect}.` : "No offsets will change.")), effect && table({ label: "Offset changes", rows: largest.slice(0, ROWS), columns: [
    { title: "Partition", cell: (row) => h("span", { class: "breaks" }, `${row.topic} ${row.partition}`) },
    { title: "Current offset", number: true, cell: (row) => number(row.before) },
    { title: "New offset", number: true, cell: (row) => number(row.after) },
  ] }), effect && rows.length > ROWS && h("p", { class: "faint small" }, `and ${counted(rows.length - ROWS, "more partition")}`)];
}

/** Format a time for a datetime-local input, in the browser's time zone. */
function local(milliseconds) {
  return new Date(milliseconds - new Date(milliseconds).getTimezoneOffset() * 60000).toISOString().slice(0, 19);
}
