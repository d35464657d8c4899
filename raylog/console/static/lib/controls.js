// Form controls and navigation helpers.

import { h, unseen } from "./dom.js";

const DEBOUNCE_MS = 250;

let isLeaving = false;

/** Record whether the page on display has been left. Its late events must then not reach the next page's URL. */
export function setLeaving(value) {
  isLeaving = value;
}

/** Create a row of buttons of which exactly one is selected. `choices` is a list of [value, text]. */
export function segments(label, choices, chosen, choose) {
  const buttons = choices.map(([value, text]) => h("button", {
    type: "button", "aria-pressed": String(value === chosen), onclick: () => {
      buttons.forEach((button, place) => button.setAttribute("aria-pressed", String(choices[place][0] === value)));
      choose(value);
    } }, text));
  return h("div", { class: "segments", role: "group", "aria-label": label }, buttons);
}

/** Create a field that searches as the user types. Pressing "/" focuses it. */
export function search(label, value, find) {
  let timer = null;
  const input = h("input", { type: "search", placeholder: label, value, spellcheck: "false", autocomplete: "off", oninput: () => {
    clearTimeout(timer);
    timer = setTimeout(() => input.isConnected && !isLeaving && find(input.value.trim()), DEBOUNCE_MS);
  } });
  return h("label", { class: "search" }, unseen(label), input);
}

/** Create a text field without spell checking, automatic capitalisation or autocompletion. */
export function nameField(properties) {
  return h("input", { spellcheck: "false", autocapitalize: "none", autocomplete: "off", ...properties });
}

/** Go to another page of the console. */
export function go(address, { replace = false } = {}) {
  document.dispatchEvent(new CustomEvent("go", { detail: { address, replace } }));
}

/** Store the page's state in the URL, so that shared links and the back button restore it. */
export function saveInUrl(values) {
  if (isLeaving) return;
  const known = Object.entries(values).filter(([, value]) => value);
  history.replaceState(null, "", known.length ? `?${new URLSearchParams(known)}` : location.pathname);
}
