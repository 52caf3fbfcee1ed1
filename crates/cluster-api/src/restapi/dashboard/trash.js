// The trash: removed and expired pins.
import { can, cluster, list } from "./api.js";
import { pinButton } from "./details.js";
import { badge, button, field, h, ownerNote, pager, pinName, select, show, table, throttled, time } from "./dom.js";
import { dryRun, removalOf, restore } from "./restore.js";
import { Selected } from "./selection.js";

const PAGE_SIZE = 50;

/** @param {Page} page */
export function trash({ on, signal }) {
  const user = h("input", { type: "search", autocapitalize: "none" }), root = h("section.card", h("p.muted", "Loading…"));
  const since = select({ "": "any time", "1h": "the last hour", "24h": "the last 24 hours" });
  let cursors = /** @type {string[]} */ ([]), rows = /** @type {Removed[]} */ ([]), remains = new Map();
  const filter = () => ({ user: user.value.trim(), since: since.value });
  const query = () => ({ ...filter(), before: cursors.at(-1), limit: PAGE_SIZE + 1 });
  const selected = new Selected((/** @type {Removed} */ removed) => removed.number, render);
  const run = async (/** @type {Query[]} */ queries) => (await restore(queries)) && selected.clear();

  /**
   * The entries are those of one removal, one for each owner.
   * @param {Removed[]} entries
   */
  function cells(entries) {
    const [removed] = entries, { pin } = entries.find(({ owner }) => !owner) ?? removed;
    const owners = !cluster.session.tenant && ownerNote(entries);
    return [
      h("div.check", can("pin") && selected.box(`Select ${pinName(pin)}`, [removed]), h("div", pinButton(pin), h("small", h("code", pin.cid)), owners)),
      [time(removed.removed_at), removed.user && h("small", `by ${removed.user}`)],
      remains.has(pin.cid) ? badge(remains.get(pin.cid)) : "–",
      can("pin") && button("Restore", () => run([removalOf(removed)])),
    ];
  }

  function render() {
    const removals = [...Map.groupBy(rows.slice(0, PAGE_SIZE), (removed) => removed.pin.cid + removed.removed_at).values()];
    const turner = pager(cursors, rows.length > PAGE_SIZE ? `${rows[PAGE_SIZE - 1].number}` : null, turn);
    all.disabled = rows.length === 0;
    if (rows.length === 0) return show(root, h("p", user.value || since.value || cursors.length ? "No removed pins found." : "The trash is empty."), turner);
    const action = h("span.actions", button("Restore selected", () => run(selected.items.map(removalOf)), "primary"));
    show(root, can("pin") && selected.bar(removals.map(([first]) => first), action), table(["Pin", "Removed", "Content", ""], removals.map(cells)), turner);
  }

  /** @param {string[]} next */
  function turn(next) {
    cursors = next;
    scrollTo(0, 0);
    refresh();
  }

  const all = button("Restore all", () => run([{ ...filter(), all: true }]));
  const check = throttled(async () => {
    remains = new Map((await dryRun({ ...query(), all: true }, signal)).map(({ cid, content }) => [cid, content]));
    render();
  });
  const refresh = throttled(async () => {
    ({ rows } = await list("trash", { query: query(), signal }));
    render();
    if (can("pin") && rows.length > 0) check();
  });
  const oninput = () => (selected.clear(), turn([]));
  on("events", refresh);
  refresh();
  return [
    h("h1", "Trash"),
    h("section.card", h("div.row", { oninput }, field("Removed by", user), field("Removed in", since), can("pin") && all),
      h("small", "Removed and expired pins keep their options here. A garbage collection can delete their content.")),
    root,
  ];
}
