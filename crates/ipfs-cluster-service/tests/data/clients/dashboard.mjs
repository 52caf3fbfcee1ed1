// Uses the dashboard of the first of three peers. Lines on standard output ask the test to stop and start peers.
import assert from "node:assert/strict";
import { once } from "node:events";
import fs from "node:fs";
import path from "node:path";
import { context, go, heading, logIn, page, press, row, run, see, shoot, url } from "./browser.mjs";

const MARKUP = "<b>bold</b> & \"more\"";
const order = (line) => (console.log(line), once(process.stdin, "data"));

async function addsFolders() {
  fs.mkdirSync("holiday/day 1", { recursive: true });
  for (const name of ["day 1/it's 100% Köln.txt", "day 1.txt", ".secret"]) fs.writeFileSync(`holiday/${name}`, name);
  await go("Add");
  const [chooser] = await Promise.all([page.waitForEvent("filechooser"), press("Choose a folder")]);
  await chooser.setFiles("holiday");
  await press("Copy link");
  await see("Link copied");
  await see("peer1: pinned");
  const link = await page.evaluate(() => navigator.clipboard.readText());
  assert.equal(await (await fetch(`${link}/${encodeURI("day 1/it's 100% Köln.txt")}`)).text(), "day 1/it's 100% Köln.txt");
  assert.equal((await fetch(`${link}/.secret`)).status, 404);

  fs.mkdirSync("reports");
  for (let i = 0; i < 120; i++) fs.writeFileSync(`reports/${i}.txt`, `${i}`.repeat(1000));
  await page.getByLabel("Copies").fill("2");
  const devtools = await context.newCDPSession(page), data = { items: [], files: [path.resolve("reports")], dragOperationsMask: 1 };
  for (const type of ["dragEnter", "dragOver", "drop"]) await devtools.send("Input.dispatchDragEvent", { type, x: 600, y: 300, data });
  const dropped = page.locator("section", { has: page.getByRole("heading", { name: "reports" }) });
  await see(": pinned", dropped);
  const listing = await (await fetch(`${await dropped.getByRole("link", { name: "Open" }).getAttribute("href")}/`)).text();
  assert.equal(new Set(listing.match(/\b\d+\.txt/g)).size, 120);
  await shoot("add");
}

async function pinsAListAndSearches() {
  // These CIDs contain their content.
  const rows = Array.from({ length: 60 }, (_, i) => `f01550001${(i + 16).toString(16)}\t${i ? `note ${i}` : MARKUP}`);
  await page.getByLabel("CIDs, one per line").fill(["cid\tname", ...rows, "wrong\tx"].join("\n"));
  await press("Pin");
  await see("60 pins added, 1 line failed");
  await go("Pins");
  await see("62 pins");
  await press("Next");
  await page.locator("tbody tr:nth-child(12):last-child").waitFor();
  await shoot("pins");
  await page.getByLabel("Name or CID").fill("HOLI");
  await see(/^1 pin$/);
  for (const peer of ["peer1", "peer2", "peer3"]) await see(`${peer}: pinned`, row("holiday"));
  await page.getByLabel("Name or CID").fill("bold");
  await page.getByRole("button", { name: MARKUP }).press("Enter");
  await heading(MARKUP);
  const details = page.getByRole("dialog"), cid = await details.locator("code").first().textContent();
  await see("not yet", details);
  const verified = await fetch(`${url}pins/${cid}/verify`, { method: "POST", headers: { authorization: `Basic ${btoa("ada:secret")}` } });
  assert.equal(verified.status, 200, await verified.text());
  await press("Retry");
  await see(/\d:\d\d:\d\d/, details.getByRole("table"));
  await shoot("details");
  await press("Edit");
  await page.getByLabel("Copies").selectOption("a number");
  await page.getByLabel("Number", { exact: true }).fill("5");
  await press("Save");
  await see("The cluster has only 3 peers");
  await press("Cancel");
  await press("Unpin");
  await heading(`Unpin ${MARKUP}?`);
  await press("Unpin");
  await see("No pins found");
}

async function losesAPeerAndDrainsAnother() {
  await page.getByLabel("Name or CID").fill("reports");
  await see(/peer[23]: pinned/, row("reports"));
  const lost = (await row("reports").innerText()).match(/peer[23]/)[0], other = lost === "peer2" ? "peer3" : "peer2";
  await go("Overview");
  await heading("ok");
  await see(/B of [\d.]+ .B/, row("peer3"));
  await shoot("three-peers");
  await order(`stop ${lost}`);
  await heading("degraded");
  await see("2 of 3");
  await see("fewer copies than the minimum");
  await shoot("failure");
  await page.getByText("fewer copies than the minimum").waitFor({ state: "detached" });
  await go("Pins");
  await page.getByLabel("Name or CID").fill("holiday");
  await see(`${lost} is missing`, row("holiday"));
  await shoot("missing");
  await go("Overview");
  await order(`start ${lost}`);
  await heading("ok");

  await go("Peers");
  await see(/\d ms/, row(other));
  const [, release] = (await page.innerText("footer")).split("release ");
  await see(release, row(other));
  await press("Drain", row(other));
  await press("Drain", page.getByRole("dialog"));
  await see(`${other} is drained`);
  await page.getByRole("img", { name: "Connections" }).waitFor();
  await shoot("peers");
  await press("Remove", row(other));
  await press("Remove", page.getByRole("dialog"));
  await go("Activity");
  await see(other, row("peer left"));
  await shoot("activity");
}

async function changesASetting() {
  await go("Jobs");
  await see("cluster-settings");
  await shoot("jobs");
  await go("Settings");
  await press("Edit", row("cluster.trash_retention"));
  const input = page.getByLabel("cluster.trash_retention");
  await input.fill("-1h");
  await press("Save");
  await see("is negative");
  await input.fill("200h");
  await press("Save");
  await see("200h0m0s");
  await shoot("settings");
  await press("Unset");
  await press("Remove");
  await see("168h0m0s");
}

async function readsOnAPhone() {
  await press("Log out");
  await page.setViewportSize({ width: 375, height: 740 });
  await page.emulateMedia({ colorScheme: "dark" });
  await logIn("rex", "secret");
  for (const [name, text] of [["Overview", "Space per peer"], ["Pins", ": pinned"], ["Peers", " ms"], ["Trash", MARKUP], ["Activity", "peer left"]]) {
    await go(name);
    await see(text);
    await shoot(`phone-${name}`);
    assert.equal(await page.evaluate(() => document.documentElement.scrollWidth), 375, name);
    assert.equal(await page.getByText(/^(Add|Drain|Remove|Restore|Users|Settings)$/).count(), 0, name);
  }
  await order("stop peer1");
  await see("The peer does not answer");
  await order("start peer1");
  await page.getByText("The peer does not answer").waitFor({ state: "hidden" });
}

async function logsIn() {
  await logIn("ada", "wrong");
  await see("Wrong user");
  await logIn("ada", "secret");
  await see("Nothing is pinned yet");
  await see("3 of 3");
  await shoot("empty");
}

await run(logsIn, changesASetting, addsFolders, pinsAListAndSearches, losesAPeerAndDrainsAnother, readsOnAPhone);
