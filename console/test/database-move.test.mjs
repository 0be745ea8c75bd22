import { execFile } from "node:child_process";
import { readFileSync, writeFileSync } from "node:fs";
import { join } from "node:path";
import { after } from "node:test";
import { promisify } from "node:util";
import { setup, shows, until } from "./support/index.mjs";

const { node, test, open, checkPages } = await setup();

const run = promisify(execFile);
const env = { ...process.env, MARIADB_PORT: "21897", MARIADB_DATA: join(node.directory, "mariadb") };
const logOptions = ["--log-bin=binlog", "--binlog-format=ROW", "--server-id=1"];
await run(join(import.meta.dirname, "../../interop/seata/mariadb.sh"), ["start", ...logOptions], { env });
const serverId = Number(readFileSync(join(env.MARIADB_DATA, "pid"), "utf8"));
after(() => process.kill(serverId, "SIGKILL"));

const sql = (text) => run("mariadb", ["--no-defaults", `--socket=${env.MARIADB_DATA}/sock`, "-uroot", "seata_a", "-e", text]);
await sql("CREATE TABLE item (id INT PRIMARY KEY); INSERT INTO item SELECT seq FROM seq_1_to_2000");

const authority = { users: [{ user: "root@%", password: "root", admin: true }] };
for (const database of ["seata_a", "seata_b"]) {
  const dataSources = { ds: { url: `jdbc:mysql://127.0.0.1:${env.MARIADB_PORT}/${database}`, username: "root" } };
  writeFileSync(join(node.directory, `${database}.yaml`), JSON.stringify({ databaseName: "shop", dataSources, authority }));
}
const admin = `${node.host}:3380`;
node.spawn("db", "--config", "seata_a.yaml", "--pool", "--listen", `${node.host}:3307`, "--admin", admin, "--cluster", `${node.host}:8701`);
await until("the proxy", () => node.shell(`diwan db status --json --admin ${admin} || true`));
const move = (words) => node.shell(`diwan db move ${words} seata_b.yaml --admin ${admin}`);

test("a move shows its progress, its verification, its switch and its problems", async (page) => {
  await move("start --rows-per-second 10");
  await open(page, "/databases");
  const main = page.getByRole("main");
  await shows(main, "Copying rows");
  await shows(main, "of about");
  await shows(main, "Time left");
  await checkPages(page, ["/databases"]);

  await move("start --rows-per-second 10000");
  await shows(main, "Copying changes");
  await move("verify");
  await shows(main, "All rows were equal");
  await move("switch");
  await shows(main, "The new tables");

  await sql("TRUNCATE seata_b.item");
  await shows(main, "a client has run DDL on item");
});
