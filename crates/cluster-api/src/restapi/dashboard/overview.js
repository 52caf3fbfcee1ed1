// The first page: the state of the cluster at a glance.
import { can, cluster } from "./api.js";
import { badge, byName, bytes, card, count, h, peerName, sentence, show, table, timeLeft, tone } from "./dom.js";
import { pinButton } from "./pins.js";

const MEANINGS = {
  ok: "All members are present, and no pin lacks copies.",
  degraded: "Something needs attention. No content is lost.",
  critical: "Some content is not available, or the pinset cannot be changed.",
};

export function overview({ on }) {
  const root = h("div", h("p.muted", "Asking the peers…"));
  const render = () => cluster.health && show(root, [summary, figures, welcome, errors, transfers, space].map((part) => part(cluster.health)));
  on("health", render);
  render();
  return root;
}

function summary({ status, problems }) {
  const list = problems.length > 0 && h("ul", problems.map((problem) => h("li", sentence(problem))));
  return card(null, h("small", "State of the cluster"), h(`h1.word.${tone(status)}`, status), h("p", MEANINGS[status]), list);
}

function figures({ pins, peers, below_minimum: below }) {
  const figure = (label, value, style = "", more) => h("div.card", h("small", label), h(`strong.${style}`, value.toLocaleString()), more);
  const present = peers.filter((peer) => peer.state !== "missing").length;
  return h("div.figures",
    figure("Pins", pins),
    figure("Peers present", `${present} of ${peers.length}`, present < peers.length ? "warn" : ""),
    figure("Pins lacking copies", below.pins, below.pins > 0 ? "warn" : "", below.example && pinButton(below.example, "Show the oldest")),
    figure("Free space", bytes(peers.reduce((sum, peer) => sum + (peer.free_bytes ?? 0), 0))));
}

function welcome({ pins }) {
  const advice = can("pin") && [h("p", "Drop a file or a folder anywhere on this page."), h("div.row", h("a.button.primary", { href: "#add" }, "Add content"))];
  return pins === 0 && card("Nothing is pinned yet", advice);
}

function errors({ errors }) {
  const rows = errors.map((error) => [h("span.text", sentence(error.reason)), error.pins.toLocaleString(), pinButton(error.example)]);
  const all = h("a", { href: "#pins?status=error,unexpectedly_unpinned" }, "Show all pins with errors");
  return rows.length > 0 && card("Errors by cause", table(["Cause", "Pins", "Example"], rows), all);
}

function transfers({ copying, drains }) {
  const copies = copying.copies > 0 &&
    h("p", `${count(copying.copies, "copy", "copies")} in progress, ${bytes(copying.bytes_fetched)} fetched, ${timeLeft(copying.seconds_left)}.`);
  return (copies || drains.length > 0) && card("Transfers", copies, drains.map(drainProgress));
}

export function drainProgress(drain) {
  if (drain.state === "drained") return h("p", `${peerName(drain)} is drained. It can be switched off or removed.`);
  const text = `Draining ${peerName(drain)}: ${count(drain.pins_left, "pin")} to move, ${bytes(drain.bytes_per_second)}/s, ${timeLeft(drain.seconds_left)}.`;
  const bar = h("progress", { "aria-label": "Pins moved", value: drain.pins_done, max: drain.pins_done + drain.pins_left });
  return [h("p", text), bar, drain.waiting.map((waiting) => h("small", `${count(waiting.pins, "pin")}: ${waiting.reason}`))];
}

function space({ peers }) {
  const max = Math.max(1, ...peers.map((peer) => peer.free_bytes ?? 0));
  const bar = (value) => value != null && h("progress", { "aria-label": "Free space, compared with the other peers", value, max });
  const rows = peers.toSorted(byName).map((peer) => [h("span.text", peerName(peer)), badge(peer.state), bytes(peer.free_bytes), bar(peer.free_bytes)]);
  return card("Free space per peer", table(["Peer", "State", "Free", ""], rows));
}
