// The way from an alert to its cause, on three nodes. The browser uses the first node, and the changes go through the others.
import assert from "node:assert/strict";
import { createSocket } from "node:dgram";
import { once } from "node:events";
import { after } from "node:test";
import { beginTransaction, boltService, registerInstance } from "./support/clients.mjs";
import { MARKUP, row, setup, shows, startNode, until } from "./support/index.mjs";

const config = "[metrics]\nscrape_interval_ms = 2000\nevaluation_interval_ms = 3000";
const args = ["--no-mq", "--no-job", "--no-saga"];
const { node, test, open, checkPages } = await setup({ config, args });
const [second, third] = await Promise.all([1, 2].map(() => startNode({ config, args: [...args, "--join"] })));
after(() => Promise.all([second.stop(), third.stop()]));
for (const { host } of [second, third]) await node.shell(`diwan cluster add ${host}:8701 --admin ${node.host}:8790`);
for (const member of [second, third]) {
  const hasLeaders = async () => (await member.get("/cluster")).groups.every(({ leader, voters }) => leader && voters.length === 3);
  await until("the new node", () => member.get("/readyz").then(() => member.get("/registry/v1/catalog")).then(hasLeaders), 60_000);
}

const LOST = "DiwanServiceHasNoInstances";
/** The name must stay text in the page and in PromQL. */
const HOSTILE = `a"}\\ ${MARKUP}`;
const NEVER_PUBLISHED = "providers:com.example.Prices::";

const query = async (expression) => (await node.get(`/metrics/v1/query?query=${encodeURIComponent(expression)}`)).series;
const lostAlerts = async () => (await node.get("/metrics/v1/alerts")).alerts.filter(({ labels }) => labels.alertname === LOST);
const servicesOf = (all) => all.map(({ labels }) => labels.service).sort();

// A Nacos 1.x client subscribes by naming its UDP port in each poll.
const pushes = createSocket("udp4").unref();
await once(pushes.bind(0, "127.0.0.1"), "listening");
let subscribedNode = third;
setInterval(() => {
  for (const serviceName of ["order", HOSTILE, NEVER_PUBLISHED]) {
    const parameters = new URLSearchParams({ serviceName, clientIP: "127.0.0.1", udpPort: pushes.address().port });
    subscribedNode.call(8848, "GET", `/nacos/v1/ns/instance/list?${parameters}`, undefined, { "user-agent": "Nacos-Java-Client:v1.4.6" }).catch(() => {});
  }
}, 1000).unref();

const { port } = await boltService(node.host);
const instanceOf = (serviceName) => ({ serviceName, ip: node.host, port, ephemeral: "false" });

let spans = 0;
/** Sends a span of the service `order` over OTLP, and returns the ID of its trace. */
async function sendSpan(member, durationMs, attributes = []) {
  const traceId = `b${String(++spans).padStart(31, "0")}`;
  const times = { startTimeUnixNano: `${Date.now() - durationMs}000000`, endTimeUnixNano: `${Date.now()}000000` };
  const span = { traceId, spanId: traceId.slice(16), name: `call ${spans}`, kind: 2, attributes, ...times };
  const resource = { attributes: [{ key: "service.name", value: { stringValue: "order" } }] };
  await member.call(4318, "POST", "/v1/traces", { resourceSpans: [{ resource, scopeSpans: [{ spans: [span] }] }] });
  return traceId;
}
setInterval(() => sendSpan(second, 20).catch(() => {}), 500).unref();

