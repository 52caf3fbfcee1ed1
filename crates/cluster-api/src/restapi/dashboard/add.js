// Adding files and folders, and pinning lists of CIDs. Uploads continue while other pages are shown.
import { authHeaders, cluster, gatewayLink, get, groups, request, reworded, url } from "./api.js";
import { contentButtons } from "./details.js";
import { button, bytes, card, count, failure, field, h, notify, show, throttled } from "./dom.js";
import { isInProgress, statuses } from "./status.js";
import { usage } from "./usage.js";

/** @typedef {{ path: string, file?: File }} Part A file or a folder. */

const ERRORS_SHOWN = 20;
const name = h("input", { placeholder: "the file name" });
const copies = h("input", { type: "number", min: 1, placeholder: "default" });
const uploads = h("div");
const unfinished = new Map(); // The CID and the status line of each upload that is not pinned everywhere yet.
let queue = Promise.resolve(), running = 0;

/** @param {Page} page */
export function add({ on }) {
  /** @param {string} label @param {object} attributes */
  const chooser = (label, attributes) => {
    const onchange = () => {
      enqueue([...(input.files ?? [])].map((file) => ({ path: file.webkitRelativePath || file.name, file })));
      input.value = "";
    };
    const input = h("input", { type: "file", hidden: true, onchange, ...attributes });
    return [input, button(label, () => input.click())];
  };
  const list = h("textarea", { rows: 4, spellcheck: "false" }), outcome = h("div", { role: "status" });
  on("health", refreshStatuses);
  refreshStatuses();
  return [
    h("h1", "Add content"),
    usage(on),
    card(null, h("div.row", field("Name", name), field("Copies", copies))),
    h("section.card.drop", h("h2", "Drop files and folders here"), h("small", "Each becomes a pin. Hidden files in folders are skipped."),
      h("div.row", chooser("Choose files", { multiple: true }), chooser("Choose a folder", { webkitdirectory: true }))),
    uploads,
    card("Pin content that is in IPFS already", field("CIDs, one per line, or a table with the columns cid and name", list),
      h("div.row", button("Pin", () => pinList(list.value, outcome).catch((error) => show(outcome, failure(error))), "primary")), outcome),
  ];
}

export function acceptDrops() {
  const hasFiles = (/** @type {DragEvent} */ event) => Boolean(event.dataTransfer?.types.includes("Files"));
  addEventListener("dragover", (event) => document.body.classList.toggle("dragging", hasFiles(event)) && event.preventDefault());
  addEventListener("dragleave", () => document.body.classList.remove("dragging"));
  addEventListener("beforeunload", (event) => running > 0 && event.preventDefault());
  addEventListener("drop", (event) => {
    if (!hasFiles(event)) return;
    event.preventDefault();
    document.body.classList.remove("dragging");
    location.hash = "#add";
    const entries = [...(event.dataTransfer?.items ?? [])].flatMap((item) => item.webkitGetAsEntry() ?? []);
    Promise.all(entries.map(walk)).then((found) => enqueue(found.flat()), (error) => notify(`Cannot read the files: ${error.message}`));
  });
}

/**
 * The path of an entry and of everything in it; files come with their content.
 * @param {FileSystemEntry} entry @returns {Promise<Part[]>}
 */
async function walk(entry) {
  const path = entry.fullPath.slice(1);
  if (entry.isFile) return [{ path, file: await new Promise((...done) => /** @type {FileSystemFileEntry} */ (entry).file(...done)) }];
  const reader = /** @type {FileSystemDirectoryEntry} */ (entry).createReader(), found = [[{ path }]];
  // A call returns at most 100 entries.
  for (let some; (some = await new Promise((...done) => reader.readEntries(...done))).length; ) {
    for (const child of some) if (!child.name.startsWith(".")) found.push(await walk(child));
  }
  return found.flat();
}

/**
 * Uploads one top-level entry after the other.
 * @param {Part[]} entries
 */
