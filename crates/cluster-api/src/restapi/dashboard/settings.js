// The settings of the cluster, and the peers that differ.
import { cluster, get, request } from "./api.js";
import { ask } from "./dialogs.js";
import { badge, button, card, count, field, h, peerName, show, table, throttled } from "./dom.js";

/** @param {unknown} value */
const bare = (value) => (typeof value === "string" ? value : JSON.stringify(value));

/** @param {Record<string, string | null>} change */
const send = (change) => request("PATCH", "config", { body: JSON.stringify(change) });

/** @param {Page} page */
export function settings({ signal }) {
  const root = h("div", h("p.muted", "Loading…"));
  const refresh = throttled(async () => {
    /** @type {SettingsReport} */
    const report = await get("config", { signal });
    const rows = report.settings.map((setting) => cells(setting, report.settings.filter(({ group }) => group === setting.group), refresh));
    show(root, tooFewPeers(report.settings), report.unanswered.map((member) => h("p.bad", `${peerName(member)}: ${member.value}`)), table(["Key", "Value", "Origin", ""], rows));
  });
  refresh();
  return [h("h1", "Settings"), card(null, root, h("small", "A setting applies at all peers without a restart, and wins over their service.json."))];
}

/** @param {Setting[]} settings */
function tooFewPeers(settings) {
  const minimum = Number(settings.find(({ key }) => key === "cluster.replication_factor_min")?.value);
  const present = cluster.health?.peers.filter(({ state }) => state === "present").length ?? Infinity;
  return minimum > present && h("p.bad", `New pins need ${minimum} copies, so they fail while the cluster has only ${count(present, "peer")}.`);
}

/** @param {Setting} setting @param {Setting[]} group @param {() => unknown} refresh */
function cells({ key, value, origin, differs }, group, refresh) {
  return [
    h("span.text", key),
    h("div", h("span.text", bare(value)), differs.map((member) => h("p.bad", `at ${peerName(member)}: ${bare(member.value)}`))),
    badge(origin),
    h("div.row.end", button("Edit", () => edit(group).then(refresh)), origin === "cluster" && button("Unset", () => unset(group).then(refresh))),
  ];
}

/** @param {Setting[]} group */
function edit(group) {
  const inputs = group.map(({ value, is_secret }) => h("input", { value: is_secret ? "" : bare(value), required: is_secret, autocomplete: "off" }));
  const save = async () => {
    const fields = group.map(({ key, value, is_secret }, at) => ({ key, text: inputs[at].value.trim(), shown: is_secret ? null : bare(value) }));
    // Somebody else can have changed the other keys since this page was loaded.
    const changed = fields.filter(({ text, shown }) => text !== shown);
    // Without a change, the values of this peer become those of the cluster.
    const sent = changed.length > 0 || group[0].origin === "cluster" ? changed : fields;
    if (sent.length > 0) await send(Object.fromEntries(sent.map(({ key, text }) => [key, text])));
  };
  return ask("Change at all peers", group.map(({ key }, at) => field(key, inputs[at])), "Save", save);
}

/** @param {Setting[]} group */
function unset(group) {
  const text = h("p", `Each peer then takes ${group.map(({ key }) => key).join(" and ")} from its own service.json.`);
  return ask("Remove the setting?", text, "Remove", () => send({ [group[0].key]: null }));
}
