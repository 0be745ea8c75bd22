import assert from "node:assert/strict";
import { boltService, registerInstance } from "./support/clients.mjs";
import { fillEditor, MARKUP, openDialog, row, setup, shows, submit, until } from "./support/index.mjs";

const { node, test, open, checkPages } = await setup();

const providers = await Promise.all([1, 2, 3].map(() => boltService(node.host, "Hello Ann")));
const addresses = providers.map(({ port }) => `${node.host}:${port}`);
const register = (serviceName, index, more) => registerInstance(node, { serviceName, ip: node.host, port: providers[index].port, ...more });
/** Returns the instances that a Nacos client receives. */
const discover = async (service) => (await node.call(8848, "GET", `/nacos/v1/ns/instance/list?serviceName=${service}`)).hosts;
const pageOf = async (name) => {
  const { services } = await node.get(`/registry/v1/catalog?namespace=public&contains=${encodeURIComponent(name)}`);
  return `/services/${encodeURIComponent(services[0].service)}`;
};

await register("order-service", 0, { clusterName: "east", metadata: { version: "1.4", zone: "a" } });
await register("order-service", 1, { clusterName: "west", weight: 0 });
await register("order-service", 2, { enabled: false, metadata: { note: MARKUP } });
await register("order-service", 0, { namespaceId: "prod" });
await register(`${MARKUP}\u202e'`, 0);
await register("com.example.Hello:DEFAULT", 0, { clusterName: "default-cluster", metadata: { protocol: "bolt" } });
for (const index of [0, 1]) await register("payments", index);

test("task 8: see the instances of a service", async (page) => {
  await open(page, "/services?q=order");
  assert.equal(await row(page, "order-service").count(), 2);
  await row(page, "prod").waitFor();
  await row(page, "public").getByRole("link").click();
  await shows(row(page, addresses[0]), "version=1.4");
  await shows(row(page, addresses[0]), "east");
  await shows(row(page, addresses[0]), "Healthy");
  await shows(row(page, addresses[1]), "No traffic");
  await shows(row(page, addresses[2]), "Offline");
  const { endpoints } = await node.get(`/registry/v1/endpoints?service=${(await pageOf("order-service")).slice("/services/".length)}`);
  assert.equal(await page.getByRole("table", { name: "Instances" }).locator("tbody tr").count(), endpoints.length);
});

test("task 9: drain one port of a host, and bring an instance and a host online", async (page) => {
  await open(page, await pageOf("payments"));
  const dialog = await openDialog(row(page, addresses[0]), "Drain");
  await dialog.getByLabel("Keep it drained across restarts").check();
  await shows(dialog, `${addresses[0]} receives no new calls, messages or jobs until you undo the drain.`);
  await node.shell(`${await dialog.locator("code").innerText()} --force`);
  await dialog.getByRole("button", { name: "Cancel" }).click();
  await until("the instance to be hidden", async () => (await discover("payments")).length === 1);
  assert.equal((await discover("payments"))[0].port, providers[1].port);
  await shows(row(page, addresses[0]), "Drained");
  await submit(await openDialog(row(page, addresses[0]), "Undo drain"));
  await shows(row(page, addresses[0]), "Healthy");

  await node.shell(`diwan registry edit payments ${addresses[0]} --enabled false --admin ${node.host}:8790`);
  const online = await openDialog(row(page, addresses[0]), "Bring online");
  await node.shell(await online.locator("code").innerText());
  await online.getByRole("button", { name: "Cancel" }).click();
  await shows(row(page, addresses[0]), "Healthy");
  assert.equal((await discover("payments")).length, 2);

  await node.shell(`diwan registry offline ${node.host} --admin ${node.host}:8790`);
  await open(page, "/services");
  await until("the host to be hidden", async () => (await discover("payments")).length === 0);
  await submit(await openDialog(row(page, node.host), "Bring online"));
  await until("the host to be back", async () => (await discover("payments")).length === 2);
});

