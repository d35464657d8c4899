// Confirmation dialogs and toast notifications.

import { changesSent } from "./api.js";
import { nameField } from "./controls.js";
import { fill, h, visible } from "./dom.js";

const notes = h("div", { class: "notes" });

/**
 * Show a form in a dialog. Submitting calls `send` and disables the button meanwhile. Errors appear in the dialog.
 * Resolves to the result of `send`, or to null if the dialog closes first.
 *
 * A change cannot be recalled, so the dialog cannot be cancelled while one is in flight. If it closes nevertheless,
 * as it does when the user leaves the page, a notification that names `subject` reports the outcome.
 */
export function dialog({ title, body, action, subject = title.replace(/\?$/, ""), danger = false, send }) {
  return new Promise((resolve) => {
    let result = null;
    const message = h("p", { class: "trouble", role: "alert", hidden: true });
    const waiting = h("p", { class: "soft", role: "status", hidden: true }, "The request has been sent, and can no longer be cancelled.");
    const button = h("button", { class: danger ? "danger" : "primary" }, action);
    const cancel = h("button", { type: "button", onclick: () => element.close() }, "Cancel");
    const form = h("form", { onsubmit: async (event) => {
      event.preventDefault();
      button.disabled = true;
      message.hidden = true;
      const before = changesSent();
      try {
        const sending = send();
        cancel.disabled = changesSent() > before;
        waiting.hidden = !cancel.disabled;
        result = (await sending) ?? true;
        if (!element.open && changesSent() > before) lastingNote(`${subject}: done. Closing the dialog did not cancel the request.`);
        element.close();
      } catch (error) {
        if (!element.open && error.name !== "AbortError") lastingNote(`${subject}: ${error.message}`);
        fill(message, error.message);
        message.hidden = false;
      }
      button.disabled = cancel.disabled = false;
      waiting.hidden = true;
    } }, h("h2", {}, title), body, message, waiting, h("footer", {}, cancel, button));
    const element = h("dialog", { "aria-label": title, oncancel: (event) => cancel.disabled && event.preventDefault(), onclose: () => {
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
  return dialog({ title, action, subject: `${action} ${name}`, danger: true, send,
    body: [h("p", {}, text), h("label", {}, h("span", {}, "To confirm, type ", h("strong", {}, name)), input)] });
}

/** Show a toast notification for a few seconds. */
export function note(text) {
  const element = showNote(text);
  setTimeout(() => element.remove(), 4000);
}

/** Show a notification until the user dismisses it. */
function lastingNote(text) {
  const element = showNote(text, h("button", { type: "button", class: "small", onclick: () => element.remove() }, "Dismiss"));
}

function showNote(...children) {
  const element = h("div", { class: "note", role: "status" });
  if (!notes.isConnected) document.body.append(fill(notes));  // logging in or out replaces the document's body
  notes.prepend(element);
  return fill(element, children);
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
