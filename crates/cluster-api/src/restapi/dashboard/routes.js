// The routes that the visitor can use, with forms that call them. A link to the page `/api` could not carry the login.
import { can, cluster, get, request } from "./api.js";
import { failure, field, h, plain, sentence, show } from "./dom.js";

const SHOWN_MAX = 200_000; // Characters. A list can have millions of lines.
/** The pages for routes that need files or the password. */
const PAGES = new Map([["POST /add", "Add"], ["POST /token", "Account"], ["POST /tokens", "Account"], ["POST /password", "Account"]]);

/** @param {Page} page */
export function routes({ signal }) {
  const root = h("section.card", h("p.muted", "Loading…"));
  let call = new AbortController();
  // A response can be endless, so each call ends the one before.
  const nextSignal = () => (call.abort(), AbortSignal.any([signal, (call = new AbortController()).signal]));
  get("openapi.json", { signal }).then(({ paths }) => {
    show(root, Object.keys(paths).sort().map((path) => Object.entries(paths[path]).map(([method, about]) => route(method.toUpperCase(), path, about, nextSignal))));
  }, (error) => show(root, failure(error)));
  return [h("h1", "REST API"), root];
}

/** @param {string} method @param {string} path @param {Operation} about @param {() => AbortSignal} nextSignal */
function route(method, path, about, nextSignal) {
  if (!can(about["x-role"] ?? "read") || (cluster.session.tenant && !about["x-tenants"])) return null;
  const target = h("input", { value: path, pattern: "/[^\\{\\}]*", title: "Replace the names in braces", required: true }), body = h("textarea"), out = h("pre");
  const page = PAGES.get(`${method} ${path}`);
  const form = h("form.stack", h("dl", about.parameters.map(({ name, description = "" }) => [h("dt", h("code", name)), h("dd", sentence(description))])),
    page ? h("a", { href: `#${page.toLowerCase()}` }, `Use the page ${page}`) : [field("Path and query", target), about.requestBody && field("Body", body), h("div", h("button", "Send")), out]);
  form.addEventListener("submit", (event) => {
    event.preventDefault();
    const signal = nextSignal();
    request(method, `.${target.value}`, { body: body.value || undefined, signal }).then((response) => print(response, out)).catch((error) => signal.aborted || show(out, failure(error)));
  });
  return h("details.route", h("summary", h("code", `${method} ${path}`), " ", h("span.muted", about.summary)), form);
}

/** @param {Response} response @param {Element} out */
async function print(response, out) {
  const reader = response.body?.pipeThrough(new TextDecoderStream()).getReader();
  show(out, `${response.status} ${response.statusText}\n`);
  for (let left = SHOWN_MAX, chunk; reader && !(chunk = await reader.read()).done; left -= chunk.value.length) {
    out.append(plain(chunk.value.slice(0, left)));
    if (chunk.value.length > left) return reader.cancel().then(() => out.append("\n… truncated"));
  }
}
