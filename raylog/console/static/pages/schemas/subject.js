// The subject page: one version's details and text, or its changes from another version.

import { whole } from "../../lib/content.js";
import { saveInUrl } from "../../lib/controls.js";
import { copy } from "../../lib/dialog.js";
import { fill, h, head, link } from "../../lib/dom.js";
import { number } from "../../lib/format.js";
import { SCHEMA_TYPES, subjectAddress } from "../../lib/schemas.js";

const LINE_CLASSES = { "+": "added", "-": "removed", "@": "faint" };

export function showSubject(view, subject) {
  let chosen = { subject, version: view.query.get("version") ?? "", base: view.query.get("base") ?? "" };
  const change = () => {
    chosen = { subject, version: version.value, base: base.value };
    saveInUrl(chosen);
    load();
  };
  const version = h("select", { "aria-label": "Version", onchange: change });
  const base = h("select", { "aria-label": "Compare with", onchange: change });
  const tools = h("div", { class: "tools", hidden: true }, version, base);
  const cards = h("div", { class: "grid subject" }, h("p", { class: "empty" }, "Loading…"));
  view.show({ title: subject, above: link("/schemas", "Schemas") }, tools, cards);

  async function load() {
    const own = chosen;
    try {
      const found = await view.request("GET", "/schemas/version", { query: own });
      const diff = own.base && await view.request("GET", "/schemas/diff", { query: { ...own, version: found.version } });
      if (own !== chosen) return;  // a newer choice has replaced this one
      fill(version, options(found.versions, "Version")).value = found.version;
      fill(base, h("option", { value: "" }, "No comparison"), options(found.versions, "Compare with version")).value = own.base;
      base.hidden = found.versions.length === 1 && !diff;
      tools.hidden = false;
      fill(cards, h("section", { class: "card two-thirds" }, diff ? changes(diff, own.base, found.version) : text(found)),
        h("section", { class: "card third" }, details(found)));
      view.showError(null);
    } catch (error) {
      if (own !== chosen || view.signal.aborted) return;
      fill(cards);
      view.showError(error);
    }
  }
  load();
}

function options(versions, prefix) {
  return versions.toReversed().map(({ version, id, deleted }) =>
    h("option", { value: version }, `${prefix} ${version} (id ${id}${deleted ? ", deleted" : ""})`));
}

function text({ schema }) {
  return [head("Schema", h("button", { type: "button", class: "small", onclick: () => copy(schema, "Schema") }, "Copy")),
    whole({ text: schema })];
}

function changes({ lines, is_coarse, is_cut }, base, version) {
  return [
    head(`Changes from version ${base} to version ${version}`),
    is_coarse && h("p", { class: "soft" }, "These versions are too large to compare exactly, so unchanged lines may appear as changed."),
    is_cut && h("p", { class: "soft" }, `Only the first ${number(lines.length)} lines are shown.`),
    lines.length
      ? h("pre", { class: "diff", tabindex: "0" }, lines.map((line) => h("span", { class: `lines ${LINE_CLASSES[line[0]] ?? ""}` }, line)))
      : h("p", { class: "empty" }, "No differences."),
  ];
}

function details(found) {
  const facts = [["Type", SCHEMA_TYPES.get(found.schemaType) ?? found.schemaType], ["Id", found.id],
    ["GUID", h("code", {}, found.guid)], ["Compatibility", found.compatibility]];
  const json = (title, value) => value && [head(title), whole({ text: JSON.stringify(value) })];
  const reference = ({ name, subject, version }) =>
    h("li", { class: "breaks" }, h("code", {}, name), " → ", link(subjectAddress(subject, version), `${subject}, version ${version}`));
  return [
    head(`Version ${found.version}`, found.deleted && h("span", { class: "tag bad" }, "soft-deleted")),
    h("dl", {}, facts.map(([name, value]) => [h("dt", {}, name), h("dd", {}, value)])),
    found.references.length > 0 && [head("References"), h("ul", {}, found.references.map(reference))],
    json("Metadata", found.metadata),
    json("Rules", found.ruleSet),
  ];
}
