// Searching pins, and the details of one. The browser only ever holds one page of results.
import { can, cluster, gatewayLink, get, list, request, url } from "./api.js";
import { badge, button, byName, bytes, confirmed, copy, count, dialog, failure, field, h, notify, peerName, sentence, short, show, table, throttled, time } from "./dom.js";

const PAGE_SIZE = 50;
const SCANNED_MAX = 500_000; // Above this many pins, the default is a comparison that the index answers at once.
const CID = /(?:^|\/)(Qm[1-9A-HJ-NP-Za-km-z]{44}|ba[a-z2-7]{50,})(?:$|[/?.])/;
const STATUSES = { "": "any", pinned: "pinned", "pinning,queued": "in progress", "error,unexpectedly_unpinned": "error" };

export function pins({ on, signal, query }) {
  const form = filters(query, on), results = h("div", h("p.muted", "Searching…")), total = h("p.muted", { role: "status" });
  let cursors = [], search, typing, refresh;
  const turn = (next) => {
    cursors = next;
    if (scrollY > form.offsetTop + form.offsetHeight) scrollTo(0, 0);
    search?.abort();
    search = new AbortController();
    const values = Object.fromEntries(new FormData(form));
    const options = { query: parameters(values), signal: AbortSignal.any([signal, search.signal]) };
    if (signal.aborted) return;
    history.replaceState(null, "", url("#pins", values));
    show(total, "Counting…");
    const fail = (error) => options.signal.aborted || (show(total), show(results, failure(error)));
    const loads = [async () => show(results, await page(options, cursors, turn)), async () => show(total, await counted(options))]
      .map((load) => throttled(() => load().catch(fail)));
    (refresh = () => loads.forEach((load) => load()))();
  };
  form.addEventListener("submit", (event) => event.preventDefault());
  form.addEventListener("input", () => {
    clearTimeout(typing);
    typing = setTimeout(() => turn([]), 200);
  });
  on("health", () => refresh());
  turn([]);
  return [h("h1", "Pins"), form, h("section.card", total, results)];
}

function filters(query, on) {
  const input = (label, name, type, more) => field(label, h("input", { name, type, value: query.get(name), ...more }));
  const option = ([value, label]) => h("option", { value }, label);
  const select = (name, choices) => {
    const value = query.get(name) ?? Object.keys(choices)[0];
    return Object.assign(h("select", { name }, Object.entries({ ...choices, [value]: choices[value] ?? value }).map(option)), { value });
  };
  const peer = select("peer", { "": "any" }), match = select("match", { ipartial: "contains", iprefix: "starts with", iexact: "is" });
  let isChosen = query.has("match");
  const complete = () => {
    if (!cluster.health) return;
    if (!isChosen && cluster.health.pins > SCANNED_MAX) match.value = "iprefix";
    isChosen = true;
    for (const member of cluster.health.peers.toSorted(byName)) {
      ([...peer.options].find(({ value }) => value === member.peer) ?? peer.appendChild(option([member.peer]))).textContent = peerName(member);
    }
  };
  on("health", complete);
  complete();
  const size = { min: 0, step: "any" };
  const more = h("div.row", field("Peer", peer), input("Metadata", "metadata", "text", { placeholder: "key=value" }),
    input("Size from (MB)", "size-min", "number", size), input("Size up to (MB)", "size-max", "number", size),
    input("Created from", "created-after", "date"), input("Created before", "created-before", "date"),
    input("Expires from", "expires-after", "date"), input("Expires before", "expires-before", "date"));
  return h("form.card", { role: "search" },
    h("div.row", input("Name or CID", "name", "search"), field("Match", match), field("Status", select("status", STATUSES)),
      field("Sort by", select("sort", { newest: "newest", name: "name" }))),
    h("details", { open: [...more.querySelectorAll("[name]")].some(({ value }) => value) }, h("summary", "More filters"), more));
}

/** The values of the form, as parameters of the API. */
function parameters({ metadata, ...values }) {
  const cid = values.name.trim().match(CID)?.[1];
  if (cid) return { cids: cid };
  const [, key, value] = metadata.match(/^(.*?)=(.*)$/) ?? [];
  for (const name of Object.keys(values).filter((name) => values[name])) {
    if (name.startsWith("size-")) values[name] = Math.round(values[name] * 1e6);
    if (/-(after|before)$/.test(name)) values[name] = new Date(`${values[name]}T00:00`).toJSON();
  }
  return { ...values, name: values.name.trim(), ...(key && { [`meta-${key.trim()}`]: value.trim() }) };
}

