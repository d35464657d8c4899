// Confirmation dialogs and toast notifications.

import { nameField } from "./controls.js";
import { fill, h, visible } from "./dom.js";

/**
 * Show a form in a dialog. Submitting calls `send` and disables the button meanwhile. Errors appear in the dialog.
 * Resolves to the result of `send`, or to null if the user cancels.
 */
export function dialog({ title, body, action, danger = false, send }) {
  return new Promise((resolve) => {
    let result = null;
    const message = h("p", { class: "trouble", role: "alert", hidden: true });
    const button = h("button", { class: danger ? "danger" : "primary" }, action);
    const form = h("form", { onsubmit: async (event) => {
      event.preventDefault();
      button.disabled = true;
      message.hidden = true;
      try {
        result = (await send()) ?? true;
        element.close();
      } catch (error) {
        fill(message, error.message);
        message.hidden = false;
      }
      button.disabled = false;
    } }, h("h2", {}, title), body, message,
      h("footer", {}, h("button", { type: "button", onclick: () => element.close() }, "Cancel"), button));
    const element = h("dialog", { "aria-label": title, onclose: () => {
      element.remove();
      resolve(result);
    } }, form);
    document.body.append(element);
    element.showModal();
    (form.querySelector("input, textarea, select") ?? button).focus();
  });
}

/** Confirm a deletion by making the user type the object's name. */
export function confirmDeletion({ title, text, name, action, send }) {
  const input = nameField({ required: true });
  const check = () => input.setCustomValidity(visible(input.value) === visible(name) ? "" : `Type ${visible(name)} to confirm.`);
  input.addEventListener("input", check);
  check();
  return dialog({ title, action, danger: true, send,
    body: [h("p", {}, text), h("label", {}, h("span", {}, "To confirm, type ", h("strong", {}, name)), input)] });
}

/** Show a toast notification for a few seconds. */
export function note(text) {
  const element = h("div", { class: "note", role: "status" });
  document.body.append(element);
  fill(element, text);
  setTimeout(() => element.remove(), 4000);
}

/** Copy text to the clipboard. The Clipboard API works only on localhost or over TLS, hence the fallback. */
export async function copy(text, what) {
  try {
    await navigator.clipboard.writeText(text);
  } catch {
    const area = h("textarea", { class: "unseen" });
    area.value = text;
    document.body.append(area);
    area.select();
    document.execCommand("copy");
    area.remove();
  }
  note(`${what} copied`);
}
