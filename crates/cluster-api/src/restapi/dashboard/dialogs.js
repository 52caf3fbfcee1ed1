// Dialogs: questions, forms, progress and results.
import { button, count, failure, h, notify, pinName, show } from "./dom.js";

const LISTED_MAX = 100;
const CALLS_AT_ONCE = 3; // A browser opens six connections to a server, and the page needs some.

/** @param {string} label @param {...unknown} children */
export function dialog(label, ...children) {
  const element = h("dialog", { "aria-label": label, onclose: () => element.remove() }, children);
  document.body.append(element);
  element.showModal();
  return element;
}

/**
 * Shows something until it is closed.
 * @param {string} title @param {...unknown} children
 */
export function inform(title, ...children) {
  const opened = dialog(title, h("h2", title), children, h("div.row.end", button("Close", () => opened.close())));
  return new Promise((resolve) => opened.addEventListener("close", resolve));
}

/**
 * A form in a dialog. If `action` fails, it stays open with the error.
 * @template T
 * @param {string} title @param {unknown} fields @param {string} verb @param {() => Promise<T>} action
 * @returns {Promise<T | undefined>} The result of `action`, or nothing if the dialog was cancelled.
 */
export function ask(title, fields, verb, action) {
  const problem = h("div"), submit = h("button.primary", verb), cancel = button("Cancel", () => opened.close());
  const form = h("form.stack", h("h2", title), fields, problem, h("div.row.end", cancel, submit)), opened = dialog(title, form);
  /** @type {Promise<T> | undefined} */
  let result;
  form.addEventListener("submit", async (event) => {
    event.preventDefault();
    submit.disabled = cancel.disabled = true;
    await (result = action()).then(() => opened.close(), (error) => show(problem, failure(error)));
    submit.disabled = cancel.disabled = false;
  });
  return new Promise((resolve) => opened.addEventListener("close", () => resolve(result?.catch(() => undefined))));
}

/** @param {string} title @param {string} text @param {string} verb */
export const confirmed = (title, text, verb) => ask(title, h("p", text), verb, async () => true);

/**
 * Does something for each item, with a progress bar. Closing it skips the rest.
 * @template T, R
 * @param {string} title @param {T[]} items @param {(item: T) => Promise<R>} action
 */
export async function inTurn(title, items, action) {
  const bar = h("progress", { "aria-label": title, max: items.length }), waiting = items.toReversed(), results = /** @type {R[]} */ ([]);
  const opened = dialog(title, h("h2", title), bar, items.length > CALLS_AT_ONCE && h("div.row.end", button("Stop", () => opened.close())));
  const work = async () => {
    for (let item; opened.open && (item = waiting.pop()); ) bar.value = results.push(await action(item));
  };
  await Promise.all(Array.from({ length: CALLS_AT_ONCE }, work)).finally(() => opened.close());
  return results;
}

/**
 * A list of pins, or nothing if there are none.
 * @param {string} heading @param {Outcome[]} pins
 */
export function listed(heading, pins) {
  const items = pins.slice(0, LISTED_MAX).map((pin) => h("li", pinName(pin), pin.error && h("small.bad", pin.error)));
  return pins.length > 0 && h("div", h("p", heading), h("ul.listed", items, pins.length > LISTED_MAX && h("li", `and ${pins.length - LISTED_MAX} more`)));
}

/**
 * Says how many pins were changed. Failures and notes stay until they are closed.
 * @param {string} participle @param {Outcome[]} outcomes @param {...unknown} notes
 */
export function report(participle, outcomes, ...notes) {
  const failed = outcomes.filter((outcome) => outcome.error), title = `${count(outcomes.length - failed.length, "pin")} ${participle}`;
  if (failed.length > 0 || notes.some(Boolean)) inform(title, listed(`${count(failed.length, "pin")} failed:`, failed), notes);
  else notify(`${title}.`);
}