function enqueue(entries) {
  for (const [root, parts] of Map.groupBy(entries, ({ path }) => path.split("/")[0])) {
    const query = { name: name.value || root, replication: copies.value, "stream-channels": false };
    const view = h("div", h("p.muted", "Waiting…"));
    uploads.prepend(card(query.name, view));
    running += 1;
    queue = queue.then(() => upload(parts, query, view)).then((cid) => finish({ cid, name: query.name }, view), (error) => show(view, failure(error))).finally(() => (running -= 1));
  }
}

/**
 * A multipart body in which the entries of each folder follow it. Browsers cannot put folders into a `FormData`.
 * @param {Part[]} entries
 */
function multipart(entries) {
  const boundary = crypto.getRandomValues(new Uint32Array(4)).join("-"), files = new Map();
  for (const { path, file } of entries) {
    const names = path.split("/");
    names.forEach((_, i) => files.set(names.slice(0, i + 1).join("\0"), i === names.length - 1 && file));
  }
  const parts = [...files.keys()].filter((key) => !key.includes("\0.")).sort().flatMap((key) => [
    `--${boundary}\r\nContent-Disposition: form-data; name="file"; filename*=UTF-8''${encodeURIComponent(key.replaceAll("\0", "/")).replace(/[()']/g, escape)}\r\n`,
    `Content-Type: application/${files.get(key) ? "octet-stream" : "x-directory"}\r\n\r\n`, files.get(key) || "", "\r\n",
  ]);
  return new Blob([...parts, `--${boundary}--\r\n`], { type: `multipart/form-data; boundary=${boundary}` });
}

/**
 * Returns the root's CID. `fetch` does not report the progress of an upload.
 * @param {Part[]} entries @param {Query} query @param {Element} view
 */
function upload(entries, query, view) {
  const xhr = new XMLHttpRequest(), bar = h("progress", { "aria-label": "Upload" }), sent = h("small");
  show(view, bar, sent, h("div.row", button("Cancel", () => xhr.abort())));
  xhr.open("POST", url("add", query));
  xhr.responseType = "json";
  Object.entries(authHeaders()).forEach((header) => xhr.setRequestHeader(...header));
  xhr.upload.onprogress = ({ loaded, total }) => {
    bar.value = loaded / total;
    sent.textContent = `${bytes(loaded)} of ${bytes(total)}`;
  };
  return new Promise((resolve, reject) => {
    const hint = cluster.usage?.quota_bytes ? " Check that it fits into your quota." : "";
    xhr.onabort = () => reject(new Error("The upload was cancelled."));
    const reason = () => xhr.response?.message ?? (xhr.status ? `The server answered with status ${xhr.status}.` : `The upload was interrupted.${hint}`);
    xhr.onloadend = () => (xhr.status === 200 && xhr.response ? resolve(xhr.response.at(-1).cid) : reject(new Error(reworded(reason()))));
    xhr.send(multipart(entries));
  });
}

/** @param {Named} pin @param {Element} view */
function finish(pin, view) {
  const line = h("p");
  show(view, h("code", gatewayLink(pin.cid) || pin.cid), line, h("div.row", contentButtons(pin)));
  unfinished.set(line, pin.cid);
  refreshStatuses();
}

const refreshStatuses = throttled(async () => {
  for (const [line, cid] of unfinished) {
    const pin = await get(`pins/${cid}`);
    show(line, statuses(pin));
    if (Object.values(pin.peer_map).every((at) => ["pinned", "remote"].includes(at.status))) unfinished.delete(line);
    else if (isInProgress(pin) && line.isConnected && !document.hidden) refreshStatuses();
  }
});

/** @param {string} body @param {Element} outcome */
async function pinList(body, outcome) {
  const response = await request("POST", "pins", { body, query: { name: name.value, replication: copies.value } });
  let lines = 0, failed = /** @type {{ line: number, error: string }[]} */ ([]);
  for await (const results of groups(response)) {
    lines += results.length;
    failed = failed.concat(results.filter((result) => result.error));
    show(outcome, h("p", `${count(lines - failed.length, "pin")} added, ${count(failed.length, "line")} failed. `, h("a", { href: "#pins" }, "Show pins")),
      failed.slice(0, ERRORS_SHOWN).map(({ line, error }) => h("p.bad", `Line ${line}: ${reworded(error)}`)));
  }
}
