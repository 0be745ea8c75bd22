import { execFile } from "node:child_process";
import { readFileSync, writeFileSync } from "node:fs";
import { join } from "node:path";
import { after } from "node:test";
import { promisify } from "node:util";
import { MARKUP, row, setup, shows, until } from "./support/index.mjs";

const { node, test, open, checkPages } = await setup();

const run = promisify(execFile);
const env = { ...process.env, MARIADB_PORT: "21898", MARIADB_DATA: join(node.directory, "mariadb") };
const mariadb = (action) => run(join(import.meta.dirname, "../../interop/seata/mariadb.sh"), [action], { env });
const sql = (text) => run("mariadb", ["--no-defaults", `--socket=${env.MARIADB_DATA}/sock`, "-uroot", "seata_a", "-e", text]);
await mariadb("start");
const serverId = Number(readFileSync(join(env.MARIADB_DATA, "pid"), "utf8"));
after(() => process.kill(serverId, "SIGKILL"));

const source = (database) => ({ url: `jdbc:mysql://127.0.0.1:${env.MARIADB_PORT}/${database}`, username: "root" });
const file = join(node.directory, "database-bank.yaml");
const dataSources = { ds_0: source("seata_a"), [MARKUP]: source("missing") };
writeFileSync(file, JSON.stringify({ databaseName: "bank", dataSources, users: ["root@%:root"] }));
const proxy = node.spawn("db", "--config", file, "--listen", `${node.host}:3307`, "--cluster", `${node.host}:8701`);
await until("the proxy", async () => (await node.get("/db/v1/proxies")).reports.length > 0);

test("the page is accessible", (page) => checkPages(page, ["/databases"]));

test("a proxy shows its data sources, slow statements and unfinished transactions until it stops", async (page) => {
  await open(page, "/databases");
  await shows(row(page, "ds_0"), "Healthy");
  await shows(row(page, "Unreachable"), MARKUP);
  await shows(row(page, "Degraded"), `${node.host}:3307`);

  const login = ["--no-defaults", `--host=${node.host}`, "--port=3307", "-uroot", "-proot", "bank"];
  await run("mariadb", [...login, "-e", "SELECT SLEEP(1.1) AS `<b>nap</b>`, 'secret'"]);
  await shows(row(page, "SELECT SLEEP(?) AS `<b>nap</b>`, ?").last(), "root");

  const branch = "'diwan-00000000000000aa-1-7','1',1146572337";
  await sql(`CREATE TABLE t (id INT); XA START ${branch}; INSERT INTO t VALUES (1); XA END ${branch}; XA PREPARE ${branch}`);
  await shows(row(page, "00000000000000aa-1-7"), "Needs an operator");

  proxy.kill("SIGTERM");
  await shows(row(page, "Stopped"), `${node.host}:3307`);
});
