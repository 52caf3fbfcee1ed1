// Builds elements and formats values. Strings only ever become text nodes and attribute values.

/** An element. `tag` can have classes (`p.muted`); attributes that begin with `on` are listeners. */
export function h(tag, ...children) {
  const [name, ...classes] = tag.split(".");
  const element = document.createElement(name);
  element.classList.add(...classes.filter(Boolean));
  const attributes = children[0]?.constructor === Object ? children.shift() : {};
  for (const [key, value] of Object.entries(attributes)) {
    if (key.startsWith("on")) element.addEventListener(key.slice(2), value);
    else if (value != null && value !== false) element.setAttribute(key, value);
  }
  element.append(...children.flat(Infinity).filter((child) => child != null && child !== false && child !== ""));
  return element;
}

/** Replaces the content of an element if it differs. The focus stays on the same control. */
export function show(parent, ...children) {
  const next = [...h("div", children).childNodes];
  if (next.length === parent.childNodes.length && next.every((node, i) => node.isEqualNode(parent.childNodes[i]))) return;
  const key = (control) => `${control.closest("tr")?.firstChild.textContent} ${control.textContent}`;
  const focused = parent.contains(document.activeElement) && key(document.activeElement);
  parent.replaceChildren(...next);
  if (focused) [...parent.querySelectorAll("a, button")].find((control) => key(control) === focused)?.focus();
}

export const card = (title, ...children) => h("section.card", title && h("h2", title), children);
export const field = (label, control) => h("label", label, control);
export const failure = (error) => h("p.bad", { role: "alert" }, error.message);

/** A sentence of the API, in which commands are between backticks. */
export const sentence = (text) => text.split("`").map((part, i) => (i % 2 ? h("code", part) : part));

export function table(headers, rows) {
  const row = (cells) => h("tr", cells.map((cell, i) => h("td", { "data-label": headers[i] }, cell)));
  return h("table", h("thead", h("tr", headers.map((header) => h("th", header)))), h("tbody", rows.map(row)));
}

/** A button. If its action fails, the error is shown. */
export function button(label, action, style = "") {
  const onclick = () => Promise.resolve().then(action).catch((error) => notify(error.message));
  return h(`button.${style}`, { type: "button", onclick }, label);
}

const TONES = {
  good: /^(ok|present|pinned|replicated|recovered|returned|joined)$/,
  bad: /critical|missing|error|unexpectedly|failed|lost/,
  warn: /degraded|drain/,
  busy: /pinning|queued|added|changed/,
};
export const tone = (word) => Object.keys(TONES).find((name) => TONES[name].test(word)) ?? "muted";
export const badge = (word, label = word) => h(`span.badge.${tone(word)}`, label);

let noticeTimer;
export function notify(text) {
  const notice = document.querySelector("#notice");
  notice.textContent = text;
  notice.togglePopover(false); // Opening it again puts it above dialogs.
  notice.togglePopover(true);
  clearTimeout(noticeTimer);
  noticeTimer = setTimeout(() => notice.togglePopover(false), 2500 + 60 * text.length);
}

export function dialog(label, ...children) {
  const element = h("dialog", { "aria-label": label, onclose: () => element.remove() }, children);
  document.body.append(element);
  element.showModal();
  return element;
}

/** Asks before an action that cannot be undone. */
export function confirmed(title, text, verb) {
  return new Promise((resolve) => {
    const buttons = h("div.row", button("Cancel", () => asked.close()), button(verb, () => asked.close("yes"), "primary"));
    const asked = dialog(title, h("h2", title), h("p", text), buttons);
    asked.addEventListener("close", () => resolve(asked.returnValue === "yes"));
  });
}

export async function copy(text) {
  // Browsers offer the clipboard only with HTTPS, and on this machine.
  if (!navigator.clipboard) return prompt("Copy this link:", text);
  await navigator.clipboard.writeText(text);
  notify("Link copied.");
}

/** Wraps a refresh, so that it runs once at a time and rests in between: the longer it took, the longer. */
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

export const sleep = (milliseconds) => new Promise((resolve) => setTimeout(resolve, milliseconds));
export const count = (number, one, many = `${one}s`) => `${number.toLocaleString()} ${number === 1 ? one : many}`;
export const short = (id) => `${id.slice(0, 8)}…${id.slice(-6)}`;
export const peerName = (peer) => peer.peername || short(peer.peer);
export const byName = (a, b) => peerName(a).localeCompare(peerName(b), undefined, { numeric: true });
export const time = (text) => (text.startsWith("0001") ? "–" : new Date(text).toLocaleString());

export function bytes(number) {
  if (number == null) return "–";
  const power = Math.min(6, Math.floor(Math.log10(number || 1) / 3));
  return `${Number((number / 1000 ** power).toPrecision(3))} ${["B", "kB", "MB", "GB", "TB", "PB", "EB"][power]}`;
}

export function timeLeft(seconds) {
  if (seconds == null) return "time left not known yet";
  const [size, unit] = [[86400, "day"], [3600, "hour"], [60, "minute"]].find(([size]) => seconds >= 2 * size) ?? [1, "second"];
  return `about ${count(Math.round(seconds / size), unit)} left`;
}
