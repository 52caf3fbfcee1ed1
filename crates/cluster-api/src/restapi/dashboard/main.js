// Starts the dashboard: login, navigation, and the state of the cluster. A page is a function that returns its elements.
import { activity } from "./activity.js";
import { acceptDrops, add } from "./add.js";
import { can, cluster, emit, follow, get, logIn, logOut } from "./api.js";
import { badge, button, failure, field, h, show, throttled } from "./dom.js";
import { overview } from "./overview.js";
import { peers } from "./peers.js";
import { pins } from "./pins.js";

const [main, nav, condition, account, offline, about] =
  ["main", "nav", "#condition", "#account", "#offline", "#about"].map((name) => document.querySelector(name));
let page, progressTimer;

function navigate() {
  const pages = { overview, pins, peers, ...(can("pin") && { add }), activity };
  const [wanted, query] = location.hash.slice(1).split("?");
  const current = Object.hasOwn(pages, wanted) ? wanted : "overview";
  const title = (name) => name[0].toUpperCase() + name.slice(1);
  show(nav, Object.keys(pages).map((name) => h("a", { href: `#${name}`, "aria-current": name === current && "page" }, title(name))));
  document.title = `${title(current)} · IPFS Cluster`;
  document.querySelectorAll("dialog").forEach((dialog) => dialog.close());
  if (page) main.focus({ preventScroll: true });
  page?.abort();
  const { signal } = (page = new AbortController());
  const on = (type, listener) => cluster.addEventListener(type, (event) => listener(event.detail), { signal });
  main.replaceChildren(h("div", pages[current]({ on, signal, query: new URLSearchParams(query) })));
}

const refreshHealth = throttled(async () => {
  const health = (cluster.health = await get("health/cluster"));
  show(condition, badge(health.status));
  emit("health");
  // Progress has no events.
  clearTimeout(progressTimer);
  const isBusy = health.copying.copies > 0 || health.drains.some((drain) => drain.state === "draining");
  if (isBusy && !document.hidden) progressTimer = setTimeout(refreshHealth, 2000);
});

function showConnection({ detail: error }) {
  offline.hidden = !error;
  if (!error) return;
  offline.textContent = `${error.status ? error.message : "The peer does not answer"}. This page may be outdated. Reconnecting…`;
  show(condition, badge("unknown"));
}

async function start() {
  const { user, role } = (cluster.session = await get("session"));
  show(account, user && [h("span.muted", `${user} (${role}) `), button("Log out", logOut, "link")]);
  cluster.addEventListener("events", refreshHealth);
  cluster.addEventListener("connection", showConnection);
  addEventListener("hashchange", navigate);
  if (can("pin")) acceptDrops();
  navigate();
  refreshHealth();
  follow();
  about.textContent = `· release ${(await get("version")).release}`;
}

function askForLogin() {
  const user = h("input", { autocomplete: "username", autocapitalize: "none" }), problem = h("div");
  const secret = h("input", { type: "password", autocomplete: "current-password", required: true });
  const refuse = (error) => show(problem, failure(error.status === 401 ? new Error("Wrong user, password or token.") : error));
  const onsubmit = (event) => {
    event.preventDefault();
    logIn(user.value.trim(), secret.value).then(start).catch(refuse);
  };
  const hint = h("small", "To use a token, enter it as the password, without a user.");
  show(main, h("form.card.login", { onsubmit }, h("h1", "Log in"), field("User", user), field("Password", secret), hint, problem, h("button.primary", "Log in")));
  user.focus();
}

cluster.addEventListener("logout", () => {
  sessionStorage.removeItem("login");
  location.reload();
});
start().catch((error) => (error.status === 401 ? askForLogin() : show(main, failure(error))));
