import assert from "node:assert/strict";
import { boltService, registerInstance } from "./support/clients.mjs";
import { assertAccessible, MARKUP, openDialog, row, setup, shows, submit, until } from "./support/index.mjs";
import { inBothLanguages } from "./support/languages.mjs";

const { node, test, open, checkPages } = await setup();

/** Registers the only instance of a service, and returns its ID. */
async function startInstance(name, metadata = {}) {
  const { port } = await boltService(node.host);
  await registerInstance(node, { serviceName: name, ip: node.host, port, metadata: { "diwan.instance": name, note: MARKUP, ...metadata } });

  const id = `${name}@${node.host}`;
  await until(id, async () => (await node.get(`/instances/${id}`)).connections[0].is_available);
  return id;
}

/** Submits a dialog that the node rejects with `reason`, and submits it again with the confirmation. */
async function confirmAfter(dialog, reason) {
  const button = dialog.locator(".foot button.primary");
  await button.click();
  await shows(dialog.getByRole("alert"), reason);
  assert.ok(await button.isDisabled());
  await dialog.getByRole("checkbox", { name: /although|即使/ }).check();
  await shows(dialog, "--force");
  await submit(dialog);
}

inBothLanguages(test)("the last instance is drained after a confirmation, and returns", async (page, t, language) => {
  const id = await startInstance(`orders-${language}`);
  await open(page, "/instances");
  await row(page, id).getByRole("link").click();
  await shows(row(page, `orders-${language}`), t("Registration"));

  const dialog = await openDialog(page, t("Drain"));
  await dialog.getByLabel(t("Callers' cache time (s)")).fill("4");
  await confirmAfter(dialog, `orders-${language}`);
  await shows(page, t("Callers' caches"));
  await assertAccessible(page);
  await shows(page, t("The process can be stopped."));

  await submit(await openDialog(page, t("Undo drain")));
  await shows(page, t("Connected"));
  assert.equal((await node.get(`/instances/${id}`)).drain ?? null, null);
});

test("a lane is created, edited, aborted and deleted", async (page) => {
  const id = await startInstance("cart", { version: "v2" });
  await open(page, "/lanes");
  let dialog = await openDialog(page, "Create lane");
  await dialog.getByLabel("Name").fill("blue");
  await dialog.getByLabel("Member selectors").fill("version=v2\n");
  await dialog.getByLabel("Header, cookie or claim").fill("x-user");
  await dialog.getByLabel("Values").fill(`ann\n${MARKUP}`);
  await assertAccessible(page);
  await confirmAfter(dialog, "No other instance can take over cart.");
  await shows(page, id);
  await shows(page, "the base has no instance of cart");
  await shows(page, "Calls in the last minute");

  // The form merges a concurrent change, and its command has the same effect as the form.
  const stored = async () => (await node.get("/lanes/blue")).record.lane;
  const created = await stored();
  dialog = await openDialog(page, "Edit");
  await dialog.getByLabel("Percentage").fill("10");
  await node.api("PUT", "/lanes/blue", { ...created, is_strict: true });
  await dialog.locator(".foot button.primary").click();
  await dialog.getByRole("button", { name: "Merge and continue" }).click();
  const command = await dialog.locator(".command code").innerText();
  await submit(dialog);

  const expected = { ...created, is_strict: true, entry: { source: "header", name: "x-user", values: ["ann", MARKUP], percent: 10 } };
  assert.deepEqual(await stored(), expected);
  await node.shell(command);
  assert.deepEqual(await stored(), expected);

  await submit(await openDialog(page, "Abort"));
  await shows(page.getByRole("main"), /^Aborted$/);
  await confirmAfter(await openDialog(page, "Delete"), "has running members (1)");
  await shows(page, "There are no lanes");
});

inBothLanguages(test)("a lane's page charts its errors beside the base's, and names its problems", async (page, t, language) => {
  const name = `charted-${language.toLowerCase()}`;
  await node.api("POST", "/lanes", { name, members: [`release=${name}`], jobs: [name] });
  await startInstance(name, { release: name });
  const calls = [name, "base"].map((lane, index) => ({ service: "stock", lane, requests: 8, errors: 2 - index, latency_buckets: [0, 8] }));
  const report = { process: { service: "order", host: node.host }, calls };
  await open(page, `/lanes/${name}`);
  await shows(page, language === "en" ? `the job ${name} does not exist` : `任务 ${name} 不存在`);

  const chart = page.locator(".card", { has: page.getByRole("heading", { name: t("Error rate") }) });
  const hasBothLines = async () => {
    await node.call(8848, "POST", "/nacos/diwan/v1/traffic", report);
    const legend = await chart.getByRole("listitem").allInnerTexts();
    return legend.length === 2 && /25/.test(legend[0]) && /12\.5/.test(legend[1]);
  };
  // The figures wait for the node's measurement, for its scrape, and for the chart's next step.
  await until("the chart", hasBothLines, 120_000);
  await shows(row(page, name).first(), /25(\.0+)? ?%/);
  await node.api("DELETE", `/lanes/${name}?force=true`);
});

test("a lane is promoted", async (page) => {
  await node.api("POST", "/lanes", { name: "green", members: ["version=v3"] });
  await open(page, "/lanes/green");
  await submit(await openDialog(page, "Promote"));
  await open(page, "/lanes");
  await shows(row(page, "green"), "Promoted");
});

test("the zone affinity is set", async (page) => {
  await open(page, "/lanes");
  const dialog = await openDialog(page, "Edit");
  await dialog.getByLabel("Prefer the caller's zone").check();
  await dialog.getByLabel("Minimum share").fill("30");
  await dialog.getByLabel("Networks").fill("east = 10.1.0.0/16\neast=10.2.0.0/16");
  await submit(dialog);

  await shows(page, "east=10.1.0.0/16, east=10.2.0.0/16");
  const networks = { east: ["10.1.0.0/16", "10.2.0.0/16"] };
  assert.deepEqual(await node.get("/zone-affinity"), { is_enabled: true, share_percent_min: 30, networks });
});

test("the pages are accessible", (page) => checkPages(page, ["/instances", `/instances/cart@${node.host}`, "/lanes", "/lanes/green"]));
