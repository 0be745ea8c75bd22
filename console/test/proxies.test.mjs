import assert from "node:assert/strict";
import { writeFileSync } from "node:fs";
import { join } from "node:path";
import { registerInstance } from "./support/clients.mjs";
import { MARKUP, row, setup, shows, until } from "./support/index.mjs";

const { node, test, open, checkPages } = await setup();

async function publish(timeout) {
  const routers = [{ match: { prefix: "/livez" }, route: { cluster_name: MARKUP, timeout } }];
  const filters = [{ type: "proxy", config: { downstream_protocol: "Http1", router_config_name: "r" } }];
  const server = {
    routers: [{ router_config_name: "r", virtual_hosts: [{ domains: ["*"], routers }] }],
    listeners: [{ address: `${node.host}:2045`, bind_port: true, filter_chains: [{ filters }] }],
  };
  const clusters = [{ name: MARKUP, type: "REGISTRY", service: "orders" }];
  writeFileSync(join(node.directory, "edge.yaml"), JSON.stringify({ servers: [server], cluster_manager: { clusters } }));
  await node.shell(`diwan config put DIWAN_MESH/edge.yaml edge.yaml --admin ${node.host}`);
}

await registerInstance(node, { serviceName: "orders", ip: node.host, port: 8790 });
await publish("5s");
node.spawn("mesh", "--node", node.host, "--group", "edge", "--name", "edge-1");
await until("the proxy", async () => (await node.get("/registry/v1/proxies")).proxies[0]?.accepted);

test("a proxy shows its versions, routes, hosts and traffic", async (page) => {
  await open(page, "/proxies");
  await shows(row(page, "edge-1"), "Running");
  await shows(row(page, "edge-1"), "#1");

  await node.call(2045, "GET", "/livez");
  await publish("soon");
  await shows(row(page, "edge-1"), "File rejected");
  await shows(row(page, "edge-1"), "#2");

  await page.getByRole("link", { name: "edge-1" }).click();
  await shows(page.getByRole("main"), "invalid duration");
  await shows(row(page, "/livez*"), MARKUP);
  await shows(row(page, `${node.host}:8790`), "Healthy");
  assert.deepEqual(await row(page, `${node.host}:8790`).locator(".num").allInnerTexts(), ["100", "1", "0"]);

  await page.getByRole("link", { name: "Open configuration" }).click();
  await shows(page.getByRole("heading", { level: 1 }), "edge.yaml");
});

test("the pages are accessible", (page) => checkPages(page, ["/proxies", "/proxies/public/edge/edge-1"]));
