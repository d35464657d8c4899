// Saves content as a file on the user's machine.

import { h } from "./dom.js";

const KEPT_MS = 10000;

/** Download a file that consists of `parts`, which are strings, bytes or blobs. */
export function save(name, parts) {
  const address = URL.createObjectURL(new Blob(parts));
  h("a", { href: address, download: name }).click();
  setTimeout(() => URL.revokeObjectURL(address), KEPT_MS);
}
