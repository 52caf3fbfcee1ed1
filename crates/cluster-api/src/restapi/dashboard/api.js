// The REST API, the login, and the change feed. Paths are relative, so the page works below a prefix of a reverse proxy.
import { sleep } from "./dom.js";

const ROLES = ["read", "pin", "admin"];
const EVENTS_KEPT = 200;
const SILENCE_MAX = 50_000; // Three heartbeats.

/** What all pages share. It dispatches `events`, `health`, `connection` and `logout`. */
export const cluster = Object.assign(new EventTarget(), { session: null, health: null, events: [] });
export const emit = (type, detail) => cluster.dispatchEvent(new CustomEvent(type, { detail }));
export const can = (role) => ROLES.indexOf(cluster.session.role) >= ROLES.indexOf(role);

const login = () => JSON.parse(sessionStorage.getItem("login"));
export const authHeaders = () => ({ "X-Login-Form": "1", ...(login() && { Authorization: `Bearer ${login().token}` }) });

export function url(path, query = {}) {
  const pairs = Object.entries(query).filter(([, value]) => value != null && value !== "");
  return pairs.length ? `${path}?${new URLSearchParams(pairs)}` : path;
}

export async function request(method, path, { query, headers, ...options } = {}) {
  const response = await fetch(url(path, query), { method, headers: { ...authHeaders(), ...headers }, ...options });
  if (response.ok) return response;
  if (response.status === 401 && cluster.session) emit("logout");
  const body = await response.json().catch(() => ({ message: `The server answered with status ${response.status}.` }));
  throw Object.assign(new Error(body.message), { status: response.status });
}

export const get = async (path, options) => (await request("GET", path, options)).json();

/** The JSON lines of a response, in groups as they arrive. */
export async function* groups(response) {
  const reader = response.body?.pipeThrough(new TextDecoderStream()).getReader();
  for (let rest = "", chunk; reader && !(chunk = await reader.read()).done; ) {
    const lines = (rest + chunk.value).split("\n");
    rest = lines.pop();
    if (lines.length) yield lines.map((line) => JSON.parse(line));
  }
}

export async function list(path, options) {
  const response = await request("GET", path, options), rows = [];
  for await (const group of groups(response)) rows.push(...group);
  return { rows, next: response.headers.get("X-Next-Cursor") };
}

/** Exchanges the password for a token, which this tab keeps. Without a user, `secret` is a token already. */
export async function logIn(user, secret) {
  const basic = btoa(String.fromCodePoint(...new TextEncoder().encode(`${user}:${secret}`)));
  const options = { query: { name: "dashboard", lifetime: "12h" }, headers: { Authorization: `Basic ${basic}` } };
  const created = user ? await (await request("POST", "tokens", options)).json() : { token: encodeURI(secret.trim()) };
  sessionStorage.setItem("login", JSON.stringify(created));
}

export async function logOut() {
  if (login()?.id) await request("DELETE", `tokens/${login().id}`);
  emit("logout");
}

export function gatewayLink(cid) {
  const link = new URL(`${cluster.session.gateway_url}/ipfs/${cid}`);
  if (["0.0.0.0", "[::]"].includes(link.hostname)) link.hostname = location.hostname;
  return link.href;
}

/** Follows the feed for ever. Hidden tabs disconnect, because a browser opens only six connections to a server. */
export async function follow() {
  for (let cursor; ; await sleep(1000)) {
    if (document.hidden) continue;
    const connection = new AbortController(), { signal } = connection, cut = () => connection.abort();
    let silence = setTimeout(cut, SILENCE_MAX);
    document.addEventListener("visibilitychange", cut, { signal });
    try {
      const response = await request("GET", "changes", { query: { cursor, last: EVENTS_KEPT }, signal });
      if (!cursor) cluster.events = [];
      emit("connection", null);
      for await (const group of groups(response)) {
        clearTimeout(silence);
        silence = setTimeout(cut, SILENCE_MAX);
        cursor = group.at(-1).cursor;
        const events = group.filter((event) => event.type !== "heartbeat");
        cluster.events = cluster.events.concat(events).slice(-EVENTS_KEPT);
        emit("events", events);
      }
    } catch (error) {
      if (error.status === 410 || document.hidden) cursor = undefined;
      else emit("connection", error);
    }
    clearTimeout(silence);
    cut();
  }
}
