// Builds elements and formats values. Strings only ever become text nodes and attribute values.

/**
 * Replaces control characters. Those of the text direction could show `fdp.exe` as `exe.pdf`.
 * @param {string} text
 */
export const plain = (text) => text.replace(/(?![\t\n])[\p{Cc}\p{Bidi_Control}\u2028\u2029]/gu, "\ufffd");

/**
 * An element. `tag` can have classes (`p.muted`).
 * @template {string} Tag
 * @param {Tag} tag @param {...unknown} children
 */
export function h(tag, ...children) {
  const [name, ...classes] = tag.split(".");
  const element = document.createElement(name);
  element.classList.add(...classes.filter(Boolean));
  return /** @type {ElementOf<Tag>} */ (fill(element, children));
}

/**
 * Appends children. The first can be an object of attributes, of which those that begin with `on` are listeners.
 * @param {Element} element @param {any[]} children
 */
export function fill(element, children) {
  const attributes = children[0]?.constructor === Object ? children.shift() : {};
  for (const [key, value] of Object.entries(attributes)) {
    if (key.startsWith("on")) element.addEventListener(key.slice(2), value);
    else if (value != null && value !== false) element.setAttribute(key, value);
  }
  for (const child of children.flat(Infinity)) {
    if (child != null && child !== false && child !== "") element.append(typeof child === "string" ? plain(child) : child);
  }
  return element;
}

/**
 * An element of index.html.
 * @param {string} selector
 */
export const part = (selector) => /** @type {HTMLElement} */ (document.querySelector(selector));

/**
 * Replaces the content of an element if it differs. The focus stays on the same control.
 * @param {Element} parent @param {...unknown} children
 */
export function show(parent, ...children) {
  const next = [...h("div", children).childNodes];
  if (next.length === parent.childNodes.length && next.every((node, i) => node.isEqualNode(parent.childNodes[i]))) return;
  const controls = () => /** @type {HTMLElement[]} */ ([...parent.querySelectorAll("a, button, input")]);
  const key = (/** @type {Element} */ control) => `${control.closest("tr")?.firstChild?.textContent} ${control.textContent}`;
  const focused = controls().find((control) => control === document.activeElement);
  parent.replaceChildren(...next);
  if (focused) controls().find((control) => key(control) === key(focused))?.focus({ preventScroll: true });
}

/** @param {string | null} title @param {...unknown} children */
export const card = (title, ...children) => h("section.card", title && h("h2", title), children);
/** @param {string} label @param {Element} control */
export const field = (label, control) => h("label", label, control);
/** @param {Error} error */
export const failure = (error) => h("p.bad", { role: "alert" }, sentence(error.message));

/**
 * A sentence of the API, in which commands are between backticks.
 * @param {string} text
 */
export const sentence = (text) => text.split("`").map((part, i) => (i % 2 ? h("code", part) : part));

/** @param {string[]} headers @param {unknown[][]} rows */
export function table(headers, rows) {
  const row = (/** @type {unknown[]} */ cells) => h("tr", cells.map((cell, i) => h("td", { "data-label": headers[i] }, cell)));
  return h("table", h("thead", h("tr", headers.map((header) => h("th", header)))), h("tbody", rows.map(row)));
}

/**
 * A button. If its action fails, the error is shown.
 * @param {string} label @param {() => unknown} action
 */
export function button(label, action, style = "") {
  const onclick = () => Promise.resolve().then(action).catch((error) => notify(error.message));
  return h(`button.${style}`, { type: "button", onclick }, label);
}

/**
 * A list of values with their labels.
 * @param {Record<string, string>} choices @param {string} [chosen]
 */
export function select(choices, chosen) {
  return h("select", Object.entries(choices).map(([value, label]) => h("option", { value, selected: value === chosen }, label)));
}

/**
 * Two fields for a new password, and a function that returns it if they agree.
 * @param {string} label
 */
export function newPassword(label) {
  const [first, second] = [1, 2].map(() => h("input", { type: "password", autocomplete: "new-password", required: true }));
  const read = () => {
    if (first.value !== second.value) throw new Error("The two passwords differ.");
    return first.value;
  };
  return { view: h("div.row", field(label, first), field("Repeat it", second)), read };
}

/**
 * Buttons for other pages of a list. `cursors` are those that led to this page.
 * @param {string[]} cursors @param {string | null} next @param {(cursors: string[]) => void} turn
 */
export function pager(cursors, next, turn) {
  return h("div.row", cursors.length > 0 && button("Previous", () => turn(cursors.slice(0, -1))), next && button("Next", () => turn([...cursors, next])));
}

