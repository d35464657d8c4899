// Builds DOM elements. Strings always become text nodes and are never parsed as HTML.
//
// All displayed text passes through `visible`, so that a name or a record cannot hide or reorder the text around it.
// Links and the values of form fields keep the true text.

const SVG = "http://www.w3.org/2000/svg";
const INVISIBLE = /[\p{Cc}\p{Bidi_Control}\u200b\u2028\u2029\u2060\ufeff]/gu;
const LAYOUT = /\r?\n|\t|([^\r\n\t]+|\r)/g;
const MULTILINE = "pre, .lines";
const DISPLAYED_ATTRIBUTES = new Set(["title", "aria-label", "placeholder"]);

/** Return the text with control, direction and zero-width characters as JSON escapes, such as \u202e. */
export function visible(text) {
  return text.replace(INVISIBLE, (character) => `\\u${character.charCodeAt(0).toString(16).padStart(4, "0")}`);
}

/** Create an element. Properties named "on…" are event listeners. False, null and undefined values are omitted. */
export function h(tag, properties, ...children) {
  return build(document.createElement(tag), properties, children);
}

export function svg(tag, properties, ...children) {
  return build(document.createElementNS(SVG, tag), properties, children);
}

function build(element, properties, children) {
  for (const [name, value] of Object.entries(properties ?? {})) {
    if (value === false || value === null || value === undefined) continue;
    if (name.startsWith("on")) element.addEventListener(name.slice(2), value);
    else if (name === "value") element.value = value;
    else element.setAttribute(name, value === true ? "" : DISPLAYED_ATTRIBUTES.has(name) ? visible(String(value)) : value);
  }
  fill(element, ...children);
  return element;
}

/** Replace an element's children. Line breaks and tabs are kept only in <pre> and in the class "lines". */
export function fill(element, ...children) {
  const shown = element.matches(MULTILINE) ? (text) => text.replace(LAYOUT, (found, run) => (run ? visible(run) : found)) : visible;
  element.replaceChildren(...children.flat(Infinity).filter((child) => child !== null && child !== undefined && child !== false)
    .map((child) => (typeof child === "string" ? shown(child) : child)));
  return element;
}

/** Create a card header, with optional elements beside the title. */
export function head(title, ...beside) {
  return h("header", {}, h("h2", {}, title), ...beside);
}

/** Build a URL path. Each part is escaped, so it may contain any character. */
export function to(...parts) {
  return "/" + parts.map((part) => encodeURIComponent(part)).join("/");
}

export function link(address, ...children) {
  return h("a", { href: address }, ...children);
}

/** Create text that is visible only to screen readers. */
export function unseen(text) {
  return h("span", { class: "unseen" }, text);
}
