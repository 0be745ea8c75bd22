// Tests the console in a real browser against a real node: node test/pages.mjs DIWAN [CHROMIUM]
// Every page must pass axe-core and fit the viewport, at 1,200 pixels in light mode and at 400 pixels in dark mode.
// The test also checks HTML escaping, live updates, keyboard shortcuts, the filter and the actions.
// CONSOLE_BUILD=build serves the script and the styles from that directory. CONSOLE_PICTURES=DIR saves a screenshot of each page.
import assert from "node:assert/strict";
import { spawn } from "node:child_process";
import { mkdtempSync, readFileSync, rmSync } from "node:fs";
import { createRequire } from "node:module";
import { tmpdir } from "node:os";
import { join } from "node:path";
import { chromium } from "playwright-core";
import { fill } from "./fill.mjs";

const [diwan, executablePath = "/usr/bin/chromium"] = process.argv.slice(2);
const axe = readFileSync(createRequire(import.meta.url).resolve("axe-core/axe.min.js"), "utf8");
const PAGES = ["overview", "services", "sagas", "transactions", "cluster", "configuration", "jobs", "queues", "limits", "traces"];
const EVIL = '<img src=x onerror="document.title=1">';

// Use a separate loopback address, where all default ports are free.
const host = `127.33.${process.pid % 250}.1`;
const folder = mkdtempSync(join(tmpdir(), "console-"));
const admin = `${host}:8790`;
const log = [];
const node = spawn(diwan, ["server", "--host", host, "--data", join(folder, "data")]);
for (const stream of [node.stdout, node.stderr]) stream.on("data", (text) => log.push(String(text)));
const ask = (method, path, body) => fetch(`http://${admin}${path}`, { method, body: body && JSON.stringify(body) });

async function until(what, is) {
  const end = Date.now() + 30_000;
  while (Date.now() < end) {
    if (await is().catch(() => false)) return;
    await new Promise((resolve) => setTimeout(resolve, 50));
  }
  throw new Error(`timed out after 30 s: ${what}\n${log.join("").slice(-2000)}`);
}

