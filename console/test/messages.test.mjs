import assert from "node:assert/strict";
import { assertAccessible, MARKUP, openDialog, row, setup, shows, submit, until } from "./support/index.mjs";
import { connectBroker } from "./support/rocketmq.mjs";

const { node, test, open, checkPages } = await setup({ config: "metrics.scrape_interval_ms = 1000" });
await node.api("PUT", "/mq/v1/topics/orders", { queues: 2 });
const broker = await connectBroker(node);
const ids = [];
for (let number = 0; number < 20; number++) {
  const body = `{"order":9244986520371201${number + 10},"note":${JSON.stringify(MARKUP)}}`;
  ids.push(await broker.send("orders", body, { UNIQ_KEY: `7F000001000${number + 10}`, KEYS: `order-${number}`, TAGS: number % 2 ? "paid" : "new" }));
}
await broker.subscribe("billing", "orders");
await broker.commit("billing", "orders", 15);
for (const id of ids.slice(0, 12)) await broker.reject("billing", "orders", id);
const deadKeys = async () => (await node.get("/mq/v1/groups/billing/dead?limit=100")).messages.map((message) => message.properties.KEYS);

test("task 14: create a topic, send a message and see it arrive", async (page) => {
  await open(page, "/topics");
  let dialog = await openDialog(page, "Create topic");
  await dialog.getByLabel("Name").fill("not valid");
  await shows(dialog, "Use at most 127 letters");
  await dialog.getByLabel("Name").fill("orders");
  await dialog.getByRole("button", { name: "Create" }).click();
  await shows(dialog, "An object with this name already exists.");
  await dialog.getByLabel("Name").fill("refunds");
  await dialog.getByLabel("Queues").fill("3");
  await dialog.getByLabel("Message type").selectOption({ label: "Normal" });
  await assertAccessible(page);
  await submit(dialog);
  const { config } = await node.get("/mq/v1/topics/refunds");
  assert.deepEqual([config.write_queues, config.attributes["message.type"]], [3, "NORMAL"]);
  assert.equal((await node.get("/mq/v1/topics/orders")).config.write_queues, 2);

  await page.getByRole("heading", { name: "refunds" }).waitFor();
  dialog = await openDialog(page, "Send message");
  await dialog.getByLabel("Body").fill("from the console");
  await dialog.getByLabel("Key").fill("refund-1");
  await submit(dialog);
  assert.equal((await node.get("/mq/v1/messages?key=refund-1")).messages[0].body, "from the console");
  await broker.send("refunds", "from a producer");
  await row(page, "from a producer").waitFor();
  // The count arrives separately, and does not change behind an open dialog.
  await page.getByRole("link", { name: /^Messages\s*2$/ }).waitFor();

  dialog = await openDialog(page, "Delete");
  await shows(dialog, "This deletes the topic refunds and its 2 messages");
  await submit(dialog);
  await assert.rejects(node.get("/mq/v1/topics/refunds"), /404/);
});

test("task 15: find a message by key, by ID and by time", async (page) => {
  await open(page, "/messages");
  await page.getByRole("searchbox", { name: "Key" }).fill("order-17");
  await row(page, "order-17").getByRole("link", { name: "7F00000100027" }).click();
  await shows(page, '"order": 924498652037120127');
  await shows(row(page, "billing"), "Not consumed yet");
  await page.getByRole("button", { name: "Hex" }).click();
  await shows(page, /7b 22 6f 72 64 65 72 22/);

  await open(page, "/messages");
  await page.getByLabel("Message ID").fill("7F00000100023");
  await page.getByRole("button", { name: "Find", exact: true }).click();
  await shows(row(page, "billing"), "Consumed");

  await open(page, "/messages?topic=orders&tag=paid&from=1");
  await until("the tagged messages", async () => (await page.locator("tbody tr").count()) === 10);
  await open(page, "/messages?topic=orders&from=1&to=2");
  await shows(page, "No messages found");
});

