// The details of one pin, which can be in the trash. With `owner`, it is that tenant's pin.
import { can, cluster, gatewayLink, get, list, pinOf, request, url } from "./api.js";
import { downloadPin } from "./browse.js";
import { dialog } from "./dialogs.js";
import { badge, button, byName, copy, h, notify, peerName, pinName, sentence, show, table, throttled, time } from "./dom.js";
import { copiesOf, edit, unpin } from "./edit.js";
import { removalOf, restore } from "./restore.js";
import { statuses, statusText } from "./status.js";

/** @param {Named} pin @param {string} [owner] */
export const pinButton = (pin, owner) => button(pinName(pin), () => details(pin, owner), "link");

/** @param {string} cid @param {string} label */
export const exampleButton = (cid, label) => button(label, () => details({ cid }), "link");

/** @param {Named} pin */
export function contentButtons(pin) {
  const link = gatewayLink(pin.cid);
  return [
    button("Download", () => downloadPin(pin)), h("a.button", { href: url("#browse", { cid: pin.cid }) }, "Browse"),
    link && [h("a.button", { href: link, target: "_blank", rel: "noreferrer" }, "Open"), button("Copy link", () => copy(link, "Link"))],
  ];
}

/** @param {Named} named @param {string} [owner] */
function details({ cid, name }, owner) {
  const head = h("div"), holders = h("div"), actions = h("span.actions"), query = { owner };
  const opened = dialog("Details of a pin", head, holders, h("div.row", button("Close", () => opened.close()), actions));
  const retry = () => request("POST", `pins/${cid}/recover`, { query }).then(() => notify("Retrying failed copies.")).then(refresh);
  // A missing peer delays only this part.
  const explain = throttled(async () => show(holders, explained(await get(`pins/${cid}/explain`, { query }))));
  /** @type {Pin | undefined} */
  let pin;
  const refresh = throttled(async () => {
    pin = await pinOf(cid, owner);
    const [removed] = pin ? [] : (await list("trash", { query: { cid, owner, limit: 1 } })).rows, known = pin ?? removed?.pin;
    show(head, h("h2", (known ? known.name : name) || "Pin without a name"), h("code", cid),
      pin ? h("div.row", contentButtons(pin)) : h("p.warn", removal(removed)), known && facts(known));
    holders.hidden = !pin;
    if (!pin) return show(actions, removed && can("pin") && button("Restore", () => restore([{ ...removalOf(removed), owner }]), "primary"));
    show(actions, can("pin") && [button("Edit", () => pin && edit([pin], owner)), button("Retry", retry),
      button("Unpin", async () => pin && (await unpin([pin], owner)) && opened.close(), "bad")]);
    if (!holders.firstChild) show(holders, statuses(pin), h("p.muted", "Asking the peers…"));
    explain();
  });
  cluster.addEventListener("events", refresh);
  cluster.addEventListener("health", explain);
  opened.addEventListener("close", () => {
    cluster.removeEventListener("events", refresh);
    cluster.removeEventListener("health", explain);
  });
  refresh();
}

/** @param {Removed} [removed] */
function removal(removed) {
  if (!removed) return "This is neither pinned nor in the trash.";
  return `In the trash since ${time(removed.removed_at)}${removed.user ? `, removed by ${removed.user}` : ""}.`;
}

/** @param {Pin} pin */
function facts(pin) {
  const all = [["Copies", copiesOf(pin)], ["Created", time(pin.timestamp)], ["Expires", time(pin.expire_at, "never")], ...Object.entries(pin.metadata ?? {})];
  return h("dl", all.map(([label, value]) => [h("dt", label), h("dd", value)]));
}

/** @param {Explanation} explanation */
function explained({ summary, peers, checked_at: checked }) {
  const rows = peers.toSorted(byName).map((at) => [
    peerName(at), badge(at.status, statusText(at.status)), time(checked[at.peer], at.status === "pinned" && !cluster.session.tenant ? "not yet" : "–"),
    (at.advice || at.error) && h("span.text", sentence(at.advice ?? ""), at.error && h("small", at.error)),
  ]);
  return [h("p", sentence(summary)), table(["Peer", "Status", "Last check", ""], rows)];
}
