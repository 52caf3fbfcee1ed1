// Starts the dashboard: login, navigation, and the state of the cluster. A page is a function that returns its elements.
import { account } from "./account.js";
import { activity } from "./activity.js";
import { acceptDrops, add } from "./add.js";
import { can, cluster, emit, follow, get, logIn, logOut } from "./api.js";
import { browse } from "./browse.js";
import { badge, button, failure, field, h, part, show, throttled } from "./dom.js";
import { jobs } from "./jobs.js";
import { overview } from "./overview.js";
import { peers } from "./peers.js";
import { pins } from "./pins.js";
import { routes } from "./routes.js";
import { settings } from "./settings.js";
import { trash } from "./trash.js";
import { users } from "./users.js";

const [main, nav, condition, visitor, offline, about] = ["main", "nav", "#condition", "#account", "#offline", "#about"].map(part);
/** @type {AbortController | undefined} */
let page;
let progressTimer = 0;

/** The pages that the visitor can use. Any other address shows the first. */
function menu() {
  const { tenant, user } = cluster.session;
  return { ...(tenant ? { files: pins } : { overview, pins, peers, jobs }), ...(can("pin") && { add }), trash, activity, ...(can("admin") && { users, settings }), ...(user && { account }) };
}

function navigate() {
  /** @type {Record<string, ((page: Page) => unknown) | undefined>} */
  const pages = { ...menu(), browse, routes };
  const [wanted, query] = location.hash.slice(1).split("?");
  const current = Object.hasOwn(pages, wanted) ? wanted : Object.keys(pages)[0];
  const title = (/** @type {string} */ name) => name[0].toUpperCase() + name.slice(1);
  show(nav, Object.keys(menu()).map((name) => h("a", { href: `#${name}`, "aria-current": name === current && "page" }, title(name))));
  document.title = `${title(current)} · IPFS Cluster`;
  document.querySelectorAll("dialog").forEach((dialog) => dialog.close());
  if (page) main.focus({ preventScroll: true });
  scrollTo(0, 0);
  page?.abort();
  const { signal } = (page = new AbortController());
  /** @type {Page["on"]} */
  const on = (type, listener) => cluster.addEventListener(type, (event) => listener(/** @type {CustomEvent} */ (event).detail), { signal });
  main.replaceChildren(h("div", pages[current]?.({ on, signal, query: new URLSearchParams(query) })));
}

const refreshHealth = throttled(async () => {
  /** @type {Health} */
  const health = (cluster.health = await get("health/cluster"));
  show(condition, badge(health.status));
  emit("health");
  // Progress has no events.
  clearTimeout(progressTimer);
  const isBusy = health.copying.copies > 0 || health.drains.some((drain) => drain.state === "draining");
  if (isBusy && !document.hidden) progressTimer = setTimeout(refreshHealth, 2000);
});

const refreshUsage = throttled(async () => {
  [cluster.usage] = await get("usage");
  emit("health");
});

/** @param {Event} event */
function showConnection(event) {
  const error = /** @type {CustomEvent<Failure | null>} */ (event).detail;
  offline.hidden = !error;
  if (!error) return;
  offline.textContent = `${error.status ? error.message : "The peer does not answer"}. This page may be outdated. Reconnecting…`;
  if (cluster.health) show(condition, badge("unknown"));
}

async function start() {
  const { user, role, tenant } = (cluster.session = await get("session")), refresh = tenant ? refreshUsage : refreshHealth;
  show(visitor, user && [h("span.muted", `${user} (${role}) `), button("Log out", logOut, "link")]);
  cluster.addEventListener("events", refresh);
  cluster.addEventListener("connection", showConnection);
  addEventListener("hashchange", navigate);
  if (can("pin")) acceptDrops();
  navigate();
  refresh();
  follow(0, null, (events) => emit("events", events));
  show(about, h("a", { href: user ? "#routes" : "api" }, "REST API"), ` · release ${(await get("version")).release}`);
}

function askForLogin() {
  const user = h("input", { autocomplete: "username", autocapitalize: "none" }), problem = h("div");
  const secret = h("input", { type: "password", autocomplete: "current-password", required: true });
  const refuse = (/** @type {Failure} */ error) => show(problem, failure(error.status === 401 ? new Error("Wrong user, password or token.") : error));
  const onsubmit = (/** @type {Event} */ event) => {
    event.preventDefault();
    logIn(user.value.trim(), secret.value).then(start).catch(refuse);
  };
  const hint = h("small", "To use a token, enter it as the password, without a user.");
  show(main, h("form.card.login", { onsubmit }, h("h1", "Log in"), field("User", user), field("Password", secret), hint, problem, h("button.primary", "Log in")));
  user.focus();
}

cluster.addEventListener("logout", async () => {
  await cluster.warningRead;
  history.replaceState(null, "", "#");
  sessionStorage.removeItem("login");
  location.reload();
}, { once: true });
start().catch((error) => (error.status === 401 ? askForLogin() : show(main, failure(error))));