test("a binary body is shown as a hex dump", async (page) => {
  await open(page, `/messages/${await broker.send("binary", Buffer.from([0xff, 0x00, 0xfe]))}`);
  await shows(page, /ff 00 fe/);
});

test("task 16: see the lag of a group", async (page) => {
  await open(page, "/groups");
  assert.equal((await node.get("/mq/v1/groups/billing")).lag, 5);
  assert.equal(await row(page, "billing").locator("td").nth(2).innerText(), "5");
  await row(page, "billing").getByRole("link", { name: "billing" }).click();
  await page.locator(".chart li", { hasText: /orders\s*5$/ }).waitFor();
  await open(page, "/groups/billing?tab=clients");
  await shows(row(page, "10.0.0.7@1"), "orders");
});

test("task 17: reset an offset after a preview", async (page) => {
  await open(page, "/groups/billing");
  let dialog = await openDialog(page, "Reset offset");
  await shows(dialog, "In orders, the group billing will consume 15 messages again and skip 0 messages.");
  await dialog.getByLabel("Reset to").selectOption({ label: "The end (skip the lag)" });
  await shows(dialog, "will consume 0 messages again and skip 5 messages");
  await assertAccessible(page);
  assert.equal(await broker.offset("billing", "orders"), 15);
  await submit(dialog);
  assert.equal(await broker.offset("billing", "orders"), 20);

  dialog = await openDialog(page, "Reset offset");
  await dialog.getByLabel("Reset to").selectOption({ label: "The oldest message" });
  await shows(dialog, "will consume 20 messages again");
  await node.shell(await dialog.locator(".command code").innerText());
  assert.equal(await broker.offset("billing", "orders"), 0);
});

test("task 18: resend one dead letter and drop two others", async (page) => {
  await open(page, "/groups/billing?tab=dead");
  assert.equal(await page.locator("tbody tr").count(), 12);
  const { lag } = await node.get("/mq/v1/groups/billing");
  await submit(await openDialog(row(page, "order-3"), "Resend"));
  await shows(page, "Resent 1 message");
  assert.equal((await node.get("/mq/v1/groups/billing")).lag, lag + 1);

  for (const key of ["order-4", "order-5"]) await row(page, key).getByRole("checkbox").check();
  const dialog = await openDialog(page.locator(".bulk"), "Drop");
  await shows(dialog, "This deletes 2 dead letters of the group billing");
  await submit(dialog);
  assert.deepEqual(await deadKeys(), [0, 1, 2, 6, 7, 8, 9, 10, 11].map((number) => `order-${number}`));
});

test("a group can be created, edited and deleted", async (page) => {
  await open(page, "/groups");
  let dialog = await openDialog(page, "Create group");
  await dialog.getByLabel("Name").fill("audit");
  await submit(dialog);
  dialog = await openDialog(page, "Edit");
  await dialog.getByLabel("Maximum retries").fill("3");
  await submit(dialog);
  assert.equal((await node.get("/mq/v1/groups/audit")).config.retries_max, 3);
  await submit(await openDialog(page, "Delete"));
  await assert.rejects(node.get("/mq/v1/groups/audit"), /404/);
});

test("a group's page explains duplicate client IDs and different subscriptions", async (page) => {
  const [first, second] = [await connectBroker(node), await connectBroker(node)];
  await first.subscribe("shipping", "orders", { clientID: MARKUP, subString: "paid" });
  await second.subscribe("shipping", "orders", { clientID: MARKUP, subString: "new" });

  await open(page, "/groups/shipping?tab=clients");
  const duplicates = page.locator(".notice", { hasText: "Several consumers have the same client ID" });
  await shows(duplicates, "Give each process its own instanceName");
  assert.equal(await duplicates.getByRole("listitem").count(), 2);
  await shows(page.locator(".notice", { hasText: "The members subscribe differently" }), `${MARKUP}: paid`);
  assert.equal(await page.locator("tbody tr").count(), 2);
  await assertAccessible(page);
});

