// The application shell shared by all pages: routing, navigation, the login form and the colour theme.

import { logIn, logOut, onLogin, session } from "./lib/api.js";
import { nameField } from "./lib/controls.js";
import { fill, h, link, to, unseen } from "./lib/dom.js";
import { icon } from "./lib/icons.js";
import { View } from "./lib/view.js";

const THEMES = ["auto", "light", "dark"];

document.documentElement.dataset.theme = localStorage.getItem("theme") ?? "auto";

const main = h("main", { id: "main" });
let view = null;
let links = new Map();
let first = "overview";

/** Show the page for the current URL. */
async function showCurrentPage({ focus = true } = {}) {
  const [name = first, ...path] = pathSegments();
  view?.end();
  view = new View(main, path, new URLSearchParams(location.search));
  const own = view;
  for (const [page, element] of links) {
    if (page === name) element.setAttribute("aria-current", "page");
    else element.removeAttribute("aria-current");
  }
  document.body.classList.remove("menu-open");
  document.querySelector(".menu")?.setAttribute("aria-expanded", "false");
  try {
    if (!links.has(name)) throw new Error("Page not found.");
    const page = await import(`./pages/${name}.js`);
    if (own !== view) return;
    await page.show(own);
  } catch (error) {
    if (own !== view || error.name === "AbortError" || error.status === 401) return;
    if (!own.trouble.isConnected) own.show({ title: "Raylog" });
    own.showError(error);
  }
  if (focus && own === view) main.querySelector("h1")?.focus({ preventScroll: true });
}

/** Return the URL's decoded path segments. A malformed path names no page. */
function pathSegments() {
  try {
    return location.pathname.split("/").filter(Boolean).map(decodeURIComponent);
  } catch {
    return [""];
  }
}

/** Navigate to another page. Pages trigger this with a "go" event, so they need not import this module. */
function go(address, { replace = false } = {}) {
  history[replace ? "replaceState" : "pushState"](null, "", address);
  scrollTo(0, 0);
  showCurrentPage();
}

function frame(found) {
  first = found.pages[0].name;
  links = new Map(found.pages.map((page) => [page.name, h("a", { href: to(page.name) }, icon(page.name), page.title)]));
  const menu = h("button", { type: "button", class: "menu plain", "aria-expanded": "false", "aria-controls": "navigation",
    onclick: () => menu.setAttribute("aria-expanded", String(document.body.classList.toggle("menu-open"))),
  }, icon("menu"), unseen("Menu"));
  const leave = h("button", { type: "button", class: "plain", onclick: async () => showSession(await logOut()) }, "Log out");
  fill(document.body,
    h("a", { class: "skip", href: "#main" }, "Skip to content"),
    h("aside", {},
      h("div", { class: "brand" }, link("/", brand(), "Raylog"), menu),
      h("nav", { id: "navigation", "aria-label": "Pages" }, [...links.values()]),
      h("footer", {}, h("div", { class: "who" }, found.user ? h("strong", {}, found.user) : null, h("span", {}, found.cluster)),
        found.needs_login && leave, themes())),
    main);
  showCurrentPage({ focus: false });
}

function brand() {
  return h("span", { class: "mark", "aria-hidden": "true" }, h("i"), h("i"), h("i"));
}

function themes() {
  const button = h("button", { type: "button", class: "plain theme", onclick: () => {
    const next = THEMES[(THEMES.indexOf(localStorage.getItem("theme") ?? "auto") + 1) % THEMES.length];
    localStorage.setItem("theme", next);
    paint();
  } });
  const paint = () => {
    const chosen = localStorage.getItem("theme") ?? "auto";
    document.documentElement.dataset.theme = chosen;
    button.title = { auto: "System theme", light: "Light", dark: "Dark" }[chosen];
    fill(button, icon(chosen), unseen(`Change theme (currently ${chosen})`));
  };
  paint();
  return button;
}

function login() {
  view?.end();
  fill(main);  // the next user must not see this user's page
  if (document.querySelector("form.login")) return;  // a late response must not clear what is being typed
  document.title = "Log in · Raylog";
  const user = nameField({ name: "user", autocomplete: "username", required: true });
  const password = h("input", { name: "password", type: "password", autocomplete: "current-password", required: true });
  const message = h("p", { class: "trouble", role: "alert", hidden: true });
  const button = h("button", { class: "primary" }, "Log in");
  const form = h("form", { class: "card login", onsubmit: async (event) => {
    event.preventDefault();
    button.disabled = true;
    message.hidden = true;
    try {
      showSession(await logIn(user.value, password.value));
    } catch (error) {
      fill(message, error.message);
      message.hidden = false;
      password.select();
    }
    button.disabled = false;
  } }, h("h1", {}, brand(), "Raylog"), h("p", { class: "soft" }, "Log in with your Kafka credentials."),
    h("label", {}, "User", user), h("label", {}, "Password", password), message, button);
  fill(document.body, h("main", { class: "alone" }, form));
  user.focus();
}

function showSession(found) {
  if (found.is_logged_in) frame(found);
  else login();
}

document.addEventListener("click", (event) => {
  const clicked = event.target.closest?.("a[href^='/']");
  const isForTheBrowser = event.button || event.metaKey || event.ctrlKey || event.shiftKey;  // such as a new tab
  if (!clicked || event.defaultPrevented || isForTheBrowser || clicked.download) return;
  event.preventDefault();
  go(clicked.getAttribute("href"));
});
document.addEventListener("go", (event) => go(event.detail.address, event.detail));
document.addEventListener("keydown", (event) => {
  if (event.key !== "/" || event.target.closest?.("input, textarea, select, dialog")) return;
  const search = main.querySelector("input[type=search]");
  if (search) {
    event.preventDefault();
    search.focus();
  }
});
addEventListener("popstate", () => showCurrentPage());
onLogin(login);

try {
  showSession(await session());
} catch (error) {
  fill(document.body, h("main", { class: "alone" }, h("p", { class: "trouble", role: "alert" }, error.message)));
}
