// Uses the dashboard of a lone peer that has no users yet: as its first admin, and as a tenant.
import assert from "node:assert/strict";
import { execFileSync } from "node:child_process";
import { randomBytes } from "node:crypto";
import fs from "node:fs";
import { go, heading, logIn, page, press, row, run, see, shoot, url } from "./browser.mjs";

const REPORT = randomBytes(900_000), NESTED = "100% Köln #1?.txt", ADMIN = `Basic ${btoa("ada:secret")}`;
const dialog = page.getByRole("dialog").last();
const fill = (label, value) => dialog.getByLabel(label, { exact: true }).last().fill(value);
const follow = (name) => page.getByRole("link", { name, exact: true }).click();
const call = (path, authorization = ADMIN, method = "GET") => fetch(url + path, { method, headers: { authorization } });
const json = async (path) => (await call(path)).json();
let password;

async function upload(name, buffer) {
  fs.writeFileSync(name, buffer);
  await page.locator("input[multiple]").setInputFiles(name);
  return page.locator("section", { has: page.getByRole("heading", { name }) });
}

async function download(button, within) {
  const [saved] = await Promise.all([page.waitForEvent("download"), press(button, within)]);
  return { name: saved.suggestedFilename(), bytes: fs.readFileSync(await saved.path()) };
}

async function answer(title, verb) {
  await heading(title);
  await press(verb, dialog);
}

async function fitsAPhone(user, pages) {
  await page.setViewportSize({ width: 375, height: 740 });
  await page.emulateMedia({ colorScheme: "dark" });
  for (const [name, text] of Object.entries(pages)) {
    await go(name);
    await see(text);
    await shoot(`phone-${user}-${name}`);
    assert.equal(await page.evaluate(() => document.documentElement.scrollWidth), 375, name);
  }
  await page.setViewportSize({ width: 1200, height: 800 });
  await page.emulateMedia({ colorScheme: "light" });
}

async function addsUsers() {
  await go("Users");
  await press("Add the first admin");
  await fill("Name", "ada");
  await fill("Password", "secret");
  await fill("Repeat it", "secert");
  await press("Add");
  await see("The two passwords differ");
  await fill("Repeat it", "secret");
  await press("Add");
  await logIn("ada", "secret");
  await see("api.ipfsproxy is open");
  await shoot("warnings");
  await go("Add");
  await see(": pinned", await upload("payroll.txt", Buffer.from("not for tenants")));

  await go("Users");
  await press("Add user");
  await fill("Name", "ann");
  await fill("Storage quota", "1");
  await dialog.getByLabel("Unit").selectOption("MB");
  await shoot("add-user");
  await press("Add");
  password = await dialog.locator("pre").textContent();
  await press("Close");
  await see("0 B of 1 MB", row("ann"));
  await press("Log out");
}

async function uploadsUpToTheQuota() {
  await logIn("ann", password);
  await see("No pins found");
  assert.deepEqual(await page.locator("nav a").allTextContents(), ["Files", "Add", "Trash", "Activity", "Account"]);
  await page.goto(`${url}#peers`);
  await heading("Your files");
  await go("Add");
  // These CIDs contain their content.
  const notes = Array.from({ length: 55 }, (_, i) => `f01550001${(i + 16).toString(16)}\tnote ${i}`);
  await page.getByLabel("CIDs, one per line").fill(["cid\tname", ...notes].join("\n"));
  await press("Pin");
  await see("55 pins added");
  fs.mkdirSync("site/day 1", { recursive: true });
  for (const name of [`day 1/${NESTED}`, "a\u202efdp.exe"]) fs.writeFileSync(`site/${name}`, name);
  await page.locator("input[webkitdirectory]").setInputFiles("site");
  await see(": pinned", await upload("report.bin", REPORT));
  await see(/^quota exceeded/, await upload("large.bin", randomBytes(3_000_000)));
  await see(/90\d kB of 1 MB/);
  await shoot("quota");
}

async function search(name, total) {
  await go("Add"); // Leaving the page ends the search before.
  await go("Files");
  if (name) await page.getByLabel("Name or CID").fill(name);
  await see(new RegExp(`^${total} pins?$`));
}

async function selectAll(total) {
  await page.getByLabel("Select this page").check();
  await press("Select all results");
  await see(`${total} selected`);
}

async function edits() {
  await search("", 57);
  await selectAll(57);
  await shoot("files");
  await press("Edit");
  for (const key of ["team", "draft"]) {
    await press("Add metadata");
    await fill("Key", key);
    await fill("Value", "a&b");
  }
  await press("Save");
  await see("57 pins changed");
  assert.deepEqual(await json("allocations?meta-team=a%26b&count=true"), { count: 57 });

  await search("report", 1);
  await press("report.bin");
  await press("Edit");
  await fill("Name", "report 2.bin");
  await dialog.getByLabel("Copies").selectOption("a number");
  await fill("Number", "1");
  await dialog.getByLabel("Expires").selectOption("at a time");
  await fill("Local time", "2099-01-02T03:04");
  await shoot("edit");
  await dialog.getByRole("button", { name: "Remove" }).first().click();
  await press("Save");
  await heading("report 2.bin");
  await press("Close");
}

