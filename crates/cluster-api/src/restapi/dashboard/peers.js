// The members: their state, draining and removing them, and their connections.
import { can, cluster, emit, get, list, request } from "./api.js";
import { confirmed } from "./dialogs.js";
import { badge, button, byName, card, count, h, peerName, show, table, throttled, time } from "./dom.js";
import { graph } from "./graph.js";
import { drainProgress, spaceGauge } from "./overview.js";

/** @param {Page} page */
export function peers({ on, signal }) {
  const members = h("section.card", h("p.muted", "Asking the peers…"));
  const picture = h("div");
  /** @type {{ infos?: PeerInfo[], latency?: Record<string, number>, spaces?: Record<string, Space>, links?: Graph }} */
  const known = {};
  const render = () => {
    if (!cluster.health) return;
    const sorted = cluster.health.peers.toSorted(byName), { infos = [], latency = {}, spaces = {}, links } = known;
    const rows = sorted.map((peer) => cells(peer, spaces[peer.peer], infos.find((info) => info.id === peer.peer), latency[peer.peer]));
    show(members, table(["Peer", "State", "Used", "Release", "Latency", ""], rows), cluster.health.drains.map(drainProgress));
    show(picture, links ? graph(sorted, links) : h("p.muted", "Asking the peers…"));
  };
  const measure = throttled(async () => {
    [known.latency, known.spaces] = await Promise.all([get("health/latency", { signal }), get("health/space", { signal })]);
    render();
    [{ rows: known.infos }, known.links] = await Promise.all([list("peers", { signal }), get("health/graph", { signal })]);
    render();
  });
  on("health", render);
  on("events", (/** @type {Change[]} */ events) => (events.length === 0 || events.some((event) => event.type.startsWith("peer."))) && measure());
  render();
  measure();
  return [h("h1", "Peers"), members, card("Connections", picture)];
}

/** @param {Member} peer @param {Space} space @param {PeerInfo} [info] @param {number} [seconds] */
function cells(peer, space, info, seconds) {
  const notes = [peer.last_seen && `last seen ${time(peer.last_seen)}`, peer.pinset === "differs" && "its pinset differs", info?.ipfs?.error];
  return [
    [h("a.text", { href: `#pins?peer=${peer.peer}` }, peerName(peer)), h("small", h("code", peer.peer))],
    [badge(peer.state), notes.map((note) => note && h("small", note))],
    spaceGauge(space),
    space?.release || "–",
    seconds == null ? "–" : `${(seconds * 1000).toFixed(1)} ms`,
    can("admin") && h("div.row",
      peer.state === "present" && button("Drain", () => drain(peer)),
      peer.state === "draining" && button("Cancel drain", () => change("DELETE", `peers/${peer.peer}/drain`)),
      button("Remove", () => remove(peer))),
  ];
}

/** @param {string} method @param {string} path */
async function change(method, path) {
  await request(method, path);
  emit("events", []);
}

/** @param {Peer} peer */
async function drain(peer) {
  const text = "Its content moves to other peers, and it gets no new pins. It stays a member.";
  if (await confirmed(`Drain ${peerName(peer)}?`, text, "Drain")) await change("POST", `peers/${peer.peer}/drain`);
}

const OWN_TRUST = " Followers and Go peers accept its changes for as long as their own trusted_peers allow that.";

/** @param {Peer} peer */
async function remove(peer) {
  const { answers, only_copies, waiting } = await get(`peers/${peer.peer}/drain`);
  const counted = only_copies > 0 ? [`It has the only copy of ${count(only_copies, "pin")}: that content will be lost.`] : [];
  const loss = [...counted, ...waiting.map((/** @type {{reason: string}} */ doubt) => `Warning: ${doubt.reason}.`)].join(" ") || "All of its pins have other peers.";
  const text = answers ? "Its content moves to other peers first. Then it leaves the cluster and stops." : `It does not answer, and is removed at once. ${loss}`;
  // If the question fails, no member is known to answer.
  const { rows } = await list("peers").catch(() => ({ rows: [] }));
  const isSilent = (/** @type {Member} */ other) => other.peer !== peer.peer && !rows.some((/** @type {PeerInfo} */ info) => info.id === other.peer && !info.error);
  const silent = (cluster.health?.peers ?? []).filter(isSilent).map((other) => ` ${peerName(other)} does not answer: with crdt, it accepts the changes of the removed peer until it reaches another member.`);
  if (await confirmed(`Remove ${peerName(peer)}?`, text + silent.join("") + OWN_TRUST, "Remove")) await change("DELETE", `peers/${peer.peer}`);
}
