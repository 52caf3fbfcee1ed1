// Restoring pins from the trash.
import { emit, lines, request } from "./api.js";
import { ask, inTurn, listed, report } from "./dialogs.js";
import { count, h, notify } from "./dom.js";

/** By how many milliseconds the time of a removal can differ between the feed and the trash, and between peers behind a load balancer. */
export const TIME_MARGIN = 2000;

/**
 * The query for the removals between two times.
 * @param {string} first @param {string} last
 */
export const period = (first, last) => ({ since: new Date(Date.parse(first) - TIME_MARGIN).toJSON(), until: new Date(Date.parse(last) + TIME_MARGIN).toJSON() });

/**
 * The query for one removal of a CID, with all its owners.
 * @param {Removed} removed
 */
export const removalOf = ({ pin, user, removed_at: at }) => ({ cid: pin.cid, user, ...period(at, at) });

/** @param {Query} query @param {AbortSignal} [signal] @returns {Promise<Restored[]>} */
export const dryRun = (query, signal) => send({ ...query, "dry-run": true }, signal);

/**
 * Restores what the queries find, and returns whether it did. It asks first, except for one pin whose content is stored.
 * @param {Query[]} queries
 */
export async function restore(queries) {
  const checked = await inTurn("Looking for the content…", queries, dryRun), planned = perPin(checked);
  if (checked.length < queries.length) return false;
  if (planned.length === 0) {
    notify("Nothing to restore: this is pinned again, or has left the trash.");
    return false;
  }
  const stored = planned.filter(({ content }) => content === "stored").length;
  const question = [stored > 0 && h("p", `The content of ${count(stored, "pin")} is still stored.`), notes(planned)];
  if ((planned.length > 1 || stored === 0) && !(await ask(`Restore ${count(planned.length, "pin")}?`, question, "Restore", async () => true))) return false;
  const outcomes = perPin(await inTurn("Restoring…", queries, send));
  report("restored", outcomes, ...notes(outcomes.filter(({ error }) => !error)));
  emit("events", []);
  return true;
}

/** @param {Query} query @param {AbortSignal} [signal] @returns {Promise<Restored[]>} */
const send = (query, signal) => request("POST", "trash/restore", { query, signal }).then(lines, (error) => (error.status === 404 ? [] : Promise.reject(error)));

/**
 * The API has a result for each owner of a CID.
 * @param {Restored[][]} results
 */
const perPin = (results) => [...Map.groupBy(results.flat(), ({ cid }) => cid).values()].map((all) => all.find(({ error }) => error) ?? all[0]);

/** @param {Restored[]} pins */
function notes(pins) {
  return [
    listed("This content is gone. Add it again, unless another IPFS node has it:", pins.filter(({ content }) => content === "gone")),
    listed("Only peers that do not answer can still have this content:", pins.filter(({ content }) => content === "unknown")),
    listed("Expired pins are restored without an expiry:", pins.filter((pin) => pin.was_expired)),
  ];
}
