// The jobs and the workers of all members.
import { can, get, request } from "./api.js";
import { ask } from "./dialogs.js";
import { badge, button, bytes, card, h, peerName, sentence, show, table, throttled, time, timeLeft } from "./dom.js";

/** @param {Page} page */
export function jobs({ signal }) {
  const list = h("div", h("p.muted", "Loading…")), workers = h("div");
  const refresh = throttled(async () => {
    /** @type {JobsReport} */
    const report = await get("jobs", { signal });
    const rows = report.jobs.reverse().sort((a, b) => Number(b.state === "running") - Number(a.state === "running")).map((job) => cells(job, refresh));
    const warnings = report.unanswered.map((member) => h("p.bad", `${peerName(member)}: ${member.value}`));
    show(list, warnings, rows.length > 0 ? table(["Job", "Peer", "State", "Progress", ""], rows) : h("p.muted", "No job has run yet."));
    show(workers, table(["Worker", "Peer", "Last success", "Last error"], report.workers.sort((a, b) => b.failures - a.failures).map(workerCells)));
  });
  // Progress has no events.
  const timer = setInterval(() => document.hidden || refresh(), 2000);
  signal.addEventListener("abort", () => clearInterval(timer));
  refresh();
  return [h("h1", "Jobs"), card(null, list), card("Workers", workers)];
}

/** @param {Job} job @param {() => unknown} refresh */
function cells(job, refresh) {
  const stop = () => ask("Stop this job?", h("p", "What it has done so far stays."), "Stop the job", () => request("DELETE", `jobs/${job.id}`)).then(refresh);
  return [
    h("div", h("span.text", `${job.kind.replace("_", " ")} ${job.subject}`), h("p.muted", time(job.started_at), job.user && ` by ${job.user}`)),
    peerName(job),
    badge(job.state),
    h("div", progress(job), job.problems.map((problem) => h("p.text.muted", sentence(problem)))),
    h("div.row.end", job.state === "running" && can("admin") && button("Stop", stop)),
  ];
}

/** @param {Job} job */
function progress(job) {
  const things = ["verify", "rebalance"].includes(job.kind) ? "copies" : "pins";
  return [
    job.kind !== "upload" && `${job.pins}${job.pins_total ? ` of ${job.pins_total}` : ""} ${things}`,
    `${bytes(job.bytes)}${job.bytes_total ? ` of ${bytes(job.bytes_total)}` : ""}`,
    `${bytes(job.bytes_per_second)}/s`,
    job.seconds_left && timeLeft(job.seconds_left),
  ].filter(Boolean).join(", ");
}

/** @param {WorkerReport} worker */
function workerCells(worker) {
  const error = h(worker.failures > 0 ? "span.text.bad" : "span.text.muted", `${time(worker.last_error_at)} ${worker.last_error}`);
  return [worker.name, peerName(worker), time(worker.last_success_at), error];
}