let browser;
try {
  await until("the node is ready", async () => (await ask("GET", "/readyz")).ok);
  const job = { app: EVIL, handler: EVIL, schedule: { every_ms: 1000 } };
  assert.ok((await ask("PUT", "/job/v1/jobs/interest", job)).ok);
  const details = await fill(host, `${EVIL}\u202e'`, until);
  browser = await chromium.launch({ executablePath, args: ["--no-sandbox"] });
  const page = await browser.newPage();
  const { CONSOLE_BUILD: build, CONSOLE_PICTURES: pictures } = process.env;
  if (build) await page.route(/\/console\.(js|css)$/, (route) => route.fulfill({ path: join(build, new URL(route.request().url()).pathname) }));
  const open = (name) => page.evaluate((hash) => (location.hash = hash), `#/${name}`);
  const shows = (text) => page.getByText(text).filter({ visible: true }).first().waitFor();
  const errors = [];
  page.on("pageerror", (error) => errors.push(String(error)));
  page.on("console", (line) => line.type() === "error" && errors.push(line.text()));

  for (const [width, colorScheme] of [[1200, "light"], [400, "dark"]]) {
    await page.setViewportSize({ width, height: 800 });
    await page.emulateMedia({ colorScheme });
    await page.goto(`http://${admin}/`);
    await page.evaluate(axe);
    for (const name of [...PAGES, "jobs/interest", "configuration/public%2FDEFAULT_GROUP%2Fshop.toml", ...details]) {
      await open(name);
      await page.waitForFunction(() => document.querySelector("h1") && !document.querySelector("[aria-busy=true]"));
      if (details.includes(name)) await page.getByText(EVIL).filter({ visible: true }).first().waitFor();
      if (pictures) await page.screenshot({ path: join(pictures, `${width}-${name.slice(0, 20).replace(/\W/g, "-")}.png`), fullPage: true });
      const { violations } = await page.evaluate(() => window.axe.run());
      assert.deepEqual(violations.map((one) => [one.id, one.nodes.map((it) => it.target).join(" ")]), [], `${name} at ${width}`);
      const over = await page.evaluate(() => document.documentElement.scrollWidth - innerWidth);
      assert.ok(over <= 0, `${name} is ${over} pixels wider than ${width}`);
    }
    console.log(`ok ${PAGES.length + details.length} pages at ${width} pixels, ${colorScheme}`);
  }

  await open("jobs/interest");
  await page.getByRole("button", { name: "Run now" }).waitFor();
  assert.equal(await page.getByRole("searchbox").isVisible(), false);
  await page.getByRole("link", { name: "← Jobs" }).click();
  await page.getByRole("searchbox").waitFor();
  console.log("ok on a narrow screen a row opens a page of its own");

  await open("sagas");
  await shows("just-ended");
  await open("sagas/one");
  await shows("924498652037120123");
  await shows(/The call has failed \d+ times? and is retried automatically/);
  await open("sagas/P-91");
  await shows("990 was debited from A0001 but not credited to A0704");
  await shows(/Credit will be retried (in|now)/);
  await open(details.find((name) => name.startsWith("services/")));
  await shows(/diwan registry get .*\ufffd/);
  await open(details.find((name) => name.startsWith("transactions/")));
  await shows("Waiting for stock-db");
  await shows("stock:7");
  await open("overview");
  await shows(/The oldest started .* ago\. The next retry is/);
  await shows("no registered executor");
  await shows("retrying a failed call");
  console.log("ok pages show what is blocked, since when, and the next retry");

  await page.setViewportSize({ width: 1200, height: 800 });
  async function act(label) {
    await page.getByRole("button", { name: `${label}…` }).click();
    await page.getByRole("dialog").getByRole("button", { name: label }).click();
    await page.getByRole("button", { name: `${label}…` }).waitFor({ state: "detached" });
  }
  await open(details.find((name) => name.startsWith("transactions/")));
  await act("Mark as resolved");
  await shows("resolved externally");
  await open("sagas/P-91");
  await act("Mark as resolved");
  await act("Reload from archive");
  await shows("needs manual action");
  await open("configuration/public%2FDEFAULT_GROUP%2Fshop.toml");
  await act("Stop gray release");
  console.log("ok resolved items offer no further action");

  await page.goto(`http://${admin}/#/jobs`);
  await page.getByText(EVIL).first().waitFor();
  assert.equal(await page.title(), "Jobs · Diwan");
  console.log("ok user-supplied text is escaped");

  const began = Date.now();
  assert.ok((await ask("PUT", "/job/v1/jobs/later", { app: "bank", handler: "later" })).ok);
  await page.getByText("later").first().waitFor();
  console.log(`ok a change shows after ${Date.now() - began} ms`);

  await page.keyboard.press("/");
  await page.keyboard.type("interest");
  await page.getByText("later").first().waitFor({ state: "detached" });
  assert.match(page.url(), /filter=interest/);
  await page.keyboard.press("Escape");
  await page.keyboard.press("ArrowDown");
  await page.keyboard.press("Enter");
  await page.getByRole("button", { name: "Pause…" }).click();
  const dialog = page.getByRole("dialog", { name: "Pause" });
  await dialog.getByText(`diwan job pause 'interest' --admin ${admin}`).waitFor();
  await dialog.getByRole("button", { name: "Pause" }).click();
  await page.getByText("paused").first().waitFor();
  assert.equal((await (await ask("GET", "/job/v1/jobs/interest")).json()).paused, true);
  await page.keyboard.press("g");
  await page.keyboard.press("c");
  await page.getByRole("heading", { name: /Healthy: single node/ }).waitFor();
  await page.keyboard.press("?");
  await page.getByRole("dialog", { name: "Keyboard shortcuts" }).waitFor();
  console.log("ok keys, filter, an action");

  await page.keyboard.press("Escape");
  const streams = (wanted) => until(`${wanted} streams`, async () => (await (await ask("GET", "/metrics")).text()).includes(`\ndiwan_console_pages ${wanted}\n`));
  for (const isHidden of [true, false]) {
    await page.evaluate((value) => Object.defineProperty(document, "hidden", { value, configurable: true }).dispatchEvent(new Event("visibilitychange")), isHidden);
    await streams(isHidden ? 0 : 1);
  }
  console.log("ok a hidden tab holds no connection");

  // Simulate a cluster in which two nodes have pushed the same version and a third does not respond.
  const push = [{ version: 7, unix_ms: Date.now(), receivers: 1, acknowledged: 0, acknowledged_ms: null }];
  const body = { nodes: { "a:1": push, "b:1": push, "c:1": { error: "no answer" } } };
  const events = ["push-history", "subscribers"].map((what) => `data: ${JSON.stringify({ path: `/registry/v1/${what}?service=x`, status: 200, body })}\n\n`);
  await page.route(/service%3Dx/, (route) => route.fulfill({ contentType: "text/event-stream", body: events.join("") }));
  await open("services/x");
  await shows("c:1 did not respond");
  await page.getByText("0 of 1").nth(1).waitFor();
  await open("overview");
  await page.getByText("live", { exact: true }).waitFor();
  console.log("ok a service of several nodes");

  assert.deepEqual(errors, []);
  node.kill("SIGKILL");
  await page.getByText(/last seen/).waitFor();
  console.log("ok a lost connection shows the age of the data");
} finally {
  await browser?.close();
  node.kill("SIGKILL");
  rmSync(folder, { recursive: true, force: true });
}