async function removesManyAndRestores() {
  await search("", 57);
  await selectAll(57);
  await press("Unpin");
  await answer("Unpin 57 pins?", "Unpin");
  assert.deepEqual(await json("allocations?count=true"), { count: 58 });
  await fill("Type 57 to confirm", "57");
  await shoot("unpin");
  await press("Unpin");
  await see("No pins found");

  await go("Trash");
  await see("by ann");
  await page.getByLabel("Select note").first().check();
  await page.locator(".badge").first().waitFor();
  await shoot("trash");
  await press("Restore selected");
  await see("1 pin restored");
  await fitsAPhone("ann", { Files: ": pinned", Add: "quota", Trash: /^stored$/, Account: "Show tokens", Activity: "pin removed" });
  await see("57 pins", row("pin removed"));
  assert.match(await row("pin removed").innerText(), /57 pins\s+ann/);
  assert.equal(await page.getByText("payroll").count(), 0);
  await shoot("folded");
  await press("Restore", row("pin removed"));
  await answer("Restore 56 pins?", "Restore");
  await see("56 pins restored");
  const pin = await json("allocations?name=report&match=partial");
  assert.deepEqual([pin.name, pin.replication_factor_max, new Date(pin.expire_at), pin.metadata], ["report 2.bin", 1, new Date("2099-01-02T03:04"), { team: "a&b" }]);
}

async function downloads() {
  await search("report", 1);
  await press("report 2.bin");
  assert.deepEqual(await download("Download"), { name: "report 2.bin", bytes: REPORT });
  await press("Close");
  await search("site", 1);
  await press("site");
  const { name, bytes } = await download("Download");
  assert.equal(name, "site.tar");
  assert.equal(execFileSync("tar", ["-xOf", "-"], { input: bytes }).toString(), `a\u202efdp.exeday 1/${NESTED}`);
  await follow("Browse");
  await see("a\ufffdfdp.exe");
  await shoot("browse");
  await follow("day 1/");
  assert.equal((await download("Download", row(NESTED))).bytes.toString(), `day 1/${NESTED}`);
}

async function managesTheAccount() {
  await follow("REST API");
  await page.getByText("GET /usage").click();
  await press("Send");
  await see('"user":"ann"');
  await shoot("routes");
  await go("Account");
  await press("Get the command");
  await fill("Your password", "wrong");
  await press("Create");
  await see("Wrong password");
  await fill("Your password", password);
  await press("Create");
  const [, token] = (await dialog.locator("pre").textContent()).match(/^ipfs pin remote service add cluster https:\/\/pins.example.org (\S+)$/);
  await see("never", row("ipfs pin remote"));
  await shoot("account");
  await press("Close");
  assert.equal((await call("usage", `Bearer ${token}`)).status, 200);
  await press("Revoke", row("ipfs pin remote"));
  await answer("Revoke ipfs pin remote?", "Revoke");
  await row("ipfs pin remote").waitFor({ state: "detached" });
  assert.equal((await call("usage", `Bearer ${token}`)).status, 401);

  await press("Change password");
  await fill("Your password", password);
  for (const label of ["New password", "Repeat it"]) await fill(label, "größer");
  await press("Change");
  await logIn("ann", "größer");
  await press("Log out");
}

async function learnsWhichContentIsGone() {
  await logIn("ada", "secret");
  await go("Users");
  await follow("ann");
  await see(/^57 pins$/);
  await page.getByLabel("Name or CID").fill("site");
  await see(/^1 pin$/);
  await page.getByLabel("Select site").check();
  await press("Unpin");
  await answer("Unpin site?", "Unpin");
  await see("1 pin removed");
  // The node unpins a little later.
  for (const end = Date.now() + 60_000; !(await (await call("trash/restore?user=ada&dry-run=true", ADMIN, "POST")).text()).includes('"gone"'); ) {
    assert(Date.now() < end, "a garbage collection deletes the content");
    await (await call("ipfs/gc", ADMIN, "POST")).text();
  }
  await go("Trash");
  await see(/^gone$/, row("site"));
  await go("Activity");
  await press("site", row("pin removed"));
  await heading("site");
  await see("removed by ada", dialog);
  await press("Restore", dialog);
  await see("This content is gone");
  await shoot("gone");
  await press("Cancel");
  await press("Close");
}

async function managesATenant() {
  await go("Account");
  await press("Create token");
  await fill("Your password", "secret");
  await fill("Name", "backup");
  await fill("For the user", "ann");
  await press("Create");
  const token = `Bearer ${await dialog.locator("pre").textContent()}`;
  await press("Close");
  await fitsAPhone("ada", { Account: "backup", Pins: ": pinned", Trash: "site", Users: "of 1 MB" });
  await press("Edit", row("ann"));
  await fill("Pin quota", "100");
  await press("Save");
  await see("56 of 100");
  await shoot("users");
  const [used] = await (await call("usage", token)).json();
  assert.deepEqual([used.user, used.quota_bytes, used.quota_pins], ["ann", 1_000_000, 100]);
  await press("Reset password");
  await answer("Reset the password of ann?", "Reset");
  await answer("Password of ann", "Close");
  assert.equal((await call("usage", token)).status, 401);
  await press("Remove");
  await answer("Remove ann?", "Remove");
  await row("ann").waitFor({ state: "detached" });
}

await run(addsUsers, uploadsUpToTheQuota, edits, removesManyAndRestores, downloads, managesTheAccount, learnsWhichContentIsGone, managesATenant);
