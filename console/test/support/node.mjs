// Starts a node on a loopback address of its own, where all default ports are free.
import assert from "node:assert/strict";
import { execFile, spawn } from "node:child_process";
import { randomInt } from "node:crypto";
import { once } from "node:events";
import { mkdtempSync, rmSync, writeFileSync } from "node:fs";
import { tmpdir } from "node:os";
import { join } from "node:path";
import { setTimeout as sleep } from "node:timers/promises";
import { fileURLToPath } from "node:url";
import { promisify } from "node:util";

const DIWAN = process.env.DIWAN ?? fileURLToPath(new URL("../../../target/debug/diwan", import.meta.url));

/** Repeats `check` until it returns a truthy value, and returns that value. An exception counts as a falsy value. */
export async function until(what, check, timeoutMs = 30_000) {
  const deadline = Date.now() + timeoutMs;
  for (let cause; ; await sleep(50)) {
    try {
      const value = await check();
      if (value) return value;
    } catch (error) {
      cause = error;
    }
    if (Date.now() > deadline) throw new Error(`timed out waiting for ${what}`, { cause });
  }
}

/** Sends a request and returns the parsed response. It throws unless the status is 2xx. A plain object is sent as JSON. */
export async function request(method, url, body, headers = {}) {
  const isJson = body !== undefined && (Array.isArray(body) || body.constructor === Object);
  const init = isJson ? { body: JSON.stringify(body), headers: { "content-type": "application/json", ...headers } } : { body, headers };
  const response = await fetch(url, { method, ...init });
  const text = await response.text();
  assert.ok(response.ok, `${method} ${url}: ${response.status} ${text}`);
  try {
    return JSON.parse(text);
  } catch {
    return text;
  }
}

/** `login` also opens the console's HTTPS port. `config` is the text of a configuration file. */
export async function startNode({ args = [], config = "", login = false } = {}) {
  const host = `127.${randomInt(40, 250)}.${randomInt(250)}.${randomInt(1, 250)}`;
  const directory = mkdtempSync(join(tmpdir(), "console-"));
  const file = (name) => join(directory, name);
  const run = promisify(execFile);
  if (login) {
    await run(DIWAN, ["cert", "dev", host, "--dir", directory]);
    config += `\n[console]\nlisten = "${host}:8443"\ncertificate = "${file(`${host}.pem`)}"\nkey = "${file(`${host}.key`)}"\n`;
  }
  writeFileSync(file("diwan.toml"), config);
  const children = [];
  const kill = () => children.forEach((one) => one.kill("SIGKILL"));
  process.on("exit", kill);
  let log = "";
  let child;
  let exited;

  function startProcess() {
    child = spawn(DIWAN, ["server", "--host", host, "--data", file("data"), "--config", file("diwan.toml"), ...args]);
    exited = once(child, "exit");
    children.push(child);
    for (const stream of [child.stdout, child.stderr]) stream.on("data", (text) => (log += text));
  }
  startProcess();

  const url = `http://${host}:8790`;
  const node = {
    host,
    pid: child.pid,
    url,
    loginUrl: `https://${host}:8443`,
    directory,
    log: () => log,
    /** Calls the admin API. */
    api: (method, path, body) => request(method, url + path, body),
    get: (path) => request("GET", url + path),
    /** Calls another port of the node, such as Nacos' 8848. */
    call: (port, method, path, body, headers) => request(method, `http://${host}:${port}${path}`, body, headers),
    /** Runs a command that the console shows, and returns its output. */
    shell: async (command) => (await run("bash", ["-c", `diwan() { "$0" "$@"; }; ${command}`, DIWAN], { cwd: directory })).stdout,
    /** Runs another command of the binary until the node stops. */
    spawn(...words) {
      children.push(spawn(DIWAN, words, { cwd: directory, stdio: "ignore" }));
      return children.at(-1);
    },
    /** Kills the node and starts it again with its data. */
    async restart() {
      child.kill("SIGKILL");
      await exited;
      startProcess();
      node.pid = child.pid;
      await until("the restarted node", () => node.get("/readyz").then(hasStartedRoles), 60_000);
    },
    async stop() {
      kill();
      await exited;
      rmSync(directory, { recursive: true, force: true });
    },
  };
  const hasStartedRoles = async () => (await node.get("/status")).roles.every((role) => role.state !== "starting");
  // A node that waits to join a cluster becomes ready only after it was added.
  const isReady = () => (args.includes("--join") ? node.get("/livez").then(() => true) : node.get("/readyz").then(hasStartedRoles));
  await until("the node", async () => child.exitCode !== null || isReady(), 60_000).catch(kill);
  assert.ok(child.exitCode === null && !child.killed, `the node did not start:\n${log}`);
  return node;
}
