// Summarises a topic's configuration overrides as short tags.

import { h } from "./dom.js";
import { age, bytes } from "./format.js";

const POLICIES = { compact: "compacted", "compact,delete": "compact and delete", delete: "delete policy" };
const SHOWN = {
  "cleanup.policy": (value) => POLICIES[value] ?? value,
  "retention.ms": (value) => (Number(value) < 0 ? "no time limit" : `retention ${age(Number(value) / 1000)}`),
  "retention.bytes": (value) => (Number(value) < 0 ? "no size limit" : `${bytes(Number(value))} per partition`),
  "raylog.wal": (value) => `WAL ${value}`,
};

export const isCommon = (name) => name in SHOWN;

/** Create one tag for each common setting, and a single tag for all other overrides. */
export function settingTags(settings) {
  const names = Object.keys(settings);
  const others = names.filter((name) => !SHOWN[name]);
  const tag = (text, about) =>
    h("span", { class: "tag", title: about.map((name) => `${name}=${settings[name]}`).join("\n") }, text);
  return h("span", { class: "tags" },
    names.filter((name) => SHOWN[name]).map((name) => tag(SHOWN[name](settings[name]), [name])),
    others.length > 0 && tag(names.length > others.length ? `${others.length} more` : `${others.length} overridden`, others));
}
