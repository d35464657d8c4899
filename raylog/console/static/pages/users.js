// The users page: credentials and ACLs.

import { nameField } from "../lib/controls.js";
import { confirmDeletion, dialog, note } from "../lib/dialog.js";
import { fill, h, to } from "../lib/dom.js";
import { counted } from "../lib/format.js";
import { table } from "../lib/table.js";

const REFRESH_S = 10;
const KINDS = [["produce", "Produce to topics"], ["consume", "Consume from topics"], ["groups", "Join groups"], ["transactional_ids", "Use transactional ids"],
  ["hosts", "Only from these addresses, or networks such as 10.1.0.0/16"]];

export function show(view) {
  const message = h("p", { class: "soft", role: "status" });
  const list = h("section", { class: "card list" }, h("p", { class: "empty" }, "Loading…"));
  view.show({ title: "Users", beside: h("button", { type: "button", class: "primary", onclick: () => password(null) }, "New user") },
    h("div", { class: "row" }, message), list);

  const refresh = view.live(REFRESH_S, async () => {
    const found = await view.request("GET", "/users");
    fill(message, found.acls_error || `${counted(found.users.length, "user")}. Super users have full access regardless of these ACLs.`);
    fill(list, table({ label: "Users", rows: found.users, empty: "There are no users yet.", columns: [
      { title: "User", cell: (row) => h("strong", { class: "breaks" }, row.user === "*" ? "all users" : row.user) },
      { title: "Credentials", wide: true, cell: (row) => h("span", { class: "soft" }, row.mechanisms.length ? "password" : "–") },
      { title: "Permissions", cell: (row) => (row.rights.length ? h("ul", { class: "rights" }, row.rights.map(right)) : h("span", { class: "faint" }, "no ACLs")) },
      { title: "", number: true, cell: (row) => h("span", { class: "actions" }, !found.acls_error && button("Grant", () => allow(row)),
        row.rights.length > 0 && button("Remove ACLs", () => disallow(row)), row.mechanisms.length > 0 && [button("Password", () => password(row)), button("Delete", () => erase(row))]) },
    ] }));
  });
  const button = (text, act) => h("button", { type: "button", class: "plain small", onclick: act }, text);

  const password = async (row) => {
    const name = nameField({ required: true });
    const secret = h("input", { type: "password", required: true, autocomplete: "new-password" });
    const done = await dialog({ title: row ? `New password for ${row.user}` : "New user", action: row ? "Set password" : "Create",
      body: [!row && h("label", {}, "Name", name), h("label", {}, "Password", secret),
        row && h("p", { class: "soft" }, "The user's console sessions end. Kafka connections that are already authenticated stay open.")],
      send: () => (row ? view.request("POST", `${to("users", row.user)}/password`, { body: { password: secret.value } })
        : view.request("POST", "/users", { body: { user: name.value, password: secret.value } })) });
    if (done) changed(row ? "Password set" : "User created");
  };
  const allow = async (row) => {
    const fields = KINDS.map(([kind, title]) => [kind, title, h("textarea", { rows: 1, spellcheck: "false", autocapitalize: "none" })]);
    const done = await dialog({ title: `Grant permissions to ${row.user === "*" ? "all users" : row.user}`, action: "Grant",
      body: [h("p", { class: "soft" }, "Enter one name per line. orders* matches all names that begin with orders."), fields.map(([, title, field]) => h("label", {}, title, field))],
      send: () => view.request("POST", `${to("users", row.user)}/rights`, { body: Object.fromEntries(fields.map(([kind, , field]) => [kind, field.value.split("\n").map((name) => name.trim()).filter(Boolean)])) }) });
    if (done) changed("Permissions granted");
  };
  const disallow = async (row) => {
    const done = await dialog({ title: `Remove all ACLs for ${row.user}?`, action: "Remove ACLs", danger: true,
      body: h("p", {}, `This removes ${counted(row.rights.length, "rule")}, including any deny rules.`), send: () => view.request("DELETE", `${to("users", row.user)}/rights`) });
    if (done) changed("ACLs removed");
  };
  const erase = async (row) => {
    const done = await confirmDeletion({ title: "Delete this user?", name: row.user, action: "Delete user",
      text: "The user's password will stop working, and the user's console sessions end. Kafka connections that are already authenticated stay open. The ACLs remain.", send: () => view.request("DELETE", to("users", row.user)) });
    if (done) changed("User deleted");
  };
  const changed = (text) => {
    note(text);
    refresh();
  };
}

function right(one) {
  return h("li", {}, one.is_denied && h("span", { class: "tag bad" }, "deny"), ` ${one.operations.join(", ")} `, h("span", { class: "soft" }, one.resource), " ",
    h("strong", { class: "breaks" }, one.name === "*" ? "any" : one.name), one.host && h("span", { class: "soft" }, ` from ${one.host}`));
}
