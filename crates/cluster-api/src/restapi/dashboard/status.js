// The status of a pin at its peers.
import { cluster } from "./api.js";
import { badge, byName, count, peerName } from "./dom.js";

/**
 * A badge for each peer that should hold the pin; with many peers, for each status. Missing members need no `peer_map`.
 * @param {Status} _ }
 */
export function statuses({ allocations, peer_map: reported = {} }) {
  const missing = cluster.health?.peers.filter((member) => member.state === "missing") ?? [];
  const isAllocated = (/** @type {Peer} */ { peer }) => !allocations?.length || allocations.includes(peer);
  const others = Object.entries(reported).map(([peer, at]) => ({ peer, ...at })).filter((at) => !missing.some(({ peer }) => peer === at.peer));
  const holders = others.filter((at) => (at.status === "cluster_error" ? isAllocated(at) : at.status !== "remote")).sort(byName);
  const badges = holders.length <= 4
    ? holders.map((at) => badge(at.status, `${peerName(at)}: ${statusText(at.status)}`))
    : [...Map.groupBy(holders, (at) => at.status)].map(([status, all]) => badge(status, `${count(all.length, "peer")}: ${statusText(status)}`));
  return [badges, missing.filter(isAllocated).map((member) => badge("missing", `${peerName(member)} is missing`))];
}

/** @param {string} status */
export const statusText = (status) => (status === "cluster_error" ? "no answer" : status);

/**
 * Whether the status will change soon, which causes no event.
 * @param {Status} pin
 */
export const isInProgress = (pin) => Object.values(pin.peer_map ?? {}).some((at) => /pinning|queued/.test(at.status));

/** @param {Status} pin */
export const sizeOf = (pin) => Object.values(pin.peer_map ?? {}).find((at) => at.status === "pinned" && at.progress?.bytes)?.progress?.bytes;
