// The members: their state, draining and removing them, and their connections.
import { can, cluster, emit, get, list, request } from "./api.js";
import { badge, button, byName, bytes, card, confirmed, count, h, peerName, show, table, throttled, time } from "./dom.js";
import { drainProgress } from "./overview.js";

export function peers({ on, signal }) {
  const members = h("section.card", h("p.muted", "Asking the peers…"));
  const graph = h("img.graph", { alt: "Connections between the peers and their IPFS nodes", hidden: true, onload: () => URL.revokeObjectURL(graph.src) });
  let infos = [], latency = {};
  const render = () => {
    if (!cluster.health) return;
    const row = (peer) => cells(peer, infos.find((info) => info.id === peer.peer), latency[peer.peer]);
    show(members, table(["Peer", "State", "Free", "Version", "Latency", ""], cluster.health.peers.toSorted(byName).map(row)), cluster.health.drains.map(drainProgress));
  };
  const measure = throttled(async () => {
    latency = await get("health/latency", { signal });
    infos = (await list("peers", { signal })).rows;
    render();
    graph.src = URL.createObjectURL(await (await request("GET", "health/graph?format=svg", { signal })).blob());
    graph.hidden = false;
  });
  on("health", render);
  on("events", (events) => (events.length === 0 || events.some((event) => event.type.startsWith("peer."))) && measure());
  render();
  measure();
  return [h("h1", "Peers"), members, card("Connections", graph)];
}

function cells(peer, info, seconds) {
  const notes = [peer.last_seen && `last seen ${time(peer.last_seen)}`, peer.pinset === "differs" && "its pinset differs", info?.ipfs?.error];
  return [
    [h("a.text", { href: `#pins?peer=${peer.peer}` }, peerName(peer)), h("small", h("code", peer.peer))],
    [badge(peer.state), notes.map((note) => note && h("small", note))],
    bytes(peer.free_bytes),
    info?.version || "–",
    seconds == null ? "–" : `${(seconds * 1000).toFixed(1)} ms`,
    can("admin") && h("div.row",
      peer.state === "present" && button("Drain", () => drain(peer)),
      peer.state === "draining" && button("Cancel drain", () => change("DELETE", `peers/${peer.peer}/drain`)),
      button("Remove", () => remove(peer))),
  ];
}

async function change(method, path) {
  await request(method, path);
  emit("events", []);
}

async function drain(peer) {
  const text = "Its content moves to other peers, and it gets no new pins. It stays a member.";
  if (await confirmed(`Drain ${peerName(peer)}?`, text, "Drain")) await change("POST", `peers/${peer.peer}/drain`);
}

async function remove(peer) {
  const { answers, only_copies } = await get(`peers/${peer.peer}/drain`);
  const loss = only_copies > 0 ? `It has the only copy of ${count(only_copies, "pin")}: that content will be lost.` : "All of its pins have other peers.";
  const text = answers ? "Its content moves to other peers first. Then it leaves the cluster and stops." : `It does not answer, and is removed at once. ${loss}`;
  if (await confirmed(`Remove ${peerName(peer)}?`, text, "Remove")) await change("DELETE", `peers/${peer.peer}`);
}
