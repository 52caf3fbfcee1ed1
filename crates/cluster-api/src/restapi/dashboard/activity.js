// The latest events of the change feed.
import { cluster } from "./api.js";
import { badge, h, short, show, table, throttled, time } from "./dom.js";
import { pinButton } from "./pins.js";

export function activity({ on }) {
  const root = h("section.card");
  const render = throttled(async () => {
    const rows = cluster.events.toReversed().map(cells);
    show(root, rows.length > 0 ? table(["Time", "Event", "Subject", "Details"], rows) : h("p", "Nothing has happened yet."));
  });
  on("events", render);
  render();
  return [h("h1", "Activity"), root];
}

function cells({ type, timestamp, cid, peer, name, detail }) {
  const at = peer && (cluster.health?.peers.find((member) => member.peer === peer)?.peername || short(peer));
  const subject = cid ? pinButton(cid, name) : h("span.text", name ?? at);
  return [time(timestamp), badge(type.split(".")[1], type.replace(".", " ")), subject, detail && h("span.text", at && `${at}: `, detail)];
}