async function page({ query, signal }, cursors, turn) {
  const { rows, next } = await list("pins", { query: { ...query, limit: PAGE_SIZE, cursor: cursors.at(-1) }, signal });
  const row = (pin) => [[pinButton(pin.cid, pin.name), h("small", h("code", pin.cid))], statuses(pin), bytes(sizeOf(pin)), time(pin.created)];
  return [
    rows.length > 0 ? table(["Pin", "Status", "Size", "Created"], rows.map(row)) : h("p", "No pins found."),
    h("div.row", cursors.length > 0 && button("Previous", () => turn(cursors.slice(0, -1))), next && button("Next", () => turn([...cursors, next]))),
  ];
}

async function counted({ query, signal }) {
  // These would ask the peers about every pin.
  if (query.cids || query.status === "pinned" || query["size-min"] !== "" || query["size-max"] !== "") return "";
  const indexes = await get("state/indexes", { signal });
  if (indexes.state === "building") return `Searches are slow until all pins are indexed: ${indexes.pins_done.toLocaleString()} of ${indexes.pins.toLocaleString()}.`;
  return count((await get("allocations", { query: { ...query, count: true }, signal })).count, "pin");
}

const sizeOf = (pin) => Object.values(pin.peer_map).find((at) => at.status === "pinned" && at.progress?.bytes)?.progress.bytes;

/** A badge for each peer that should hold the pin; with many peers, for each status. */
export function statuses(pin) {
  const holders = Object.entries(pin.peer_map).map(([peer, at]) => ({ peer, ...at })).filter((at) => at.status !== "remote").sort(byName);
  if (holders.length <= 4) return holders.map((at) => badge(at.status, `${peerName(at)}: ${at.status}`));
  return Object.entries(Object.groupBy(holders, (at) => at.status)).map(([status, all]) => badge(status, `${count(all.length, "peer")}: ${status}`));
}

export const pinButton = (cid, label) => button(label || short(cid), () => details(cid), "link");

export function linkButtons(cid) {
  return [h("a.button", { href: gatewayLink(cid), target: "_blank", rel: "noreferrer" }, "Open"), button("Copy link", () => copy(gatewayLink(cid)))];
}

function details(cid) {
  const body = h("div", h("p.muted", "Asking the peers…")), actions = h("span.actions");
  const opened = dialog("Details of a pin", body, h("div.row", button("Close", () => opened.close()), linkButtons(cid), actions));
  const retry = () => request("POST", `pins/${cid}/recover`).then(() => notify("Retrying failed copies.")).then(refresh);
  const refresh = throttled(async () => {
    const explanation = await get(`pins/${cid}/explain`), pin = explanation.in_pinset && (await get(`allocations/${cid}`));
    show(body, explained(explanation, pin));
    show(actions, pin && can("pin") && [button("Retry", retry), button("Unpin", () => unpin(pin, opened), "bad")]);
  });
  cluster.addEventListener("health", refresh);
  opened.addEventListener("close", () => cluster.removeEventListener("health", refresh));
  refresh();
}

function explained({ cid, name, summary, peers, checked_at: checked }, pin) {
  const { replication_factor_min: min, replication_factor_max: max } = pin;
  const copies = min < 0 ? "on every peer" : [...new Set([min, max])].join(" to ");
  const facts = pin ? [["Copies", copies], ["Created", time(pin.timestamp)], ["Expires", time(pin.expire_at)], ...Object.entries(pin.metadata ?? {})] : [];
  const lastCheck = (at) => (checked[at.peer] ? time(checked[at.peer]) : at.status === "pinned" ? "not yet" : "–");
  const row = (at) => [peerName(at), badge(at.status), lastCheck(at), h("span.text", sentence(at.advice ?? ""), at.error && h("small", at.error))];
  return [
    h("h2", name || "Pin without a name"), h("code", cid), h("p", sentence(summary)),
    h("dl", facts.map(([label, value]) => [h("dt", label), h("dd", value)])),
    table(["Peer", "Status", "Last check", ""], peers.toSorted(byName).map(row)),
  ];
}

async function unpin(pin, opened) {
  const text = "All peers unpin it, and their next garbage collection deletes its content.";
  if (!(await confirmed(`Unpin ${pin.name || short(pin.cid)}?`, text, "Unpin"))) return;
  await request("DELETE", `pins/${pin.cid}`);
  opened.close();
}