test("task 10: change the weight and the metadata of an instance", async (page) => {
  await open(page, await pageOf("payments"));
  const dialog = await openDialog(row(page, addresses[1]), "Edit");
  await dialog.getByLabel("Weight").fill("2.5");
  await dialog.getByLabel("Metadata").fill("canary");
  await shows(dialog, "Line 1 is not of the form key=value.");
  await dialog.getByLabel("Metadata").fill("canary=a=b");
  await submit(dialog);
  const instance = await until("the weight", async () => (await discover("payments")).find(({ weight }) => weight === 2.5));
  assert.deepEqual([instance.port, instance.metadata.canary], [providers[1].port, "a=b"]);
  await shows(row(page, addresses[1]), "Edited");
  await page.getByRole("link", { name: "History" }).click();
  await shows(page, "/registry/v1/endpoints");
});

test("a method can be called", async (page) => {
  await open(page, `${await pageOf("com.example.Hello")}?tab=call`);
  await page.getByLabel("Method", { exact: true }).fill("say");
  await fillEditor(page, "Arguments as a JSON array", '["Ann"]');
  await page.getByRole("button", { name: "Call", exact: true }).click();
  await shows(page, '"Hello Ann"');
  assert.match(providers[0].calls.at(-1).toString("latin1"), /say.*Ann/s);
  assert.match(await node.shell(await page.locator(".command code").innerText()), /Hello Ann/);
});

test("a service's page shows its configurations, rules and traces", async (page) => {
  await node.api("PUT", "/config/v1/items/public/DEFAULT_GROUP/order-service.yaml", { content: "a: 1" });
  await node.api("PUT", "/quota/v1/rules/order-service", { local: { flow: [{ resource: "createOrder", count: 200 }] } });
  await node.api("PUT", "/mq/v1/groups/order-service-events", {});
  const span = { traceId: "7".repeat(32), id: "1", name: "post /orders", timestamp: Date.now() * 1000, duration: 300 };
  await node.call(9411, "POST", "/api/v2/spans", [{ ...span, localEndpoint: { serviceName: "order-service" } }]);
  await until("the trace", async () => (await node.get("/observe/v1/traces?service=order-service")).length);
  await open(page, await pageOf("order-service"));
  for (const text of ["order-service.yaml", "createOrder", "order-service-events", "post /orders", "300 µs"]) await shows(page, text);
});

test("the service pages are accessible, and markup stays text", async (page) => {
  const order = await pageOf("order-service");
  await checkPages(page, ["/services", order, await pageOf("onerror")]);
  await shows(page.getByRole("heading", { level: 1 }), MARKUP);
  // A bidirectional override in a name must not reverse the rest of the sentence or the command.
  const dialog = await openDialog(page, "Edit");
  assert.doesNotMatch(await dialog.innerText(), /\u202e/);
});

test("a node that does not respond is named on the subscribers tab", {}, async (page) => {
  const route = await pageOf("payments");
  const push = [{ version: 7, unix_ms: Date.now(), receivers: 1, acknowledged: 0, acknowledged_ms: null }];
  const nodes = (entries) => ({ nodes: { "a:1": entries, "b:1": entries, "c:1": { error: "no response" } } });
  await page.route(/watch.*push-history/, (request) => {
    const paths = new URL(request.request().url()).searchParams.getAll("path").filter((path) => /push-history|subscribers/.test(path));
    const events = paths.map((path) => ({ path, status: 200, body: nodes(path.includes("push-history") ? push : []) }));
    return request.fulfill({
      contentType: "text/event-stream",
      body: events.map((event) => `data: ${JSON.stringify(event)}\n\n`).join(""),
    });
  });
  await open(page, `${route}?tab=subscribers`);
  await shows(page, "c:1 did not respond");
  assert.equal(await row(page, "0 / 1").count(), 2);
});
