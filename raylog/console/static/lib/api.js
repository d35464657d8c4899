// The client for the console's HTTP API.

import { parse, stringify } from "./json.js";

class ApiError extends Error {
  constructor(message, status) {
    super(message);
    this.status = status;
  }
}

let token = "";
let askToLogIn = () => {};
let changes = 0;

/** Return how many requests other than GET have been sent. The server completes them even if the browser stops waiting. */
export function changesSent() {
  return changes;
}

/** Fetch the session: the current user, the CSRF token and the list of pages. */
export async function session() {
  return storeToken(await request("GET", "/session"));
}

export async function logIn(user, password) {
  return storeToken(await request("POST", "/login", { body: { user, password } }));
}

export async function logOut() {
  return storeToken(await request("POST", "/logout"));
}

/** Register the callback to run when the server requires authentication. */
export function onLogin(call) {
  askToLogIn = call;
}

/** Handle a failed request for an optional part of a page: return null if the user lacks the permission. */
export function nullIfRefused(error) {
  if (error.status === 403) return null;
  throw error;
}

function storeToken(found) {
  token = found.token;
  return found;
}

/** Send an API request and return its JSON response. Example: request("GET", "/topics", {query: {search: "x"}}). */
export async function request(method, path, { query, body, signal } = {}) {
  return parse(await (await send(method, path, { query, body, signal })).text());
}

/** Send an API request and yield each value of its newline-delimited JSON response. */
export async function* stream(method, path, options) {
  const reader = (await send(method, path, options)).body.pipeThrough(new TextDecoderStream()).getReader();
  let rest = "";
  for (;;) {
    const { done, value } = await reader.read();
    if (done) return;
    const lines = (rest + value).split("\n");
    rest = lines.pop();
    for (const line of lines) {
      const found = parse(line);
      if (found.error) throw new ApiError(found.error, 400);
      yield found;
    }
  }
}

async function send(method, path, { query, body, signal, again = false } = {}) {
  // A browser resolves these segments, so the request would reach another object.
  if (/\/\.\.?(\/|$)/.test(path)) throw new ApiError("The console cannot use the names . and .., so use the raylog command.", 400);
  if (method !== "GET") changes += 1;
  const known = Object.entries(query ?? {}).filter(([, value]) => value !== undefined && value !== null && value !== "");
  const address = `/api${path}${known.length ? `?${new URLSearchParams(known)}` : ""}`;
  const headers = method === "GET" ? {} : { "Content-Type": "application/json", "X-Raylog-Token": token };
  let response;
  try {
    response = await fetch(address, { method, headers, signal, body: body && stringify(body) });
  } catch (error) {
    if (error.name === "AbortError") throw error;
    throw new ApiError("Cannot reach the console. Check that its server is still running.", 0);
  }
  if (response.ok) return response;
  const failure = await response.json().catch(() => ({}));
  if (failure.is_stale && !again) {  // the console has restarted, so the CSRF token is stale
    await session();
    return send(method, path, { query, body, signal, again: true });
  }
  if (response.status === 401) askToLogIn();
  throw new ApiError(failure.error ?? `The console responded with HTTP status ${response.status}.`, response.status);
}
