// The visitor's tokens and password. The dashboard's own token can neither create tokens nor, except for an admin, see others.
// So this page asks for the password, and forgets it when another page is shown.
import { basic, can, cluster, emit, get, isReachable, login, reachable, request, ROLES } from "./api.js";
import { ask, inform } from "./dialogs.js";
import { badge, button, card, copyable, field, h, newPassword, select, show, table, throttled, time } from "./dom.js";

const LIFETIMES = { "720h": "in 30 days", "24h": "in a day", "8760h": "in a year", "0s": "never" };
const ROWS_MAX = 100;

/** @typedef {Record<string, string>} Proof The header with the password. */
/** @typedef {{ proof?: Proof }} Visit */

/** @param {Page} page */
export function account({ on, signal }) {
  const { user, role, tenant, cluster_user: hasPassword } = cluster.session, visit = /** @type {Visit} */ ({});
  const unlock = () => withPassword(visit, "Show tokens", [], "Show", (headers) => get("session", { headers }));
  const root = h("div"), search = h("input", { type: "search", oninput: () => refresh() });
  const refresh = throttled(async () => {
    if (!can("admin") && !visit.proof) return show(root, h("div.row", button("Show tokens", unlock)));
    const all = /** @type {Token[]} */ (await get("tokens", { headers: visit.proof, signal }));
    const found = all.filter((token) => `${token.name} ${token.user} ${token.id}`.toLowerCase().includes(search.value.trim().toLowerCase()));
    show(root, table(["Token", "User", "Created", "Expires", ""], found.slice(-ROWS_MAX).reverse().map((token) => cells(token, visit))),
      found.length > ROWS_MAX && h("small", `These are the newest ${ROWS_MAX} of ${found.length}.`));
  });
  on("tokens", refresh);
  refresh();
  return [
    h("h1", "Account"),
    card(null, h("div.title", h("div", h("strong", user), " ", badge(role), tenant && badge("tenant")),
      hasPassword ? button("Change password", changePassword) : h("small", "Your password is set in service.json."))),
    remotePinning(visit),
    card(null, h("div.title", h("h2", can("admin") ? "All tokens" : "Tokens"), button("Create token", () => create(visit), "primary")),
      h("small", "Scripts and other programs log in with a token instead of your password."), can("admin") && h("div.row", field("Search", search)), root),
  ];
}

/**
 * The card for connecting Kubo. The tokens of a user in service.json work only at the API that created them.
 * @param {Visit} visit
 */
export function remotePinning(visit = {}) {
  const { pinning_url: address, cluster_user: worksEverywhere } = cluster.session;
  if (!address || !worksEverywhere || !can("pin")) return null;
  const connect = async () => {
    const query = { name: "ipfs pin remote", role: "pin", lifetime: "0s" }, text = h("p", "This creates a token that does not expire. You can revoke it under Account.");
    const token = await withPassword(visit, "Connect your IPFS node", text, "Create", (headers) => newToken(query, headers));
    if (!token) return;
    const endpoint = reachable(address), word = /^[\w:/.-]+$/.test(endpoint) ? endpoint : `'${endpoint.replaceAll("'", "%27")}'`;
    inform("Run this command", h("p", "It contains your token, and is shown only now."), copyable(`ipfs pin remote service add cluster ${word} ${token}`, "Command"),
      !isReachable(address) && h("p.warn", "This address works only on the peer's machine. Ask your admin for one that you can reach."),
      h("p", "Then pin with ", h("code", "ipfs pin remote add --service=cluster CID"), "."));
  };
  return card("Pin from your own IPFS node", h("p", "Kubo and IPFS Desktop can use this cluster as their remote pinning service."), h("div.row", button("Get the command", connect)));
}

/**
 * A form that also asks for the password, unless this visit knows it.
 * @template T
 * @param {Visit} visit @param {string} title @param {unknown} fields @param {string} verb @param {(proof: Proof) => Promise<T>} action
 */
function withPassword(visit, title, fields, verb, action) {
  const password = h("input", { type: "password", autocomplete: "current-password", required: true });
  return ask(title, [!visit.proof && field("Your password", password), fields], verb, async () => {
    const proof = visit.proof ?? basic(cluster.session.user ?? "", password.value);
    const result = await action(proof).catch((error) => Promise.reject(error.status === 401 ? new Error("Wrong password.") : error));
    visit.proof = proof;
    emit("tokens");
    return result;
  });
}

/** @param {Query} query @param {Proof} headers @returns {Promise<string>} */
const newToken = async (query, headers) => (await (await request("POST", "tokens", { query, headers })).json()).token;

/** @param {Visit} visit */
async function create(visit) {
  const name = h("input", { required: true, placeholder: "what it is for" }), user = h("input", { placeholder: cluster.session.user, autocapitalize: "none" });
  const role = select({ "": "that of the user", ...Object.fromEntries(ROLES.filter(can).map((role) => [role, role])) }), lifetime = select(LIFETIMES);
  const fields = [field("Name", name), h("div.row", can("admin") && field("For the user", user), field("Role", role), field("Expires", lifetime))];
  const query = () => ({ name: name.value, user: user.value.trim(), role: role.value, lifetime: lifetime.value });
  const token = await withPassword(visit, "Create a token", fields, "Create", (headers) => newToken(query(), headers));
  if (token) inform("New token", h("p", "It is shown only now. Send it as ", h("code", "Authorization: Bearer TOKEN"), "."), copyable(token, "Token"));
}

/** @param {Token} token @param {Visit} visit */
function cells(token, visit) {
  const action = () => request("DELETE", `tokens/${token.id}`, { headers: visit.proof }).then(() => emit("tokens"));
  const revoke = () => ask(`Revoke ${token.name || token.id}?`, h("p", "Programs that use this token can no longer log in."), "Revoke", action);
  return [
    [h("span.text", token.name), h("small", h("code", token.id))], [token.user, " ", badge(token.role)], time(token.created_at), time(token.expires_at, "never"),
    token.id === login()?.id ? h("small", "this login") : button("Revoke", revoke, "bad"),
  ];
}

async function changePassword() {
  const password = newPassword("New password"), text = h("p", "All your tokens are revoked, also those of your IPFS nodes, and you must log in again.");
  const action = async (/** @type {Proof} */ headers) => request("POST", "password", { headers, body: JSON.stringify({ password: password.read() }) });
  if (await withPassword({}, "Change your password", [password.view, text], "Change", action)) emit("logout");
}
