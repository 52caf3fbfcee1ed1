// The list of pins. It appears before the peers have reported their statuses, so a missing peer does not delay it.
import { remotePinning } from "./account.js";
import { can, cluster, get, list, pinOf, url } from "./api.js";
import { pinButton } from "./details.js";
import { button, bytes, count, failure, h, notify, pager, pinName, show, table, throttled, time } from "./dom.js";
import { edit, unpin } from "./edit.js";
import { filters, parameters } from "./filters.js";
import { Selected } from "./selection.js";
import { isInProgress, sizeOf, statuses } from "./status.js";
import { usage } from "./usage.js";

const PAGE_SIZE = 50;
const SELECTED_MAX = 10_000; // The largest page of the API.
const PROGRESS_INTERVAL = 2000;

/** @param {Page} page */
export function pins({ on, signal, query }) {
  const { tenant } = cluster.session, owner = (!tenant && query.get("owner")) || undefined;
  const form = filters(query, on), root = h("section.card");
  let search = new AbortController(), typing = 0;
  const begin = () => {
    if (signal.aborted) return;
    search.abort();
    search = new AbortController();
    const values = /** @type {Record<string, string>} */ (Object.fromEntries(new FormData(form)));
    history.replaceState(null, "", url(tenant ? "#files" : "#pins", { ...values, owner }));
    root.replaceChildren(...results({ ...parameters(values), owner }, AbortSignal.any([signal, search.signal])));
  };
  form.addEventListener("submit", (event) => event.preventDefault());
  form.addEventListener("input", () => {
    clearTimeout(typing);
    typing = setTimeout(begin, 200);
  });
  begin();
  const action = owner ? h("a", { href: "#pins" }, "Show all pins") : can("pin") && h("a.button.primary", { href: "#add" }, "Add content");
  return [h("div.title", h("h1", tenant ? "Your files" : owner ? `Pins of ${owner}` : "Pins"), action), usage(on), form, root, tenant && remotePinning()];
}

/**
 * The results of one search, which stay current until `signal` ends.
 * @param {Query & { owner?: string }} query @param {AbortSignal} signal
 */
function results(query, signal) {
  const total = h("p.muted", { role: "status" }, "Counting…"), root = h("div", h("p.muted", "Searching…")), { owner } = query;
  const selected = new Selected((/** @type {Pin} */ pin) => pin.cid, render);
  let cursors = /** @type {string[]} */ ([]), rows = /** @type {Pin[]} */ ([]), next = /** @type {string | null} */ (null), reported = new Map(), timer = 0;

  /** @param {Pin} pin */
  function cells(pin) {
    const status = reported.get(pin.cid) ?? pin, expiry = time(pin.expire_at, "");
    return [
      h("div.check", can("pin") && selected.box(`Select ${pinName(pin)}`, [pin]), h("div", pinButton(pin, owner), h("small", h("code", pin.cid)))),
      [statuses(status), status === pin && h("span.muted", "…")],
      bytes(pin.size_bytes || ((owner || cluster.session.tenant) && pin.shard_size) || sizeOf(status)),
      [time(pin.timestamp), expiry && h("small", `expires ${expiry}`)],
    ];
  }

  function render() {
    const current = () => selected.items.map((pin) => rows.find(({ cid }) => cid === pin.cid) ?? pin);
    const apply = (/** @type {typeof edit} */ action) => async () => (await action(current(), owner)) && selected.clear();
    const bar = can("pin") && selected.bar(rows, (next || cursors.length > 0) && button("Select all results", selectAll, "link"),
      h("span.actions", button("Edit", apply(edit)), button("Unpin", apply(unpin), "bad")));
    show(root, rows.length > 0 ? [bar, table(["Pin", "Status", "Size", "Created"], rows.map(cells))] : h("p", "No pins found."), pager(cursors, next, turn));
  }

  async function selectAll() {
    const all = await find({ ...query, limit: SELECTED_MAX }, signal);
    selected.set(all.rows, true);
    if (all.next) notify(`Only the first ${count(SELECTED_MAX, "result")} are selected.`);
  }

  /** @param {string[]} wanted */
  function turn(wanted) {
    cursors = wanted;
    if (scrollY > root.offsetTop) scrollTo(0, 0);
    loadPins();
  }

  const loadStatuses = throttled(async () => {
    if (rows.length === 0) return;
    const found = (await list("pins", { query: { cids: rows.map(({ cid }) => cid).join(), owner }, signal })).rows;
    reported = new Map(found.map((status) => [status.cid, status]));
    render();
    clearTimeout(timer);
    if (found.some(isInProgress) && !document.hidden) timer = setTimeout(loadStatuses, PROGRESS_INTERVAL);
  });
  const loadPins = throttled(() => find({ ...query, sizes: true, limit: PAGE_SIZE, cursor: cursors.at(-1) }, signal).then((page) => {
    ({ rows, next } = page);
    if (rows.length === 0 && cursors.length > 0) return turn(cursors.slice(0, -1));
    render();
    loadStatuses();
  }, (error) => show(root, failure(error))));
  const loadTotal = throttled(async () => show(total, await counted(query, signal).catch(() => "")));
  const refresh = () => [loadPins, loadTotal].forEach((load) => load());
  cluster.addEventListener("events", refresh, { signal });
  cluster.addEventListener("health", loadPins, { signal });
  refresh();
  return [total, root];
}

/** @param {Query & { owner?: string }} query @param {AbortSignal} signal */
async function find(query, signal) {
  if (!query.cid) return list("allocations", { query, signal });
  const pin = await pinOf(`${query.cid}`, query.owner);
  return { rows: pin ? [pin] : [], next: null };
}

/** @param {Query} query @param {AbortSignal} signal */
async function counted(query, signal) {
  // These would ask the peers about every pin.
  if (query.cid || query.status === "pinned" || query["size-min"] !== "" || query["size-max"] !== "") return "";
  const indexes = cluster.session.tenant ? {} : await get("state/indexes", { signal });
  if (indexes.state === "building") return `Searches are slow until all pins are indexed: ${indexes.pins_done.toLocaleString()} of ${indexes.pins.toLocaleString()}.`;
  return count((await get("allocations", { query: { ...query, count: true }, signal })).count, "pin");
}
