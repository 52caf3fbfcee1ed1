// Changing and removing pins, one or many. With `owner`, only that tenant's pins are concerned.
import { cluster, emit, lines, request } from "./api.js";
import { ask, inTurn, listed, report } from "./dialogs.js";
import { button, count, field, h, pinName, plain, select, time } from "./dom.js";

const LARGE_REMOVAL = 10;

/** @typedef {{ view: unknown, changes: () => string[][] }} Option Controls, and the parameters for what was changed in them. */

/** @param {Pin} pin */
export const copiesOf = ({ replication_factor_min: min, replication_factor_max: max }) => (min < 0 ? "on every peer" : [...new Set([min, max])].join(" to "));

/**
 * Asks for new options, and sends only those that were changed.
 * @param {Pin[]} pins @param {string} [owner]
 */
export async function edit(pins, owner) {
  const only = pins.length === 1 ? pins[0] : undefined, options = [...(only ? [name(only)] : []), copies(only), expiry(only), metadata(only)];
  const outcomes = await ask(`Edit ${subject(pins)}`, options.map(({ view }) => view), "Save", async () => {
    const query = new URLSearchParams(options.flatMap(({ changes }) => changes()));
    if (query.size === 0) return undefined;
    if (owner) query.set("owner", owner);
    const change = (/** @type {Pin} */ pin) => request("POST", `allocations/${pin.cid}/options?${query}`).then((response) => response.json());
    return only ? [await change(only)] : inTurn("Saving…", pins, (pin) => change(pin).catch((error) => ({ ...pin, error: error.message })));
  });
  return finish("changed", outcomes);
}

/**
 * Asks, and removes the pins.
 * @param {Pin[]} pins @param {string} [owner]
 */
export async function unpin(pins, owner) {
  const fields = [
    h("p", "Removed pins go to the trash. Their content can be restored until a garbage collection deletes it."),
    cluster.session.user && !cluster.session.tenant && h("p", owner ? `Only the pins of ${owner} are removed.` : "The content is unpinned for all users who have pinned it."),
    pins.length > 1 && listed("Selected:", pins),
    pins.length >= LARGE_REMOVAL && field(`Type ${pins.length} to confirm`, h("input", { required: true, pattern: pins.length, inputmode: "numeric", autofocus: true })),
  ];
  return finish("removed", await ask(`Unpin ${subject(pins)}?`, fields, "Unpin", async () => {
    const results = await lines(await request("DELETE", "pins", { query: { owner }, body: pins.map(({ cid }) => cid).join("\n") }));
    return results.map(({ line, error }) => ({ ...pins[line - 1], error }));
  }));
}

/** @param {Pin[]} pins */
const subject = (pins) => (pins.length === 1 ? pinName(pins[0]) : count(pins.length, "pin"));

/**
 * Returns whether anything was done.
 * @param {string} participle @param {Outcome[]} [outcomes]
 */
function finish(participle, outcomes) {
  if (outcomes) report(participle, outcomes);
  emit("events", []);
  return Boolean(outcomes);
}

/** @param {Pin} pin @returns {Option} */
function name(pin) {
  const input = h("input", { value: plain(pin.name ?? "") }), before = input.value;
  return { view: field("Name", input), changes: () => (input.value === before ? [] : [["name", input.value]]) };
}

/** @param {Pin} [pin] @returns {Option} */
function copies(pin) {
  const choice = select({ "": pin ? `unchanged: ${copiesOf(pin)}` : "unchanged", other: "a number", "-1": "on every peer" });
  const number = h("input", { type: "number", min: 1 });
  return choiceOr("replication", field("Copies", choice), field("Number", number), () => number.value);
}

/** @param {Pin} [pin] @returns {Option} */
function expiry(pin) {
  const choice = select({ "": pin ? `unchanged: ${time(pin.expire_at, "never")}` : "unchanged", other: "at a time", never: "never" });
  const at = h("input", { type: "datetime-local" });
  return choiceOr("expire-at", field("Expires", choice), field("Local time", at), () => new Date(at.value).toJSON());
}

/**
 * A list whose choice `other` shows an input.
 * @param {string} parameter @param {HTMLLabelElement} list @param {HTMLLabelElement} other @param {() => string} read @returns {Option}
 */
function choiceOr(parameter, list, other, read) {
  const choice = /** @type {HTMLSelectElement} */ (list.control), input = /** @type {HTMLInputElement} */ (other.control);
  const onchange = () => (other.hidden = input.disabled = choice.value !== "other");
  input.required = true;
  onchange();
  return { view: h("div.row", { onchange }, list, other), changes: () => (choice.value ? [[parameter, other.hidden ? choice.value : read()]] : []) };
}

/** @param {Pin} [pin] @returns {Option} */
function metadata(pin) {
  const view = h("div.stack");
  const addRow = ([known, text] = ["", ""]) => {
    const key = h("input", { value: plain(known), readonly: known !== "", required: true }), value = h("input", { value: plain(text) }), before = value.value;
    /** @type {Element} */
    const row = view.appendChild(h("div.row.pair", field("Key", key), field("Value", value), button("Remove", () => row.remove())));
    key.focus();
    return () => {
      if (!row.parentNode) return known ? [["unset-meta", known]] : [];
      return known && value.value === before ? [] : [[`meta-${known || key.value}`, value.value]];
    };
  };
  const rows = Object.entries(pin?.metadata ?? {}).map(addRow);
  return { view: [view, button("Add metadata", () => rows.push(addRow()), "link")], changes: () => rows.flatMap((changes) => changes()) };
}
