// The context passed to each page. When the user navigates away, its reads and timers stop, and its dialogs close.

import { request } from "./api.js";
import { setLeaving } from "./controls.js";
import { fill, h, visible } from "./dom.js";

export class View {
  #ended = new AbortController();
  #errors = new Map();

  constructor(main, path, query) {
    this.main = main;
    /** The URL path segments after the page's name. */
    this.path = path;
    this.query = query;
    this.signal = this.#ended.signal;
    this.trouble = h("div", { class: "trouble", role: "alert", hidden: true });
  }

  /** Render the page: its title, the elements beside and above the title, and its content. */
  show({ title, beside, above }, ...children) {
    document.title = `${visible(title)} · Raylog`;
    const heading = h("h1", { tabindex: "-1" }, title);
    fill(this.main, h("header", { class: "page" }, h("div", {}, above, heading), beside && h("div", { class: "beside" }, beside)),
      this.trouble, ...children);
    setLeaving(false);
  }

  /** Send an API request. Leaving the page does not abort a change, so that its outcome can still be reported. */
  async request(method, path, options) {
    this.signal.throwIfAborted();
    return request(method, path, { signal: method === "GET" ? this.signal : undefined, ...options });
  }

  /** Run `work` now, then every `seconds` while the tab is visible. Return a function that runs it immediately. */
  live(seconds, work) {
    let timer = null;
    let round = 0;
    const run = async () => {
      clearTimeout(timer);
      const own = ++round;
      if (!document.hidden) {
        try {
          await work();
          if (own === round) this.showError(null, run);
        } catch (error) {
          if (this.signal.aborted || error.name === "AbortError" || error.status === 401) return;
          this.showError(error, run);
        }
      }
      if (own === round && !this.signal.aborted) timer = setTimeout(run, seconds * 1000);
    };
    const seen = () => document.hidden || run();
    document.addEventListener("visibilitychange", seen, { signal: this.signal });
    this.signal.addEventListener("abort", () => clearTimeout(timer));
    queueMicrotask(run);  // deferred, so that `work` can use variables that the page defines after this call
    return run;
  }

  /** Show an error at the top of the page. Passing null clears the error from the same source. */
  showError(error, source = this) {
    if (error) this.#errors.set(source, error.message);
    else this.#errors.delete(source);
    const [first] = this.#errors.values();
    if (this.trouble.textContent !== visible(first ?? "")) fill(this.trouble, first);
    this.trouble.hidden = !first;
    if (!error || this.signal.aborted) return;
    for (const placeholder of this.main.querySelectorAll("p.empty, p.soft")) {
      if (placeholder.textContent === "Loading…") fill(placeholder, "Not loaded.");
    }
  }

  end() {
    this.#ended.abort();
    setLeaving(true);
    for (const dialog of document.querySelectorAll("dialog")) dialog.close();
  }
}
