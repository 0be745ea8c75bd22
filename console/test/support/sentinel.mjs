// A mock of a Java application with Sentinel's command API. Like Sentinel, it reports rules with their defaults and in another order.
import { once } from "node:events";
import { createServer } from "node:http";
import { nacosListener } from "./clients.mjs";
import { until } from "./node.mjs";

const FLOW_DEFAULTS = { grade: 1, limitApp: "default", strategy: 0, controlBehavior: 0, warmUpPeriodSec: 10, maxQueueingTimeMs: 500, clusterMode: false };
const GATEWAY_DEFAULTS = { grade: 1, resourceMode: 0, intervalSec: 1, controlBehavior: 0, burst: 0, maxQueueingTimeoutMs: 500 };

/**
 * Starts an instance at the loopback address `ip`, and registers it. The node needs `quota.trust_addresses`.
 * `rules` has its own rules by kind, and `dataSources` the data ID from which it reads each other kind.
 */
export async function startSentinel(node, { app, ip, rules = {}, dataSources = {}, resources = [] }) {
  const listeners = Object.entries(dataSources).map(([kind, dataId]) => ({ kind, client: nacosListener(node, { dataId, ip }) }));

  function enforced(kind) {
    for (const listener of listeners.filter(({ client, loaded }) => client.content !== loaded)) {
      listener.loaded = listener.client.content;
      rules[listener.kind] = JSON.parse(listener.loaded ?? "[]");
    }
    const defaults = { flow: FLOW_DEFAULTS, "gw-flow": GATEWAY_DEFAULTS }[kind];
    return (rules[kind] ?? []).map((rule) => ({ ...defaults, ...rule })).reverse();
  }

  const server = createServer(async (request, response) => {
    const { pathname, searchParams } = new URL(request.url, "http://instance");
    const form = new URLSearchParams(Buffer.concat(await request.toArray()).toString());
    if (instance.isBroken) return response.writeHead(500).end("broken");
    if (pathname === "/getRules") return response.end(JSON.stringify(enforced(searchParams.get("type"))));
    if (pathname === "/gateway/getRules") return response.end(JSON.stringify(enforced("gw-flow")));
    if (pathname === "/clusterNode") return response.end(JSON.stringify(resources.map((resource) => ({ resource }))));
    if (pathname !== "/setRules") return response.writeHead(400).end(`Unknown command \`${pathname}\``);
    rules[form.get("type")] = JSON.parse(decodeURIComponent(form.get("data")));
    response.end("success");
  });
  const instance = {
    isBroken: false,
    /** Returns the enforced rules of a kind as sorted `RESOURCE=COUNT`. */
    limits: (kind = "flow") => enforced(kind).map(({ resource, count }) => `${resource}=${count}`).sort().join(" "),
    stop() {
      clearInterval(timer);
      for (const { client } of listeners) client.stop();
      server.close().closeAllConnections();
    },
  };
  await once(server.listen(0, ip).unref(), "listening");

  const heartbeat = () => node.call(8719, "GET", `/registry/machine?${new URLSearchParams({ app, ip, port: server.address().port, v: "1.8.9" })}`);
  const timer = setInterval(() => heartbeat().catch(() => {}), 5000).unref();
  await heartbeat();
  await until("the data sources", async () => (await node.get(`/config/v1/listeners?ip=${ip}`)).items.length >= listeners.length);
  return instance;
}