test("findings are translated, and an unknown kind has the node's text", { locale: "zh-CN" }, async (page) => {
  await broker.send("archived", "first");
  await broker.commit("archive", "archived", 0);
  // These findings take hours to appear, so the test adds them to the events that the page receives.
  await page.addInitScript(() => {
    const findings = [
      { kind: "unused_subscription", topic: "archived", subjects: [], bytes: 2048, command: "diwan mq group unsubscribe archive archived" },
      { kind: "future", subjects: [], problem: "A new problem.", remedy: "A new remedy." },
    ];
    const { parse } = JSON;
    JSON.parse = (text, reviver) => parse(text.replace('"findings":[]', `"findings":${JSON.stringify(findings)}`), reviver);
  });

  await open(page, "/groups/archive");
  await shows(page.locator(".notice", { hasText: "A new problem." }), "A new remedy.");
  const unused = page.locator(".notice", { hasText: "没有消费者订阅过该主题" });
  await shows(unused, /未消费的消息约 2/);
  await shows(unused, `diwan mq group unsubscribe archive archived --admin ${node.host}`);
  await assertAccessible(page);
  await submit(await openDialog(unused, "取消订阅"));
  assert.deepEqual((await node.get("/mq/v1/groups/archive")).queues, []);
});

test("a group can unsubscribe from a topic that none of its consumers names", async (page) => {
  await broker.send("invoices", "first");
  await broker.subscribe("reports", "orders");
  for (const topic of ["orders", "invoices"]) await broker.commit("reports", topic, 0);

  await open(page, "/groups/reports");
  const dialog = await openDialog(page, "Unsubscribe");
  await shows(dialog, "the group reports in invoices, where it has 1 unconsumed message.");
  await dialog.getByLabel("Topic").selectOption("orders");
  await shows(dialog, "The consumer 10.0.0.7@1 still subscribes to this topic.");
  await dialog.getByLabel("Topic").selectOption("invoices");
  await assertAccessible(page);
  await submit(dialog);
  const topics = (await node.get("/mq/v1/groups/reports")).queues.map((queue) => queue.topic);
  assert.deepEqual([topics.includes("orders"), topics.includes("invoices")], [true, false]);
});

test("the topic form warns before keys move to other queues", async (page) => {
  await node.api("PUT", "/mq/v1/topics/tickets", { queues: 2 });
  // A node with one log has no missing broker.
  await page.route("**/mq/v1/topics/tickets", async (route) => {
    await route.fulfill({ json: { ...(await node.get("/mq/v1/topics/tickets")), missing_brokers: ["broker-b"] } });
  });

  await open(page, "/topics/tickets");
  const dialog = await openDialog(page, "Edit");
  const warning = dialog.getByText("new messages of a key can overtake");
  await shows(dialog, "The topic has no queues on broker-b.");
  assert.equal(await warning.count(), 0);
  await dialog.getByLabel("Queues").fill("3");
  await warning.waitFor();
  await dialog.getByLabel("Queues").fill("2");
  await warning.waitFor({ state: "detached" });
  await dialog.getByLabel("Extend the topic to all brokers").check();
  await warning.waitFor();
  await shows(dialog, "--all-brokers");

  await dialog.getByLabel("Message type").selectOption({ label: "Priority" });
  const [request] = await Promise.all([page.waitForRequest((request) => request.method() === "PUT"), submit(dialog)]);
  assert.equal(request.postDataJSON().all_brokers, true);
  assert.equal((await node.get("/mq/v1/topics/tickets")).config.attributes["message.type"], "PRIORITY");
});

test("a delayed message is listed until it is due", async (page) => {
  await node.api("POST", "/mq/v1/topics/orders/messages", { body: "later", delay_ms: 3_600_000 });
  await open(page, "/messages?tab=delayed");
  await row(page, "orders").getByRole("link").first().click();
  await shows(page, "This delayed message is not due yet.");
});

test("the pages of messages are accessible", (page) =>
  checkPages(page, ["/topics", "/topics/orders", "/groups", "/groups/billing", "/groups/billing?tab=dead", "/messages", `/messages/${ids[0]}`]));
