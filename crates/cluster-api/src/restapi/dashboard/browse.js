// Browsing and downloading the content of a pin, with the login. A path is the pin's CID and the names below it.
import { groups, pinOf, request, url } from "./api.js";
import { button, bytes, failure, h, part, pinName, plain, show, table } from "./dom.js";

const ENTRIES_AT_ONCE = 500;
const SAVING_TIME = 60_000; // No event says when the browser has begun to save a blob.

/** @param {Page} page */
export function browse({ query, signal }) {
  const cid = query.get("cid") ?? "", path = [cid, ...(query.get("path") ?? "").split("/").filter(Boolean)];
  const root = h("div", h("p.muted", "Loading…"));
  const load = async (/** @type {number} */ limit) => {
    const found = await entries(path, limit + 1, signal), pin = (await pinOf(cid)) ?? { cid, name: "" }, names = [pinName(pin), ...path.slice(1)];
    const isFile = found[0]?.cid === cid, sorted = found.slice(0, limit).sort(foldersFirst);
    const rows = isFile ? [cells({ ...found[0], name: pin.name || cid }, path)] : sorted.map((entry) => cells(entry, [...path, entry.name]));
    const trail = names.map((name, i) => (i < names.length - 1 ? [folderLink(name, path.slice(0, i + 1)), " / "] : name));
    show(root, h("div.title", h("h1", trail), !isFile && button("Download folder", () => download(path, names[names.length - 1], "directory"))),
      h("section.card", rows.length > 0 ? h("div.files", table(["Name", "Size", ""], rows)) : h("p", "This folder is empty."),
        found.length > limit && h("div.row", button("Show more", () => load(2 * limit)))));
  };
  load(ENTRIES_AT_ONCE).catch((error) => show(root, failure(error)));
  return root;
}

/** @param {Named} named */
export async function downloadPin({ cid, name }) {
  // Anything but a folder is listed as its own entry.
  const [first] = await entries([cid], 1);
  await download([cid], name || cid, first?.cid === cid ? first.type : "directory");
}

/** @param {Entry} a @param {Entry} b */
const foldersFirst = (a, b) => Number(b.type === "directory") - Number(a.type === "directory") || a.name.localeCompare(b.name, undefined, { numeric: true });

/** @param {string} label @param {string[]} path */
const folderLink = (label, path) => h("a.text", { href: url("#browse", { cid: path[0], path: path.slice(1).join("/") }) }, label);

/** @param {Entry} entry @param {string[]} path */
function cells({ name, type, size }, path) {
  return [
    type === "directory" ? folderLink(`${name}/`, path) : h("span.text", name), bytes(size),
    type === "data" ? h("small", "not a file") : button("Download", () => download(path, name, type), "link"),
  ];
}

/** @param {string[]} path */
function encoded(path) {
  // Browsers resolve these, however they are escaped, and would call another route.
  if (path.some((name) => /^\.\.?$/.test(name))) throw new Error('A path with "." or ".." cannot be opened in a browser.');
  return `ipfs/${path.map(encodeURIComponent).join("/")}`;
}

/**
 * Reads a folder until it has at least `wanted` entries.
 * @param {string[]} path @param {number} wanted @param {AbortSignal} [signal]
 */
async function entries(path, wanted, signal) {
  const found = /** @type {Entry[]} */ ([]);
  for await (const group of groups(await request("GET", `ls/${encoded(path)}`, { signal }))) if (found.push(...group) >= wanted) break;
  return found;
}

/**
 * A link cannot carry the login, so the content is fetched first. That continues while other pages are shown.
 * @param {string[]} path @param {string} name @param {string} type
 */
async function download(path, name, type) {
  const format = type === "file" ? undefined : "tar", filename = plain(format ? `${name}.tar` : name), transfer = new AbortController();
  const bar = h("progress", { "aria-label": "Download" }), received = h("small");
  const view = h("div", h("div", filename), bar, h("div.title", received, button("Cancel", () => transfer.abort(), "link")));
  const tray = part("#downloads");
  tray.append(view);
  try {
    const response = await request("GET", `content/${encoded(path)}`, { query: { format }, signal: transfer.signal });
    const total = Number(response.headers.get("Content-Length"));
    let done = 0;
    const counter = new TransformStream({
      transform(chunk, next) {
        received.textContent = bytes((done += chunk.length));
        if (total) bar.value = done / total;
        next.enqueue(chunk);
      },
    });
    // With this type, the blob cannot become a page of this origin.
    const blob = await new Response(response.body?.pipeThrough(counter), { headers: { "Content-Type": "application/octet-stream" } }).blob();
    const href = URL.createObjectURL(blob);
    h("a", { href, download: filename }).click();
    setTimeout(() => URL.revokeObjectURL(href), SAVING_TIME);
  } catch (cause) {
    if (transfer.signal.aborted) return;
    throw cause instanceof TypeError ? new Error(`The download of ${filename} was interrupted. Retry, or use ipfs-cluster-ctl get.`, { cause }) : cause;
  } finally {
    view.remove();
  }
}
