// Secrets, and the pages of MCP servers and agents.
import assert from "node:assert/strict";
import { mkdtempSync, rmSync, writeFileSync } from "node:fs";
import { tmpdir } from "node:os";
import { join } from "node:path";
import { after } from "node:test";
import { MARKUP, openDialog, row, setup, shows, submit, until } from "./support/index.mjs";
import { PASSWORD } from "./support/users.mjs";

const directory = mkdtempSync(join(tmpdir(), "keys-"));
after(() => rmSync(directory, { recursive: true }));
const keyFile = join(directory, "secret.keys");
writeFileSync(keyFile, "1".repeat(64), { mode: 0o600 });

const { node, test, open, checkPages } = await setup({ config: `config.login = true\nconfig.secret_key_file = "${keyFile}"` });
await node.api("PUT", "/config/v1/users/order", { password: PASSWORD, role: "operator" });
const { accessToken } = await node.call(8848, "POST", `/nacos/v1/auth/login?username=order&password=${encodeURIComponent(PASSWORD)}`);
const callNacos = (method, path, parameters) => node.call(8848, method, `/nacos${path}?${new URLSearchParams({ accessToken, ...parameters })}`);

test("a secret is created and enabled, and only its recipient gets the value", async (page) => {
  await open(page, "/configs?tab=secrets");
  const dialog = await openDialog(page, "New secret");
  await dialog.getByLabel(/^Name\b/).fill("db");
  await dialog.getByLabel("Value").fill("correct-horse");
  await dialog.getByLabel("Allowed configurations").fill("order*");
  await dialog.getByLabel("Users").fill("order");
  assert.doesNotMatch(await dialog.innerText(), /correct-horse/);
  await submit(dialog);
  await submit(await openDialog(row(page, "db"), "Enable secrets"));

  await node.api("PUT", "/config/v1/items/public/DEFAULT_GROUP/order.yaml", { content: "password: ${secret:db}" });
  await shows(row(page, "db"), "DEFAULT_GROUP/order.yaml");
  assert.equal(await callNacos("GET", "/v1/cs/configs", { group: "DEFAULT_GROUP", dataId: "order.yaml" }), "password: correct-horse");
  await checkPages(page, ["/configs?tab=secrets", "/configs"]);
});

test("an MCP server shows its tools and addresses, and can be deleted", async (page) => {
  await callNacos("POST", "/v3/admin/ai/mcp", {
    serverSpecification: JSON.stringify({ name: "weather", protocol: "mcp-sse", version: "1.0", description: MARKUP }),
    toolSpecification: JSON.stringify({ tools: [{ name: "forecast", description: MARKUP }] }),
    endpointSpecification: JSON.stringify({ type: "DIRECT", data: { address: node.host, port: "7000" } }),
  });
  await open(page, "/ai");
  await row(page, "weather").getByRole("link").first().click();
  await shows(row(page, "forecast"), MARKUP);
  await shows(page, `${node.host}:7000`);
  await checkPages(page, ["/ai", new URL(page.url()).hash.slice(1)]);

  await submit(await openDialog(page, "Delete"));
  await until("the server to be deleted", async () => (await node.get("/config/v1/ai-services")).rows.length === 0);
});
