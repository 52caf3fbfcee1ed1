// What a tenant uses of their quota.
import { cluster } from "./api.js";
import { bytes, count, gauge, h, show } from "./dom.js";

/** @param {Page["on"]} on */
export function usage(on) {
  if (!cluster.session.tenant) return null;
  const root = h("div.figures"), render = () => cluster.usage && show(root, figures(cluster.usage));
  on("health", render);
  render();
  return root;
}

/** @param {Usage} used */
function figures(used) {
  const unknown = used.pins_without_size > 0 && h("small", `The size of ${count(used.pins_without_size, "pin")} is not known yet.`);
  return [
    h("div.card", h("small", "Storage"), gauge("Storage", used.bytes, used.quota_bytes, bytes), unknown),
    h("div.card", h("small", "Pins"), gauge("Pins", used.pins, used.quota_pins)),
  ];
}
