// The users of the cluster, with their quotas.
import { cluster, emit, get, request, url } from "./api.js";
import { ask, inform } from "./dialogs.js";
import { badge, button, bytes, card, copyable, field, gauge, h, newPassword, pager, select, show, table, throttled } from "./dom.js";

const PAGE_SIZE = 50;
const ROLES = { read: "read: list and download", pin: "pin: also add and remove pins", admin: "admin: also manage peers and users" };
const UNITS = { 1e6: "MB", 1e9: "GB", 1e12: "TB" };

/** @param {Page} page */
export function users({ on, signal }) {
  if (!cluster.session.user) return [h("h1", "Users"), invitation()];
  const root = h("div", h("p.muted", "Loading…")), search = h("input", { type: "search", oninput: () => render([]) });
  let all = /** @type {User[]} */ ([]), usage = /** @type {Usage[]} */ ([]), cursors = /** @type {string[]} */ ([]);
  const render = (next = cursors) => {
    cursors = next;
    const found = all.filter(({ name }) => name.toLowerCase().includes(search.value.trim().toLowerCase()) && name >= (cursors.at(-1) ?? ""));
    const rows = found.slice(0, PAGE_SIZE).map((user) => cells(user, usage.find((used) => used.user === user.name)));
    show(root, rows.length > 0 ? table(["User", "Role", "Storage", "Pins", ""], rows) : h("p", "No users found."), pager(cursors, found[PAGE_SIZE]?.name, render));
  };
  const refresh = throttled(async () => {
    [all, usage] = await Promise.all([get("users", { signal }), get("usage", { signal })]);
    render();
  });
  on("events", refresh);
  refresh();
  return [
    h("div.title", h("h1", "Users"), button("Add user", add, "primary")),
    card(null, h("div.row", field("Search", search)), root, h("small", "These users can log in at every peer. Those in service.json are not listed.")),
  ];
}

function invitation() {
  const text = "Everybody who can reach it can change and remove everything. After you add an admin, the APIs of all peers need a login, also for scripts.";
  return card("This API needs no login", h("p", text), h("div.row", button("Add the first admin", addFirst, "primary")));
}

/** @param {User} user @param {Usage} [used] */
function cells(user, used) {
  const { name, tenant } = user;
  return [
    tenant ? h("a.text", { href: url("#pins", { owner: name }) }, name) : h("span.text", name),
    [badge(user.role), tenant && badge("tenant")],
    tenant && gauge("Storage", used?.bytes ?? 0, user.quota_bytes, bytes),
    tenant && gauge("Pins", used?.pins ?? 0, user.quota_pins),
    h("div.row.end", button("Edit", () => change(user)), name !== cluster.session.user && [button("Reset password", () => reset(name)), button("Remove", () => remove(name), "bad")]),
  ];
}

/** @param {string} method @param {string} name @param {object} [fields] */
async function send(method, name, fields) {
  const response = await request(method, `users/${encodeURIComponent(name.trim())}`, { body: JSON.stringify(fields) });
  emit("events", []);
  return fields && response.json();
}

const nameInput = () => h("input", { required: true, autocomplete: "off", autocapitalize: "none" });

/** The password is not generated, because the login form replaces this page at once. */
async function addFirst() {
  const name = nameInput(), password = newPassword("Password");
  const action = async () => send("POST", name.value, { role: "admin", password: password.read() });
  if (await ask("Add the first admin", [field("Name", name), password.view], "Add", action)) emit("logout");
}

async function add() {
  const name = nameInput(), password = h("input", { type: "password", autocomplete: "new-password", placeholder: "empty: generate one" });
  const { view, read } = rights({ role: "pin", tenant: true, quota_bytes: null, quota_pins: null });
  const action = () => send("POST", name.value, { ...read(), password: password.value });
  showPassword(await ask("Add a user", [h("div.row", field("Name", name), field("Password", password)), view], "Add", action));
}

/** @param {User} user */
async function change(user) {
  const { view, read } = rights(user), changed = await ask(`Edit ${user.name}`, view, "Save", () => send("PATCH", user.name, read()));
  if (changed && user.name === cluster.session.user) location.reload();
}

/** @param {string} name */
async function reset(name) {
  const text = h("p", "A new password is generated, and all tokens of the user are revoked.");
  showPassword(await ask(`Reset the password of ${name}?`, text, "Reset", () => send("PATCH", name, { password: "" })));
}

/** @param {string} name */
const remove = (name) => ask(`Remove ${name}?`, h("p", "The user's password and tokens stop working. Their pins stay."), "Remove", () => send("DELETE", name));

/** @param {User & { password?: string }} [user] */
function showPassword(user) {
  if (user?.password) inform(`Password of ${user.name}`, h("p", "It is shown only now. The user can change it under Account."), copyable(user.password, "Password"));
}

/**
 * The controls for role and quotas, and a function that reads them.
 * @param {Omit<User, "name">} user
 */
function rights(user) {
  const role = select(ROLES, user.role), tenant = h("input", { type: "checkbox", checked: user.tenant }), quota = user.quota_bytes;
  const unit = select(UNITS, Object.keys(UNITS).findLast((size) => Number(size) <= (quota ?? 1e9)));
  const size = h("input", { type: "number", min: 1e-6, step: "any", placeholder: "no limit", value: quota && quota / Number(unit.value) });
  const pins = h("input", { type: "number", min: 1, placeholder: "no limit", value: user.quota_pins });
  const limited = h("label.check", tenant, "Tenant: sees and changes only their own pins");
  const quotas = h("div.row", field("Storage quota", size), field("Unit", unit), field("Pin quota", pins));
  const onchange = () => {
    limited.hidden = role.value === "admin";
    quotas.hidden = size.disabled = pins.disabled = limited.hidden || !tenant.checked;
  };
  onchange();
  const limits = () => ({ quota_bytes: Math.round(Number(size.value) * Number(unit.value)), quota_pins: Number(pins.value) });
  return {
    view: h("div.stack", { onchange }, field("Role", role), limited, quotas),
    read: () => ({ role: role.value, tenant: !quotas.hidden, ...(!quotas.hidden && limits()) }),
  };
}