test("a service that loses its instances raises an alert, which leads to the changes of all nodes", async (page) => {
  for (const name of ["order", HOSTILE]) await until("the registration", () => registerInstance(second, instanceOf(name)));
  await until("the instance counts", async () => (await query("diwan_registry_service_instances{service!='seata-server'} == 1")).length === 6);
  await second.api("PUT", "/config/v1/items/public/DEFAULT_GROUP/order.yaml", { content: "limit: 1" });
  await third.api("PUT", "/config/v1/items/public/DEFAULT_GROUP/order.yaml", { content: "limit: 2" });
  await third.api("PUT", "/config/v1/items/public/DEFAULT_GROUP/pools.yaml", { content: "size: 1", application: "order" });
  await third.api("PUT", "/config/v1/items/public/DEFAULT_GROUP/orders.yaml", { content: "other: 1" });
  await second.api("PUT", "/quota/v1/rules/order", { local: { flow: [{ resource: "place", count: 5 }] } });
  await open(page, "/services/named/order");
  await shows(page, "Available instances: 1");

  for (const name of ["order", HOSTILE]) await second.call(8848, "DELETE", `/nacos/v1/ns/instance?${new URLSearchParams(instanceOf(name))}`);
  await until("the alerts", async () => (await lostAlerts()).filter((alert) => alert.fired_ms).length === 2, 90_000);
  assert.deepEqual(servicesOf(await lostAlerts()), [HOSTILE, "order"]);
  assert.deepEqual(servicesOf(await query("diwan_registry_service_waiting_subscribers")), [HOSTILE, "order", NEVER_PUBLISHED]);

  await open(page, "/alerts");
  await row(page, "Service order has").getByRole("link", { name: "Timeline" }).click();
  const events = ["order.yaml: release 1", "order.yaml: release 2", "pools.yaml: release 1", "Rules: revision 1", "1 → 0", `${LOST} fired`];
  for (const event of events) {
    await row(page, event).waitFor();
    await until(`${event} on both charts`, async () => (await page.locator(`.chart .marker [title*="${event}"]`).count()) === 2);
  }
  assert.equal(await row(page, "orders.yaml").count(), 0);
  await page.locator(".chart").first().getByRole("link", { name: "order.yaml: release 2" }).press("Enter");
  await page.getByRole("button", { name: "Roll back to release 1" }).waitFor();

  await open(page, "/alerts");
  await row(page, "onerror").getByRole("link", { name: "Timeline" }).click();
  await row(page, `${LOST} fired`).waitFor();
  await row(page, "1 → 0").waitFor();
});

test("an exemplar leads from a chart to its trace", async (page) => {
  const trace = await sendSpan(third, 7000);
  const latency = "histogram_quantile(0.99, sum by (le) (rate(diwan_service_calls_seconds_bucket[1m])))";
  await until("the exemplar", async () => {
    const { exemplars } = await node.get(`/metrics/v1/exemplars?since_ms=60000&query=${encodeURIComponent(latency)}`);
    return exemplars.some((exemplar) => exemplar.trace === trace);
  });
  for (const route of ["/services/named/order", `/metrics?query=${encodeURIComponent(latency)}`]) {
    await open(page, route);
    await page.getByRole("link", { name: "Open the trace with 7" }).click();
    await shows(page, trace);
  }
});

test("a span with Seata's header links to its transaction and back", async (page) => {
  const xid = await until("the coordinator", () => Promise.any([node, second, third].map((member) => beginTransaction(member, "place-order"))));
  const header = { key: "http.request.header.tx_xid", value: { arrayValue: { values: [{ stringValue: xid }] } } };
  const trace = await sendSpan(second, 30, [header]);
  await open(page, `/traces/${trace}`);
  await page.getByRole("link", { name: xid }).first().click();
  await page.locator('main a[href^="#/traces?"]').click();
  await page.locator(`tbody a[href$="${trace}"]`).waitFor();
  assert.equal(await page.locator("tbody tr").count(), 1);
});

test("the timeline is accessible", (page) => checkPages(page, ["/services/named/order", "/services/named/unregistered"]));

test("the alert survives a restart of all nodes", async () => {
  const [{ query: expression }] = await lostAlerts();
  const restartedAt = Date.now() / 1000;
  await Promise.all([node, second, third].map((member) => member.restart()));
  await until("the subscribers", async () => (await query(`timestamp(diwan_registry_service_waiting_subscribers) > ${restartedAt}`)).length === 3);
  assert.deepEqual(servicesOf(await query(expression)), [HOSTILE, "order"]);
  assert.deepEqual(servicesOf((await lostAlerts()).filter((alert) => alert.fired_ms)), [HOSTILE, "order"]);
});

test("without a node, the alert continues, and charts and traces show a warning", async (page) => {
  const [{ query: expression }] = await lostAlerts();
  const lostTrace = await sendSpan(third, 30);
  await third.stop();
  subscribedNode = second;
  await until("the moved subscribers", async () => servicesOf(await query(expression)).join() === [HOSTILE, "order"].join());

  const warning = () => page.locator("main .notice").filter({ hasText: third.host });
  for (const route of ["/metrics?query=up", "/traces", `/traces/${lostTrace}`, "/dependencies"]) {
    await open(page, route);
    await warning().first().waitFor();
  }
  await open(page, "/services/named/order");
  await shows(page.locator(".card").filter({ hasText: "Latency" }), third.host);
  await open(page, "/none");
  await warning().waitFor({ state: "detached" });
});
