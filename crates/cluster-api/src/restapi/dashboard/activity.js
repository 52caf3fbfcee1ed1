// The latest events of the change feed. Many of one kind and one user in a row are folded.
import { can, cluster, follow } from "./api.js";
import { pinButton } from "./details.js";
import { inform } from "./dialogs.js";
import { badge, button, count, h, ownerNote, short, show, table, throttled, time } from "./dom.js";
import { period, restore, TIME_MARGIN } from "./restore.js";

const EVENTS_KEPT = 10_000; // About 3 MB. For a tenant, the peer counts those of the other users too.
const ROWS_MAX = 200;
const FOLDED_MIN = 4;
const PAUSE_MAX = 2 * TIME_MARGIN; // So restoring one run does not reach into the next.

/** @param {Page} page */
export function activity({ signal }) {
  const root = h("section.card", h("p.muted", "Loading…"));
  let events = /** @type {Change[]} */ ([]);
  const render = throttled(async () => {
    const rows = runs(events).flatMap((run) => (run.length < FOLDED_MIN ? run.map((event) => [event]) : [run]));
    rows.sort(([a], [b]) => Date.parse(a.timestamp) - Date.parse(b.timestamp));
    show(root, rows.length > 0 ? rowsTable(rows) : h("p", "Nothing has happened lately."),
      events.length === EVENTS_KEPT && h("small", `Only the last ${count(EVENTS_KEPT, "event")} are counted. Earlier removals are in the trash.`));
  });
  follow(EVENTS_KEPT, signal, (arrived, isFirst) => {
    events = (isFirst ? arrived : events.concat(arrived)).slice(-EVENTS_KEPT);
    render();
  });
  return [h("h1", "Activity"), root];
}

/**
 * Groups the events about pins by kind and user, until there is a pause.
 * @param {Change[]} events
 */
function runs(events) {
  const all = /** @type {Change[][]} */ ([]), open = new Map();
  for (const event of events) {
    // An upload ends with its pin, which has its own event, or is replaced by pinning again.
    if (event.type === "request.removed" && event.owner?.startsWith("upload:")) continue;
    const key = `${kind(event)} ${event.user ?? ""}`, run = open.get(key), last = run?.at(-1);
    if (!event.cid || !last || Date.parse(event.timestamp) - Date.parse(last.timestamp) > PAUSE_MAX) all.push(open.set(key, [event]).get(key));
    // A change of a CID with several owners has an event for the pin, and one for each request.
    else if (last.cid !== event.cid || !event.type.startsWith("request.")) run.push(event);
  }
  return all;
}

/** @param {Change} change */
const kind = ({ type }) => type.replace("request.", "pin.").replace(".", " ");

/** @param {Change[][]} rows @returns {HTMLElement} */
const rowsTable = (rows) => table(["Time", "Event", "Subject", "User", ""], rows.slice(-ROWS_MAX).reverse().map(cells));

/** @param {Change[]} run */
function cells(run) {
  const [first] = run, tokens = [...new Set(run.map(({ token }) => token).filter(Boolean))], pins = count(new Set(run.map(({ cid }) => cid)).size, "pin");
  const unfold = () => inform(pins, run.length > ROWS_MAX && h("p", `The last ${ROWS_MAX}:`), rowsTable(run.map((event) => [event])));
  return [
    time(first.timestamp), badge(first.type.split(".")[1], kind(first)),
    [run.length > 1 ? button(pins, unfold, "link") : subject(first), !cluster.session.tenant && ownerNote(run)],
    first.user && [first.user, tokens.length > 0 && h("small", tokens.length > 1 ? count(tokens.length, "token") : `token ${tokens[0]}`)],
    kind(first) === "pin removed" && can("pin") && button("Restore", () => restore(removals(run))),
  ];
}

/** @param {Change} change */
function subject({ cid, peer, name, detail }) {
  const at = peer && (cluster.health?.peers.find((member) => member.peer === peer)?.peername || short(peer));
  return [cid ? pinButton({ cid, name }) : h("span.text", name ?? at), detail && h("small", at && `${at}: `, detail)];
}

/**
 * The queries for the removals of a run. The period of one without a user, such as expiries, can contain removals by users.
 * @param {Change[]} run
 */
function removals(run) {
  const query = { user: run[0].user, ...period(run[0].timestamp, run[run.length - 1].timestamp) };
  return (query.user || !cluster.session.user) && run.length > 1 ? [query] : [...new Set(run.map(({ cid }) => cid))].map((cid) => ({ ...query, cid }));
}
