// The form for searching pins.
import { cluster } from "./api.js";
import { byName, field, h, peerName, select, show } from "./dom.js";

const SCANNED_MAX = 500_000; // Above this many pins, the default is a comparison that the index answers at once.
const CID = /(?:^|\/)(Qm[1-9A-HJ-NP-Za-km-z]{44}|ba[a-z2-7]{50,})(?:$|[/?.])/;
const STATUSES = { "": "any", pinned: "pinned", "pinning,queued": "in progress", "error,unexpectedly_unpinned": "error" };

/** @param {URLSearchParams} query @param {Page["on"]} on */
export function filters(query, on) {
  /** @param {string} label @param {string} name @param {string} type @param {object} [more] */
  const input = (label, name, type, more) => field(label, h("input", { name, type, value: query.get(name), ...more }));
  /** @param {string} name @param {Record<string, string>} choices */
  const choice = (name, choices) => {
    const value = query.get(name) ?? Object.keys(choices)[0];
    return Object.assign(select({ ...choices, [value]: choices[value] ?? value }, value), { name });
  };
  const peer = choice("peer", { "": "any" }), match = choice("match", { ipartial: "contains", iprefix: "starts with", iexact: "is" });
  let isChosen = query.has("match");
  const complete = () => {
    if (!cluster.health) return;
    if (!isChosen && cluster.health.pins > SCANNED_MAX) match.value = "iprefix";
    isChosen = true;
    for (const member of cluster.health.peers.toSorted(byName)) {
      show([...peer.options].find(({ value }) => value === member.peer) ?? peer.appendChild(h("option", { value: member.peer })), peerName(member));
    }
  };
  on("health", complete);
  complete();
  const size = { min: 0, step: "any" };
  const more = h("div.row", !cluster.session.tenant && field("Peer", peer), input("Metadata", "metadata", "text", { placeholder: "key=value" }),
    input("Size from (MB)", "size-min", "number", size), input("Size up to (MB)", "size-max", "number", size),
    input("Created from", "created-after", "date"), input("Created before", "created-before", "date"),
    input("Expires from", "expires-after", "date"), input("Expires before", "expires-before", "date"));
  return h("form.card", { role: "search" },
    h("div.row.pair", input("Name or CID", "name", "search"), field("Match", match), field("Status", choice("status", STATUSES)),
      field("Sort by", choice("sort", { newest: "newest", name: "name", size: "size" }))),
    h("details", { open: [peer, ...more.querySelectorAll("input")].some(({ value }) => value) }, h("summary", "More filters"), more));
}

/**
 * The values of the form, as parameters of the API.
 * @param {Record<string, string>} form @returns {Query}
 */
export function parameters({ metadata, ...values }) {
  const cid = values.name.trim().match(CID)?.[1];
  if (cid) return { cid };
  const [, key, value] = metadata.match(/^(.*?)=(.*)$/) ?? [];
  for (const name of Object.keys(values).filter((name) => values[name])) {
    if (name.startsWith("size-")) values[name] = `${Math.round(Number(values[name]) * 1e6)}`;
    if (/-(after|before)$/.test(name)) values[name] = new Date(`${values[name]}T00:00`).toJSON();
  }
  return { ...values, name: values.name.trim(), ...(key && { [`meta-${key.trim()}`]: value.trim() }) };
}
