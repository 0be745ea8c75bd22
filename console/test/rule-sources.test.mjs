import assert from "node:assert/strict";
import { after } from "node:test";
import { assertAccessible, openDialog, row, setup, shows, submit, until } from "./support/index.mjs";
import { inBothLanguages } from "./support/languages.mjs";
import { startSentinel } from "./support/sentinel.mjs";

const { node, test: testOnce, open } = await setup({ config: "quota.open = true\nquota.trust_addresses = true" });
const test = inBothLanguages(testOnce);

const instances = [];
after(() => instances.forEach((instance) => instance.stop()));

async function start(options) {
  instances.push(await startSentinel(node, { ip: `127.0.1.${instances.length + 1}`, ...options }));
  return instances.at(-1);
}

const rule = (resource, count) => ({ resource, count });
const item = (dataId) => `/config/v1/items/public/DEFAULT_GROUP/${dataId}`;
const publish = (dataId, rules) => node.api("PUT", item(dataId), { content: JSON.stringify(rules, null, 4), type: "json", tags: "limits" });
const isOnNode = async (app) => app in (await node.get("/quota/v1/rules"));
const enforces = (instance, limits, kind) => until(`the limits ${limits}`, () => instance.limits(kind) === limits);

async function fillNewRule(page, t, resource, count) {
  const dialog = await openDialog(page, t("Add rule"));
  await dialog.getByLabel(t("Resource")).fill(resource);
  await dialog.getByLabel(t("Threshold")).fill(String(count));
  return dialog;
}

test("an application's own rules are listed, and adding one keeps them", async (page, t, language) => {
  const app = `own-${language}`;
  const instance = await start({ app, rules: { flow: [rule("checkout", 5), rule("refund", 2)] }, resources: ["idle"] });
  await open(page, "/rules");
  await page.getByRole("link", { name: app }).click();
  await shows(row(page, "checkout"), t("Application"));

  const dialog = await fillNewRule(page, t, "idle", 50);
  await dialog.locator("datalist option[value=idle]").waitFor({ state: "attached" });
  await shows(dialog, { en: "copies them to the node", zh: "复制到节点" }[language]);
  await submit(dialog);
  await enforces(instance, "checkout=5 idle=50 refund=2");
  await shows(row(page, "checkout"), t("Node"));
});

test("rules from a Nacos data source are changed in that configuration", async (page, t, language) => {
  const app = `gateway-${language}`;
  const dataId = `sentinel-${app}`;
  await publish(dataId, [{ ...rule("auth", 500), limitApp: "default", owner: "team" }, rule("system", 1000)]);
  const instance = await start({ app, dataSources: { "gw-flow": dataId } });
  await open(page, `/rules/${app}`);
  await row(page, "auth").getByRole("link", { name: dataId }).waitFor();
  await assertAccessible(page);

  let dialog = await fillNewRule(page, t, "job", 300);
  await shows(dialog, t("This change is published to…"));
  await publish(dataId, [...JSON.parse((await node.get(item(dataId))).live.content), rule("gen", 200)]);
  await submit(dialog);
  await enforces(instance, "auth=500 gen=200 job=300 system=1000", "gw-flow");

  await row(page, "job").waitFor();
  dialog = await openDialog(row(page, "auth"), t("Edit"));
  await dialog.getByLabel(t("Threshold")).fill("400");
  await submit(dialog);
  await row(page, "400").waitFor();
  await submit(await openDialog(row(page, "job"), t("Delete")));
  await enforces(instance, "auth=400 gen=200 system=1000", "gw-flow");

  const { content, about } = (await node.get(item(dataId))).live;
  assert.deepEqual([JSON.parse(content)[0].owner, about.tags, await isOnNode(app)], ["team", "limits", false]);
});

