// Creates data for each page of the console, with names that attempt HTML injection.
import { once } from "node:events";
import { connect, createServer } from "node:net";

/** Encodes a Seata request from its type and its fields, which are strings, numbers or bytes. */
function seata(type, ...fields) {
  const number = (value, bytes) => Buffer.from(value.toString(16).padStart(2 * bytes, "0"), "hex");
  const sized = (value) => (typeof value === "string" ? [number(Buffer.byteLength(value), 2), Buffer.from(value)] : [value]);
  const field = (value) => (typeof value === "number" ? [number(value, 4)] : sized(value));
  const body = Buffer.concat([number(type, 2), ...fields.flatMap(field)]);
  return Buffer.concat([Buffer.from([0xda, 0xda, 1]), number(16 + body.length, 4), Buffer.from([0, 16, 0, 1, 0]), number(type, 4), body]);
}

/** Encodes a string with a four-byte length. */
const longText = (text) => [Buffer.byteLength(text), Buffer.from(text)];

/** Encodes JSON whose integers may exceed 2^53. */
const json = (body) => JSON.stringify(body, (_, value) => (typeof value === "bigint" ? `big ${value}` : value))?.replace(/"big (\d+)"/g, "$1");

/** Starts a Bolt service that returns an empty success for every call, and returns its port. */
async function willing(host) {
  const type = Buffer.from("com.alipay.sofa.rpc.core.response.SofaResponse");
  const content = Buffer.concat([Buffer.from([0x4f, 0x90 + type.length]), type, Buffer.from("\x91\x07isError\x6f\x90F", "latin1")]);
  const lengths = Buffer.from([0, type.length, 0, 0, 0, 0, 0, content.length]);
  const answer = (call) => Buffer.concat([Buffer.from([1, 0, 0, 2, 1]), call.subarray(5, 10), Buffer.alloc(2), lengths, type, content]);
  const server = createServer((client) => client.unref().on("error", () => {}).once("data", (call) => client.write(answer(call))));
  await once(server.listen(0, host).unref(), "listening");
  return server.address().port;
}

/** Creates the data, and returns the detail pages of one service, saga, transaction and trace. */
export async function fill(host, name, until) {
  const long = name + "x".repeat(10_000);
  const headers = { "content-type": "application/json" };
  const post = (port, path, body, method = "POST") =>
    until(path, async () => (await fetch(`http://${host}:${port}${path}`, { method, headers, body: json(body) })).ok);
  const first = async (path, list) => {
    const look = async () => (await (await fetch(`http://${host}:8790${path}`)).json())[list].find((one) => JSON.stringify(one).includes("onerror"));
    await until(path, look);
    return look();
  };

  await post(8848, `/nacos/v1/ns/instance?ip=127.0.0.1&port=1&ephemeral=false&serviceName=${encodeURIComponent(name)}`);
  const step = { Type: "ServiceTask", ServiceName: `bolt://${host}:1/com.x.Nobody:1.0`, ServiceMethod: "step" };
  const Retry = [{ Exceptions: ["java.lang.Throwable"], IntervalSeconds: 60, MaxAttempts: 100, BackoffRate: 1 }];
  const States = { [name]: { ...step, CompensateState: "Undo", Next: "Done", Retry }, Undo: step, Done: { Type: "Succeed" } };
  await post(8790, "/saga/v1/machines", { Name: "wait", StartState: name, States });
  await post(8790, "/saga/v1/sagas", { id: "one", machine: "wait", params: { long, order: 924498652037120123n }, wait_ms: 0 });
  // The debit succeeds, and the credit's service is unreachable.
  const money = (effect, account) => ({ IsForUpdate: true, Extensions: { effect, account: `$.[${account}]`, amount: "$.[cents]" } });
  const Debit = { ...step, ServiceName: `bolt://${host}:${await willing(host)}/com.x.Accounts:1.0`, ...money("debit", "from"), Next: "Credit" };
  const Credit = { ...step, ...money("credit", "to"), Status: { "$Exception{java.lang.Throwable}": "UN" }, Next: "Done" };
  await post(8790, "/saga/v1/machines", { Name: "pay", StartState: "Debit", RecoverStrategy: "Forward", States: { Debit, Credit, Done: { Type: "Succeed" } } });
  await post(8790, "/saga/v1/sagas", { id: "P-91", machine: "pay", business_key: name, params: { from: "A0001", to: "A0704", cents: 990 } });
  await post(8790, "/saga/v1/machines", { Name: "nothing", StartState: "Done", States: { Done: { Type: "Succeed" } } });
  await post(8790, "/saga/v1/sagas", { id: "just-ended", machine: "nothing" });
  for (const content of ["first", long]) await post(8790, "/config/v1/items/public/DEFAULT_GROUP/shop.toml", { content }, "PUT");
  await fetch(`http://${host}:8848/nacos/v1/cs/configs`, { method: "POST", headers: { betaIps: "10.1.1.1" }, body: new URLSearchParams({ dataId: "shop.toml", group: "DEFAULT_GROUP", content: "beta" }) });
  for (const count of [10, 20]) {
    await post(8790, "/quota/v1/rules/shop", { flow: [{ resource: name, count, clusterMode: true, clusterConfig: { flowId: 1, thresholdType: 1 } }] }, "PUT");
  }
  const traceId = "7".repeat(32);
  await post(9411, "/api/v2/spans", [{ traceId, id: "1", name: long, timestamp: Date.now() * 1000, duration: 5, localEndpoint: { serviceName: name } }]);
  await post(8790, "/mq/v1/topics/orders/messages", { body: long });
  const manager = connect(8091, host).on("error", () => {}).unref();
  manager.write(seata(101, "2.0.0", "shop", "default_tx_group", ""));
  manager.once("data", () => manager.write(seata(1, 600_000, name)));

  const { service } = await first("/registry/v1/services", "services");
  const { xid } = await first("/tx/v1/transactions", "transactions");
  // A branch locks a row, and never confirms the rollback.
  const resource = connect(8091, host).on("error", () => {}).unref();
  resource.write(seata(103, "2.0.0", "stock", "default_tx_group", "", ...longText("stock-db")));
  await once(resource, "data");
  resource.write(seata(11, xid, Buffer.from([0]), "stock-db", ...longText("stock:7"), 0));
  await once(resource, "data");
  resource.destroy();
  await post(8790, `/tx/v1/transactions/${xid}/rollback`);
  return [`services/${encodeURIComponent(service)}`, "sagas/one", "sagas/P-91", `transactions/${encodeURIComponent(xid)}`, `traces/${traceId}`];
}
