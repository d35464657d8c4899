// The topic page: partitions and their placement, consumer groups, and settings.

import { go } from "../../lib/controls.js";
import { confirmDeletion, dialog, note } from "../../lib/dialog.js";
import { fill, h, head, link, to } from "../../lib/dom.js";
import { age, byteRate, bytes, counted, dollars, number } from "../../lib/format.js";
import { figure, table } from "../../lib/table.js";
import { partitionsCard, recordCount } from "./partitions.js";
import { showSettings } from "./settings.js";

const REFRESH_S = 5;
const GROUPS_EVERY_S = 15;
/** The link of a standby cluster's topics, which does not forward deletions. */
const STANDBY_LINK = "@parent";

export function showTopic(view, name) {
  const path = to("topics", name);
  const figures = h("div", { class: "figures strip" });
  const partitions = partitionsCard(view, path);
  const groups = h("section", { class: "card third" }, head("Consumer groups"), h("p", { class: "empty" }, "Loading…"));
  const settings = h("section", { class: "card whole" });
  const all = h("div", { class: "grid" }, partitions.element, groups, settings);
  let found = null;
  let hasSettings = false;

  view.show({ title: name, above: link("/topics", "Topics"), beside: [
    h("a", { class: "button primary", href: to("records", name) }, "Records"),
    h("button", { type: "button", onclick: async () => {
      if (found && (await addPartitions(view, path, found.partitions.length))) refresh();
    } }, "Add partitions"),
    h("button", { type: "button", onclick: async () => {
      if (found && (await empty(view, path, found))) refresh();
    } }, "Empty"),
    h("button", { type: "button", onclick: () => erase(view, path, name) }, "Delete"),
  ] }, figures, all);

  const refresh = view.live(REFRESH_S, async () => {
    try {
      found = await view.request("GET", path);
    } finally {
      all.hidden = !found;  // there is no such topic
    }
    fill(figures, figuresOf(found));
    partitions.update(found.partitions);
    if (!found.configs) {
      fill(settings, head("Settings"), h("p", { class: "empty" }, "To see the settings, you need the DescribeConfigs permission on this topic."));
    } else if (!hasSettings) {
      showSettings(view, path, settings).catch((error) => error.name === "AbortError" || view.showError(error));
    }
    hasSettings = Boolean(found.configs);
  });
  view.live(GROUPS_EVERY_S, async () => fill(groups, head("Consumer groups"), readers(await view.request("GET", `${path}/groups`))));
}

function figuresOf({ partitions, size, growth, cost }) {
  return [figure(recordCount(partitions), "records"), figure(bytes(size), "stored"), figure(byteRate(growth), "written"),
    cost !== null && figure(dollars(cost), "per month"),
    figure(number(partitions.length), partitions.length === 1 ? "partition" : "partitions")];
}

function readers(rows) {
  const behind = ({ records, seconds }) =>
    records ? [number(records), h("span", { class: "faint" }, ` · ${age(seconds)}`)] : "0";
  return table({ label: "Groups that read this topic", rows, empty: "No group has committed offsets for this topic.", columns: [
    { title: "Group", cell: (row) => h("span", { class: "breaks" }, link(to("groups", row.group), row.group)) },
    { title: "Lag", number: true, cell: behind },
  ] });
}

async function empty(view, path, { name, configs }) {
  const isLinked = Boolean(configs?.["raylog.link"]) && configs["raylog.link"] !== STANDBY_LINK;
  const emptied = await confirmDeletion({ title: "Empty this topic?", name, action: "Empty topic",
    text: ["All records in all partitions are deleted, including those that consumers have not read yet. The topic keeps ",
      "its settings, and new records continue from the current offsets. For a short time, ",
      h("code", {}, "raylog topics restore --at"), " can copy the records into another topic.",
      !configs && " If this topic is linked, the records are also deleted in its source cluster.",
      isLinked && h("strong", {}, " This topic is linked, so the records are also deleted in its source cluster.")],
    send: () => view.request("DELETE", `${path}/records`) });
  if (emptied) note(`Emptied topic ${name}`);
  return emptied;
}

async function erase(view, path, name) {
  const gone = await confirmDeletion({ title: "Delete this topic?", name, action: "Delete topic",
    text: ["You can restore the topic and its records with ", h("code", {}, "raylog topics restore"),
      " within the grace period (garbage.grace_s: by default one hour, or one minute if the bucket is a local ",
      "directory). Consumer groups' committed offsets are not restored."],
    send: () => view.request("DELETE", path) });
  if (!gone) return;
  note(`Deleted topic ${name}`);
  go("/topics");
}

function addPartitions(view, path, now) {
  const count = h("input", { type: "number", required: true, min: now + 1, max: 100000, value: now + 1 });
  return dialog({ title: "Add partitions", action: "Add partitions",
    body: [
      h("p", {}, `There ${now === 1 ? "is" : "are"} ${counted(now, "partition")} now. Partitions cannot be removed.`),
      h("p", {}, "Adding partitions can change which partition a key maps to."),
      h("label", {}, "New partition count", count),
    ],
    send: () => view.request("POST", `${path}/partitions`, { body: { count: Number(count.value) } }) });
}
