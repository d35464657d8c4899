// The cost card: estimated monthly cost by category. The user selects the nodes' instance type.

import { nullIfRefused } from "../../lib/api.js";
import { fill, h, head } from "../../lib/dom.js";
import { dollars } from "../../lib/format.js";
import { figure } from "../../lib/table.js";

const REFRESH_S = 15;
const CHOICE = "machine";

export function showCost(view, card) {
  const refresh = view.live(REFRESH_S, async () => {
    const found = await view.request("GET", "/cost", { query: { machine: localStorage.getItem(CHOICE) } }).catch(nullIfRefused);
    if (!found) fill(card, head("Cost"));
    else fill(card, found.reason ? [head("Cost"), h("p", { class: "empty breaks" }, found.reason)] : causes(found, refresh));
  });
}

function causes(found, refresh) {
  const chosen = localStorage.getItem(CHOICE);
  const machine = h("select", { "aria-label": "Node instance type", onchange: () => {
    localStorage.setItem(CHOICE, machine.value);
    refresh();
  } }, h("option", { value: "" }, "not included"),
  found.machines.map((name) => h("option", { value: name, selected: name === chosen }, name)));
  const amount = ({ cause, dollars: value }) => [cause === "nodes" && machine, value !== null && ` ${dollars(value)}`];
  return [
    head("Cost", h("span", { class: "when" }, "per month at this hour's rate")),
    h("div", { class: "figures" }, figure(dollars(found.dollars), `at ${found.region}'s list prices`)),
    h("dl", { class: "causes" }, found.causes.map((line) =>
      [h("dt", { title: line.basis }, line.cause), h("dd", {}, amount(line))])),
    found.advice.map((sentence) => h("p", { class: "soft small" }, sentence)),
  ];
}
