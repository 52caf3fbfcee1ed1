// The REST API, the login, and the change feed. Paths are relative, so the page works below a prefix of a reverse proxy.
import { inform } from "./dialogs.js";
import { count, h, sleep } from "./dom.js";

export const ROLES = ["read", "pin", "admin"];
const SILENCE_MAX = 50_000; // Three heartbeats.

/** What all pages share. It dispatches `events`, `health`, `connection`, `tokens` and `logout`. A tenant has `usage` instead of `health`. */
export const cluster = Object.assign(new EventTarget(), {
  session: /** @type {Session} */ ({}),
  health: /** @type {Health | null} */ (null),
  usage: /** @type {Usage | null} */ (null),
  /** The change that a warning is about can end the login of this page. */
  warningRead: /** @type {Promise<unknown>} */ (Promise.resolve()),
});
/** @param {string} type @param {unknown} [detail] */
export const emit = (type, detail) => cluster.dispatchEvent(new CustomEvent(type, { detail }));
/** @param {string} role */
export const can = (role) => ROLES.indexOf(cluster.session.role) >= ROLES.indexOf(role);

/** @param {string} user @param {string} password */
export const basic = (user, password) => ({ Authorization: `Basic ${btoa(String.fromCodePoint(...new TextEncoder().encode(`${user}:${password}`)))}` });
export const login = () => JSON.parse(sessionStorage.getItem("login") ?? "null");
export const authHeaders = () => ({ "X-Login-Form": "1", ...(login() && { Authorization: `Bearer ${login().token}` }) });

/** @param {string} path @param {Query} query */
export function url(path, query = {}) {
  const pairs = Object.entries(query).filter(([, value]) => value != null && value !== "").map(([key, value]) => [key, `${value}`]);
  return pairs.length ? `${path}?${new URLSearchParams(pairs)}` : path;
}

/** @param {string} method @param {string} path @param {Call} call */
export async function request(method, path, { query, headers, ...options } = {}) {
  const response = await fetch(url(path, query), { method, headers: { ...authHeaders(), ...headers }, ...options });
  const warning = method === "GET" ? undefined : /^299 - "(members that lack[^"]*)"/.exec(response.headers.get("Warning") ?? "")?.[1];
  if (warning) await (cluster.warningRead = inform("Not all members have this change", h("p", `Warning: ${warning}.`)));
  if (response.ok) return response;
  if (response.status === 401 && cluster.session.role && !headers?.Authorization) emit("logout");
  const body = await response.json().catch(() => ({ message: `The server answered with status ${response.status}.` }));
  throw Object.assign(new Error(reworded(body.message)), { status: response.status });
}

/**
 * Replaces an error text that the API keeps for scripts, and that does not help a person.
 * @param {string} message
 */
export function reworded(message) {
  if (!message?.includes("not enough peers to allocate")) return message;
  const cause = cluster.health ? `The cluster has only ${count(cluster.health.peers.length, "peer")}, and too few` : "Too few peers";
  return `${cause} can take a copy. Choose fewer copies, or have peers or space added.`;
}

/** @param {string} cid @param {string} [owner] @returns {Promise<Pin | undefined>} */
export const pinOf = (cid, owner) => get(`allocations/${encodeURIComponent(cid)}`, { query: { owner } }).catch((error) => (error.status === 404 ? undefined : Promise.reject(error)));

/** @param {string} path @param {Call} [options] */
export const get = async (path, options) => (await request("GET", path, options)).json();

/**
 * The JSON lines of a response, in groups as they arrive.
 * @param {Response} response
 */
export async function* groups(response) {
  const reader = response.body?.pipeThrough(new TextDecoderStream()).getReader();
  try {
    for (let rest = "", chunk; reader && !(chunk = await reader.read()).done; ) {
      const texts = (rest + chunk.value).split("\n");
      rest = texts.pop() ?? "";
      if (texts.length) yield texts.map((text) => JSON.parse(text));
    }
  } finally {
    await reader?.cancel();
  }
}

/** @param {Response} response */
export async function lines(response) {
  const rows = [];
  for await (const group of groups(response)) rows.push(...group);
  return rows;
}

/** @param {string} path @param {Call} [options] */
export async function list(path, options) {
  const response = await request("GET", path, options);
  return { rows: await lines(response), next: response.headers.get("X-Next-Cursor") };
}

/**
 * Exchanges the password for a token, which this tab keeps. Without a user, `secret` is a token already.
 * @param {string} user @param {string} secret
 */
export async function logIn(user, secret) {
  const options = { query: { name: "dashboard", lifetime: "12h" }, headers: basic(user, secret) };
  const created = user ? await (await request("POST", "tokens", options)).json() : { token: encodeURI(secret.trim()) };
  sessionStorage.setItem("login", JSON.stringify(created));
}

export async function logOut() {
  if (login()?.id) await request("DELETE", `tokens/${login().id}`);
  emit("logout");
}

/**
 * The URL of another port of the peer, with this page's host instead of "all interfaces".
 * @param {string} address
 */
export const reachable = (address) => address.replace(/\/\/(0\.0\.0\.0|\[::\])/, `//${location.hostname}`);
/** @param {string} address */
const isLoopback = (address) => /^\w+:\/\/(127\.[\d.]+|localhost|\[::1\])([:/]|$)/.test(address);
/** @param {string} address */
export const isReachable = (address) => !isLoopback(address) || isLoopback(location.href);
/** @param {string} cid */
export const gatewayLink = (cid) => isReachable(cluster.session.gateway_url) && `${reachable(cluster.session.gateway_url)}/ipfs/${cid}`;

/**
 * Follows the feed, from `last` events ago. Hidden tabs disconnect, because a browser opens only six connections to a server.
 * @param {number} last @param {AbortSignal | null} until @param {(events: Change[], isFirst: boolean) => void} receive
 */
export async function follow(last, until, receive) {
  for (let cursor = ""; !until?.aborted; await sleep(1000)) {
    if (document.hidden) continue;
    const connection = new AbortController(), { signal } = connection, cut = () => connection.abort();
    let silence = setTimeout(cut, SILENCE_MAX);
    document.addEventListener("visibilitychange", cut, { signal });
    until?.addEventListener("abort", cut, { signal });
    try {
      const response = await request("GET", "changes", { query: { cursor, last }, signal });
      emit("connection", null);
      for await (const group of groups(response)) {
        clearTimeout(silence);
        silence = setTimeout(cut, SILENCE_MAX);
        receive(group.filter((event) => event.type !== "heartbeat"), !cursor);
        cursor = group.at(-1).cursor;
      }
    } catch (error) {
      if (/** @type {Failure} */ (error).status === 410 || document.hidden) cursor = "";
      else if (!until?.aborted) emit("connection", error);
    }
    clearTimeout(silence);
    cut();
  }
}
