// What the tests of the dashboard share. The arguments are the paths of Playwright and Chromium, and the URL of the API.
import assert from "node:assert/strict";
import { createRequire } from "node:module";

export const [playwright, executablePath, url] = process.argv.slice(2);
const browser = await createRequire(import.meta.url)(playwright).chromium.launch({ executablePath });
export const context = await browser.newContext({ viewport: { width: 1200, height: 800 }, permissions: ["clipboard-read", "clipboard-write"] });
export const page = await context.newPage(), problems = [];
page.setDefaultTimeout(90_000);
page.on("pageerror", (error) => problems.push(error.stack));
page.on("console", (message) => /Content Security|Trusted/.test(message.text()) && problems.push(message.text()));
page.on("response", (response) => response.status() === 403 && problems.push(`${response.url()} is forbidden`));
page.on("request", (request) => request.url().includes(url) || problems.push(`a request to ${request.url()}`));

export const see = (text, within = page) => within.getByText(text).first().waitFor();
export const press = (name, within = page) => within.getByRole("button", { name, exact: true }).last().click();
export const row = (text) => page.getByRole("row").filter({ hasText: text });
export const heading = (name) => page.getByRole("heading", { name, exact: true }).waitFor();
export const shoot = (name) => process.env.CLUSTER_SCREENSHOTS && page.screenshot({ path: `${process.env.CLUSTER_SCREENSHOTS}/${name}.png` });

export async function go(name) {
  await page.getByRole("navigation").getByRole("link", { name }).click();
  await see(name, page.locator("[aria-current]"));
}

export async function logIn(user, password) {
  await page.locator(".login").getByLabel("User").fill(user);
  await page.keyboard.press("Tab");
  await page.keyboard.type(`${password}\n`);
}

/** Opens the dashboard, runs the steps, and ends the process. */
export async function run(...steps) {
  try {
    await page.goto(url);
    for (const step of steps) await step();
    assert.deepEqual(problems, []);
  } catch (error) {
    console.error(error, problems, (await page.innerText("body")).slice(0, 4000));
    process.exitCode = 1;
  }
  await browser.close();
  process.exit();
}
