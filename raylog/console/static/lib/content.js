// Renders record keys, values and headers: JSON is pretty-printed, text is shown as it is, and binary data is a hex dump.

import { h } from "./dom.js";
import { number } from "./format.js";

const TOKENS = /"(?:[^"\\]|\\.)*"|[{}[\],:]|[^\s{}[\],:"]+/g;
const FOLDED = 60000;
const LINE_BYTES = 16;

/** Render a one-line preview for lists. */
export function preview(content) {
  const faint = (text) => h("span", { class: "faint" }, text);
  if (!content) return faint("null");
  if (content.text === undefined) return faint(`${number(content.size)} bytes: ${content.hex.slice(0, 48)}`);
  return content.text === "" ? faint("empty") : content.text.slice(0, 400).replace(/\r?\n|\t/g, " ");
}

/** Render the full content. Very long content is truncated until the user expands it. */
export function whole(content) {
  if (!content) return h("p", { class: "soft" }, "No value (null).");
  const text = plain(content);
  const drawn = isJson(content) ? coloured(text) : text;
  if (text.length <= FOLDED) return h("pre", { tabindex: "0" }, drawn);
  const rest = h("button", { type: "button", onclick: () => element.replaceChildren(h("pre", { tabindex: "0" }, text)) },
    `Show all ${number(text.length)} characters`);
  const element = h("div", {}, h("pre", { tabindex: "0" }, text.slice(0, FOLDED)), rest);
  return element;
}

/** Return the content as plain text, suitable for copying. */
export function plain(content) {
  if (!content) return "";
  if (content.text === undefined) return dump(content.hex);
  return isJson(content) ? indented(content.text) : content.text;
}

/** Return the raw bytes, for a download. */
export function bytesOf(content) {
  if (!content) return new Uint8Array();
  if (content.text !== undefined) return new TextEncoder().encode(content.text);
  return Uint8Array.from(content.hex.match(/../g) ?? [], (pair) => parseInt(pair, 16));
}

export function isJson(content) {
  if (!content || content.is_cut || !/^\s*[{[]/.test(content.text ?? "")) return false;
  try {
    JSON.parse(content.text);
    return true;
  } catch {
    return false;
  }
}

/** Indent JSON token by token, because parsing it would round large numbers. */
function indented(text) {
  let depth = 0;
  let out = "";
  let last = "";
  const line = () => `\n${"  ".repeat(depth)}`;
  for (const [token] of text.matchAll(TOKENS)) {
    if (token === "}" || token === "]") {
      depth -= 1;
      if (last !== "{" && last !== "[") out += line();
      out += token;
    } else {
      if (last === "{" || last === "[" || last === ",") out += line();
      out += token === ":" ? ": " : token;
      if (token === "{" || token === "[") depth += 1;
    }
    last = token;
  }
  return out;
}

function coloured(text) {
  const parts = [];
  let end = 0;
  for (const found of text.matchAll(TOKENS)) {
    const [token] = found;
    if (/^[{}[\],:]$/.test(token)) continue;
    const isName = token[0] === '"' && text[found.index + token.length] === ":";
    const kind = isName ? "name" : token[0] === '"' ? "string" : "literal";
    parts.push(text.slice(end, found.index), h("span", { class: kind }, token));
    end = found.index + token.length;
  }
  return [...parts, text.slice(end)];
}

function dump(hex) {
  const lines = [];
  for (let place = 0; place < hex.length; place += 2 * LINE_BYTES) {
    const pairs = hex.slice(place, place + 2 * LINE_BYTES).match(/../g);
    const bytes = pairs.map((pair) => parseInt(pair, 16));
    const letters = bytes.map((byte) => (byte > 31 && byte < 127 ? String.fromCharCode(byte) : "."));
    lines.push(`${(place / 2).toString(16).padStart(6, "0")}  ${pairs.join(" ").padEnd(3 * LINE_BYTES)} ${letters.join("")}`);
  }
  return lines.join("\n");
}