testOnce("a change keeps the digits of other numbers, in a data source and on the node", async (page) => {
  const list = '[{"resource":"a","count":1,"id":1834567890123456789,"ref":"1834567890123456789"}]';
  await node.api("PUT", item("digits-flow-rules"), { content: list });
  await start({ app: "digits", dataSources: { flow: "digits-flow-rules" } });
  await node.api("PUT", "/quota/v1/rules/node-digits", `{"local":{"flow":${list}}}`);

  for (const app of ["digits", "node-digits"]) {
    await open(page, `/rules/${app}`);
    const dialog = await openDialog(row(page, "Flow rule"), "Edit");
    await dialog.getByLabel("Threshold", { exact: true }).fill("2");
    await submit(dialog);
  }

  const stored = await (await fetch(`${node.url}/quota/v1/rules/node-digits`)).text();
  for (const text of [(await node.get(item("digits-flow-rules"))).live.content, stored]) {
    assert.match(text, /"count": ?2/);
    assert.doesNotMatch(text, /"id": ?(?! |1834567890123456789\b)|"ref": ?(?! |"1834567890123456789")/);
  }
});

testOnce("the configuration of another application on the same host is not the source", async (page) => {
  await publish("cart-flow-rules", [rule("health", 10)]);
  await start({ app: "cart", ip: "127.0.2.1", dataSources: { flow: "cart-flow-rules" } });
  await start({ app: "neighbour", ip: "127.0.2.1", rules: { flow: [rule("health", 10)] } });
  await open(page, "/rules/cart");
  await shows(row(page, "health"), "cart-flow-rules");
  await open(page, "/rules/neighbour");
  await shows(row(page, "health"), "Application");
});

testOnce("instances that read different configurations have no clear source", async (page) => {
  for (const [dataId, count] of [["two-flow-rules", 1], ["sentinel-two", 2]]) {
    await publish(dataId, [rule("pay", count)]);
    await start({ app: "two", dataSources: { flow: dataId } });
  }
  await open(page, "/rules/two");
  await shows(row(page, "pay"), "Unclear");
  await shows(await openDialog(page, "Add rule"), "the instances read different configurations");
});

test("the first rule goes to an empty data source", async (page, t, language) => {
  const app = `empty-${language}`;
  await publish(`limits-${language}`, []);
  const instance = await start({ app, dataSources: { flow: `${app}-flow-rules`, "gw-flow": `limits-${language}` } });
  await open(page, `/rules/${app}`);
  await submit(await fillNewRule(page, t, "pay", 3));
  await enforces(instance, "pay=3");

  const dialog = await fillNewRule(page, t, "route", 4);
  await dialog.getByLabel(t("Kind")).selectOption("gw-flow");
  await dialog.getByLabel(t("Threshold")).fill("4");
  await dialog.getByLabel(t("Store in")).selectOption(`public/DEFAULT_GROUP/limits-${language}`);
  await submit(dialog);
  await enforces(instance, "route=4", "gw-flow");
  assert.equal(await isOnNode(app), false);
});

test("no rule is added while instances disagree or cannot be read", async (page, t, language) => {
  const app = `split-${language}`;
  await start({ app, rules: { flow: [rule("a", 1)] } });
  const other = await start({ app, rules: { flow: [rule("b", 1)] } });
  await open(page, `/rules/${app}`);
  await page.getByRole("button", { name: t("Show its rules") }).waitFor();

  const dialog = await fillNewRule(page, t, "c", 1);
  await dialog.getByRole("button", { name: t("Publish") }).click();
  await shows(dialog.getByRole("alert"), "diwan guard rules import");
  other.isBroken = true;
  await dialog.getByRole("button", { name: t("Publish") }).click();
  await shows(dialog.getByRole("alert"), { en: "does not respond", zh: "未响应" }[language]);
  assert.equal(await isOnNode(app), false);
});

test("an open rule form survives a change of its rule", async (page, t, language) => {
  const target = `/quota/v1/rules/edited-${language}`;
  await node.api("PUT", target, { local: { flow: [rule("pay", 10)] } });
  await open(page, `/rules/edited-${language}`);
  const dialog = await openDialog(row(page, "pay"), t("Edit"));
  await dialog.getByLabel(t("Threshold")).fill("20");

  await node.api("PUT", target, { local: { flow: [rule("new", 1), { ...rule("pay", 10), limitApp: "web" }] } });
  await page.waitForResponse(async (response) => response.url().endsWith(target) && (await response.text()).includes("web"));
  await dialog.getByRole("button", { name: t("Publish") }).click();
  await dialog.getByRole("button", { name: t("Merge and continue") }).click();
  await submit(dialog);
  assert.deepEqual((await node.get(target)).rules.local[0].flow, [rule("new", 1), { ...rule("pay", 20), limitApp: "web" }]);
});