/**
 * An amount, with a bar if it has a limit.
 * @param {string} label @param {number} value @param {number | null | undefined} max
 */
export function gauge(label, value, max, format = (/** @type {number} */ number) => number.toLocaleString()) {
  const bar = max ? h(`progress.${value >= max ? "bad" : value >= 0.9 * max ? "warn" : ""}`, { "aria-label": label, value, max }) : null;
  return h("div.gauge", h("b", format(value)), max ? h("span.muted", ` of ${format(max)}`) : null, bar);
}

/**
 * Names the tenants among the owners.
 * @param {{ owner?: string }[]} items
 */
export function ownerNote(items) {
  const names = [...new Set(items.flatMap(({ owner }) => owner?.match(/^user:(.+)/)?.[1] ?? []))];
  const others = items.some(({ owner }) => !owner?.startsWith("user:")) ? " and others" : "";
  return names.length > 0 && h("small", `of ${names.length > 3 ? count(names.length, "tenant") : names.join(", ")}${others}`);
}

/** @type {Record<string, RegExp>} */
const TONES = {
  good: /^(ok|done|present|pinned|replicated|recovered|returned|joined|stored)$/,
  bad: /critical|missing|error|unexpectedly|failed|lost|gone/,
  warn: /degraded|drain/,
  busy: /pinning|queued|added|changed/,
};
/** @param {string} word */
export const tone = (word) => Object.keys(TONES).find((name) => TONES[name].test(word)) ?? "muted";
/** @param {string} word */
export const badge = (word, label = word) => h(`span.badge.${tone(word)}`, label);

let noticeTimer = 0;

/** @param {string} text */
export function notify(text) {
  const notice = part("#notice");
  show(notice, sentence(text));
  notice.togglePopover(false); // Opening it again puts it above dialogs.
  notice.togglePopover(true);
  clearTimeout(noticeTimer);
  noticeTimer = setTimeout(() => notice.togglePopover(false), 2500 + 60 * text.length);
}

/** @param {string} text @param {string} noun */
export async function copy(text, noun) {
  // Browsers offer the clipboard only with HTTPS, and on this machine.
  if (!navigator.clipboard) return prompt(`${noun} to copy:`, text);
  await navigator.clipboard.writeText(text);
  notify(`${noun} copied.`);
}

/** @param {string} text @param {string} noun */
export const copyable = (text, noun) => h("div.copyable", h("pre", text), button("Copy", () => copy(text, noun), "primary"));

/**
 * Wraps a refresh, so that it runs once at a time and rests in between: the longer it took, the longer.
 * @param {() => Promise<unknown>} refresh
 */
export function throttled(refresh) {
  let isRunning = false, isWanted = false;
  return async () => {
    isWanted = true;
    if (isRunning) return;
    for (isRunning = true; isWanted; ) {
      isWanted = false;
      const begun = performance.now();
      await refresh().catch((error) => error.name === "AbortError" || notify(error.message));
      await sleep(Math.min(30_000, Math.max(500, 2 * (performance.now() - begun))));
    }
    isRunning = false;
  };
}

/** @param {number} milliseconds */
export const sleep = (milliseconds) => new Promise((resolve) => setTimeout(resolve, milliseconds));
/** @param {number} number @param {string} one */
export const count = (number, one, many = `${one}s`) => `${number.toLocaleString()} ${number === 1 ? one : many}`;
/** @param {string} id */
export const short = (id) => `${id.slice(0, 8)}…${id.slice(-6)}`;
/** @param {Named} pin */
export const pinName = (pin) => pin.name || short(pin.cid);
/** @param {Peer} peer */
export const peerName = (peer) => peer.peername || short(peer.peer);
/** @param {Peer} a @param {Peer} b */
export const byName = (a, b) => peerName(a).localeCompare(peerName(b), undefined, { numeric: true });
/** @param {string | null} text */
export const time = (text, absent = "–") => (!text || text.startsWith("0001") ? absent : new Date(text).toLocaleString());

/** @param {number} [number] */
export function bytes(number) {
  if (number == null) return "–";
  const power = Math.min(6, Math.floor(Math.log10(number || 1) / 3));
  return `${Number((number / 1000 ** power).toPrecision(3))} ${["B", "kB", "MB", "GB", "TB", "PB", "EB"][power]}`;
}

/** @param {number} [seconds] */
export function timeLeft(seconds) {
  if (seconds == null) return "time left not known yet";
  const [unit, size] = Object.entries({ day: 86400, hour: 3600, minute: 60 }).find(([, size]) => seconds >= 2 * size) ?? ["second", 1];
  return `about ${count(Math.round(seconds / size), unit)} left`;
}
