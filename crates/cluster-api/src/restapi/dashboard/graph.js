// Draws the members on a circle, with their connections. Positions are percentages, so labels keep their size on any screen.
import { fill, h, peerName, tone } from "./dom.js";

const LABEL_MAX = 16;

/** @param {Member[]} members @param {Graph} graph */
export function graph(members, { cluster_links: peerLinks, ipfs_links: nodeLinks, cluster_to_ipfs: nodes }) {
  const points = members.map((member, i) => {
    const angle = (2 * Math.PI * i) / members.length, radius = members.length > 1 ? 35 : 0;
    return { ...member, x: `${50 + radius * Math.sin(angle)}%`, y: `${50 - radius * Math.cos(angle)}%`, isAbove: Math.cos(angle) > 0 };
  });
  const edges = points.flatMap((a, i) => points.slice(0, i).map((b) => {
    const ends = { x1: a.x, y1: a.y, x2: b.x, y2: b.y };
    return [
      svg("line", { ...ends, class: areLinked(peerLinks, a.peer, b.peer) ? "muted" : "bad" }),
      nodes && areLinked(nodeLinks, nodes[a.peer], nodes[b.peer]) && svg("line", { ...ends, class: "busy" }),
    ];
  }));
  const marks = points.map((point) => {
    const { x, y, state, isAbove } = point, name = peerName(point);
    const label = name.length > LABEL_MAX ? `${name.slice(0, LABEL_MAX / 2)}…${name.slice(1 - LABEL_MAX / 2)}` : name;
    return svg("g", svg("title", `${name}: ${state}`), svg("circle", { cx: x, cy: y, r: 10, class: tone(state) }), svg("text", { x, y, dy: isAbove ? -18 : 28 }, label));
  });
  return [
    svg("svg", { class: "graph", role: "img", "aria-label": "Connections between the peers", height: 200 + 25 * members.length }, edges, marks),
    h("small", "Solid: the peers are connected. Dashed: they are not. Dots: their IPFS nodes are connected."),
  ];
}

/** @param {string} tag @param {...unknown} children */
const svg = (tag, ...children) => fill(document.createElementNS("http://www.w3.org/2000/svg", tag), children);

/** @param {Links} links @param {string} a @param {string} b */
const areLinked = (links, a, b) => links?.[a]?.includes(b) || links?.[b]?.includes(a);
