// The first page: the state of the cluster at a glance.
import { can, cluster, get } from "./api.js";
import { exampleButton, pinButton } from "./details.js";
import { badge, byName, bytes, card, count, gauge, h, peerName, sentence, show, table, throttled, timeLeft, tone } from "./dom.js";

const MEANINGS = {
  ok: "All members are present, and no pin lacks copies.",
  degraded: "Something needs attention. No content is lost.",
  critical: "Some content is not available, or the pinset cannot be changed.",
};

/** @param {Page} page */
export function overview({ on, signal }) {
  const root = h("div", h("p.muted", "Asking the peers…"));
  let spaces = /** @type {Record<string, Space>} */ ({});
  const render = () => {
    const { health } = cluster;
    if (health) show(root, [summary, warnings, figures, welcome, errors, transfers, space].map((part) => part(health, spaces)));
  };
  const measure = throttled(async () => {
    spaces = await get("health/space", { signal });
    render();
  });
  on("health", render);
  on("health", measure);
  render();
  measure();
  return root;
}

function warnings() {
  const { warnings } = cluster.session;
  return warnings.length > 0 && h("section.card.warnings", h("h2.warn", "Check this peer's configuration"), h("ul", warnings.map((text) => h("li", sentence(text)))));
}

/** @param {Health} health */
function summary({ status, problems }) {
  const list = problems.length > 0 && h("ul", problems.map((problem) => h("li", sentence(problem))));
  return card(null, h("small", "State of the cluster"), h(`h1.word.${tone(status)}`, status), h("p", MEANINGS[status]), list);
}

/** @param {Health} health @param {Record<string, Space>} spaces */
function figures({ pins, peers, below_minimum: below }, spaces) {
  const sum = (/** @type {"used_bytes" | "total_bytes"} */ key) => Object.values(spaces).reduce((total, space) => total + (space?.[key] ?? 0), 0);
  /** @param {string} label @param {string | number} value @param {string} [style] @param {unknown} [more] */
  const figure = (label, value, style = "", more) => h("div.card", h("small", label), h(`strong.${style}`, value.toLocaleString()), more);
  const present = peers.filter((peer) => peer.state !== "missing").length;
  return h("div.figures",
    figure("Pins", pins),
    figure("Peers present", `${present} of ${peers.length}`, present < peers.length ? "warn" : ""),
    figure("Pins lacking copies", below.pins, below.pins > 0 ? "warn" : "", below.example && exampleButton(below.example, "Show the oldest")),
    h("div.card", h("small", "Space used"), sum("total_bytes") > 0 ? gauge("Space used", sum("used_bytes"), sum("total_bytes"), bytes) : h("strong", "–")));
}

/** @param {Health} health */
function welcome({ pins }) {
  const advice = can("pin") && [h("p", "Drop a file or a folder anywhere on this page."), h("div.row", h("a.button.primary", { href: "#add" }, "Add content"))];
  return pins === 0 && card("Nothing is pinned yet", advice);
}

/** @param {Health} health */
function errors({ errors }) {
  const rows = errors.map((error) => [h("span.text", sentence(error.reason)), error.pins.toLocaleString(), pinButton({ cid: error.example })]);
  const all = h("a", { href: "#pins?status=error,unexpectedly_unpinned" }, "Show all pins with errors");
  return rows.length > 0 && card("Errors by cause", table(["Cause", "Pins", "Example"], rows), all);
}

/** @param {Health} health */
function transfers({ copying, drains }) {
  const copies = copying.copies > 0 &&
    h("p", `${count(copying.copies, "copy", "copies")} in progress, ${bytes(copying.bytes_fetched)} fetched, ${timeLeft(copying.seconds_left)}.`);
  return (copies || drains.length > 0) && card("Transfers", copies, drains.map(drainProgress));
}

/** @param {Drain} drain */
export function drainProgress(drain) {
  if (drain.state === "drained" && drain.only_copies > 0) return h("p", `${peerName(drain)} is drained, but its IPFS daemon has ${count(drain.only_copies, "pin")} that the pinset lacks. No other peer has copied that content.`);
  if (drain.state === "drained") return h("p", `${peerName(drain)} is drained. It can be switched off or removed.`);
  const text = `Draining ${peerName(drain)}: ${count(drain.pins_left, "pin")} to move, ${bytes(drain.bytes_per_second)}/s, ${timeLeft(drain.seconds_left)}.`;
  const bar = h("progress", { "aria-label": "Pins moved", value: drain.pins_done, max: drain.pins_done + drain.pins_left });
  return [h("p", text), bar, drain.waiting.map((waiting) => h("small", waiting.pins ? `${count(waiting.pins, "pin")}: ${waiting.reason}` : waiting.reason))];
}

/** @param {Space} space */
export const spaceGauge = (space) => (space?.used_bytes == null ? "–" : gauge("Space used", space.used_bytes, space.total_bytes, bytes));

/** @param {Health} health @param {Record<string, Space>} spaces */
function space({ peers }, spaces) {
  const rows = peers.toSorted(byName).map((peer) => [h("span.text", peerName(peer)), badge(peer.state), spaceGauge(spaces[peer.peer]), bytes(peer.free_bytes)]);
  return card("Space per peer", table(["Peer", "State", "Used", "Free"], rows));
}
