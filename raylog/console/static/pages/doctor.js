// The doctor page: health check findings, and the commands that fix them.

import { fill, h, head, link, to } from "../lib/dom.js";
import { clockTime, counted } from "../lib/format.js";

const REFRESH_S = 2;
const SECTIONS = { branches: "View branches", groups: "View group", producers: "View producer", topics: "View topic", transactions: "View transactions", zones: "View traffic between zones" };

export function show(view) {
  let shown = null;
  const state = h("div", { class: "state", "aria-live": "polite" });
  const list = h("div", { class: "findings" });
  const unseen = h("div", { class: "remarks" });
  const again = h("button", { type: "button", onclick: async () => {
    again.disabled = true;
    try {
      paint(await view.request("POST", "/doctor"));
    } catch (error) {
      view.showError(error);
    }
  } }, "Check again");

  const paint = (found) => {
    again.disabled = found.is_looking;
    fill(again, found.is_looking ? "Checking…" : "Check again");
    if (found.at_ms === null) {
      fill(state, h("p", { class: "waits" }, "Sampling the cluster twice, a few seconds apart."));
      return;
    }
    if (found.at_ms === shown) return;  // redrawing would clear the user's text selection
    shown = found.at_ms;
    fill(state, verdict(found));
    fill(list, found.findings.map(card));
    fill(unseen, found.unseen.length > 0 && [h("h2", {}, "Not checked"), h("ul", {}, found.unseen.map((sentence) => h("li", {}, sentence)))]);
  };

  view.show({ title: "Doctor", beside: again }, state, list, unseen);
  view.live(REFRESH_S, async () => paint(await view.request("GET", "/doctor")));
}

function verdict(found) {
  const at = ` Last checked at ${clockTime(found.at_ms, { seconds: true })}.`;
  if (found.error) return h("p", { class: "bad" }, h("strong", {}, "The health check could not run."), ` ${found.error}`);
  const number = (severity) => found.findings.filter((finding) => finding.severity === severity).length;
  const faults = number("fault");
  const counts = ["fault", "warning", "hint"].filter(number).map((severity) => counted(number(severity), severity)).join(", ");
  return h("p", { class: faults ? "bad" : "good" }, h("strong", {}, counts ? `${counts}.` : "Nothing needs attention."), at);
}

function card(finding) {
  const page = finding.about && SECTIONS[finding.about[0]];
  return h("article", { class: `card finding ${finding.severity}` },
    head(finding.what, h("span", { class: `tag ${finding.severity === "fault" ? "bad" : ""}` }, finding.severity)),
    h("p", { class: "soft" }, finding.evidence),
    finding.advice && h("p", {}, finding.advice),
    finding.command && h("pre", { tabindex: "0", "aria-label": "Command" }, finding.command),
    page && link(to(...finding.about), page));
}
