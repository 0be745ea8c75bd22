#!/usr/bin/env python3
"""Databases directly, through HAProxy as a TCP relay, through ShardingSphere-Proxy and through `diwan db`, in turns in one run.

db.py [CASE...] [--rounds N] [--seconds N] [--threads 1,32]      point, shards, transfer, latency, memory; all if none is named
Needs MariaDB's server and client, sysbench, HAProxy and `cargo build --profile dist -p diwan-cli`. --shardingsphere FOLDER has the jars of
its proxy (5.1): that one listens at every address, so all of it runs in a network namespace with nothing but a loopback, which needs root.
`shards` is a prepared point select on four shards. Its CPU is also shown as a multiple of HAProxy's, which relays to one database.
`latency` is a transfer of one client beside the same in a plain transaction and by hand, in turns; --real-time keeps others from the cores.
CPU is that of a proxy for each query; `others` are cores that were busy with neither proxy, databases nor sysbench: above 0.1 believe CPU only.
"""
import argparse
import hashlib
import os
import re
import shutil
import socket
import statistics
import subprocess
import sys
import tempfile
import time
from pathlib import Path

sys.path.insert(0, str(Path(__file__).resolve().parents[1] / "testkit/python"))
from testkit import TIMEOUT_S, Server

HERE = Path(__file__).resolve().parent
TARGET = Path(os.environ.get("CARGO_TARGET_DIR", HERE.parent / "target")) / "dist"
TICK = os.sysconf("SC_CLK_TCK")
USER, PASSWORD = "root", "diwan"
SERVERS, BASE_PORT = 4, 3410
ROWS, ACCOUNTS = 10_000, 10_000
SORTED_ROWS, SORTED_SHARDS = 10_000_000, 8
IDLE_CLIENTS = 1000
TRANSFERS = 400

# A transfer whose accounts lie on two databases, if there are several.
TRANSFER = f"""
function thread_init() con = sysbench.sql.driver():connect() end
function event()
  local a = sysbench.rand.uniform(0, {ACCOUNTS // 2 - 1}) * 2
  local b = sysbench.rand.uniform(0, {ACCOUNTS // 2 - 1}) * 2 + 1
  con:query("BEGIN")
  con:query("UPDATE account SET balance = balance - 1 WHERE id = " .. a)
  con:query("UPDATE account SET balance = balance + 1 WHERE id = " .. b)
  con:query("COMMIT")
end
"""
SCRIPTS = {
    "point": ["oltp_point_select", "--tables=1", f"--table-size={ROWS}", "--db-ps-mode=disable"],
    "shards": ["oltp_point_select", "--tables=1", f"--table-size={ROWS}", "--db-ps-mode=auto"],
    "transfer": ["transfer.lua"],
}
# What each proxy is told: the sources of a database, and which tables are divided over them.
DIVIDED = {"single": (1, ()), "shards": (4, ("sbtest1", "account")), "sorted": (SORTED_SHARDS, ("big",))}


def cpu_s(pid: int) -> float:
    fields = Path(f"/proc/{pid}/stat").read_text().rsplit(")", 1)[1].split()
    return (int(fields[11]) + int(fields[12])) / TICK


def busy_s() -> float:
    values = [int(value) / TICK for value in Path("/proc/stat").read_text().splitlines()[0].split()[1:]]
    return sum(values) - values[3] - values[4]


def rss_kb(pid: int) -> int:
    found = re.search(r"VmRSS:\s+(\d+)", Path(f"/proc/{pid}/status").read_text())
    return int(found[1]) if found else 0


class Bench:
    def __init__(self, seconds: int, jars: str | None) -> None:
        self.seconds, self.jars = seconds, jars
        self.work = Path(tempfile.mkdtemp(prefix="db-"))
        self.running: list[Server] = []
        self.databases: list[int] = []
        self.port = BASE_PORT + 20
        (self.work / "transfer.lua").write_text(TRANSFER)

    def start(self, name: str, port: int, command: list[str], folder: Path | None = None) -> int:
        server = Server(name, command, [port], cwd=folder or self.work).start(2 * TIMEOUT_S)
        self.running.append(server)
        return server.pid

    def client(self, port: int, sql: str, database: str = "") -> str:
        command = ["mariadb", "--no-defaults", "-h", "127.0.0.1", "-P", str(port), "-u", USER, f"-p{PASSWORD}", "-N", "--quick", "-e", sql]
        return subprocess.run([*command, *([database] if database else [])], check=True, capture_output=True, text=True).stdout

    def servers(self) -> None:
        """Starts databases that flush at every commit."""
        account = subprocess.check_output(["id", "-un"], text=True).strip()
        for number in range(1, SERVERS + 1):
            folder, port = self.work / f"db{number}", BASE_PORT + number
            folder.mkdir()
            install = ["mariadb-install-db", "--no-defaults", f"--datadir={folder}/data", f"--user={account}", "--skip-test-db"]
            install += ["--auth-root-authentication-method=normal"]
            subprocess.run(install, check=True, stdout=subprocess.DEVNULL, stderr=subprocess.DEVNULL)
            run = ["mariadbd", "--no-defaults", f"--datadir={folder}/data", f"--user={account}", "--bind-address=127.0.0.1", f"--port={port}"]
            run += [f"--socket={folder}/socket", f"--server-id={number}", "--innodb-buffer-pool-size=128M", "--max-connections=2000"]
            self.databases.append(self.start(f"db{number}", port, run))
            sql = f"ALTER USER root@localhost IDENTIFIED BY '{PASSWORD}'; GRANT ALL ON *.* TO root@'127.0.0.1' IDENTIFIED BY '{PASSWORD}'"
            names = ["bank", "part", *(f"part_{shard}" for shard in range(SORTED_SHARDS))]
            sql += "".join(f"; CREATE DATABASE {name}" for name in names)
            subprocess.run(["mariadb", "--no-defaults", f"--socket={folder}/socket", "-u", "root", "-e", sql], check=True)

    def rules(self, kind: str) -> str:
        """ShardingSphere's configuration, which both proxies read."""
        count, tables = DIVIDED[kind]
        text = "dataSources:\n"
        for source in range(count):
            place = {"single": f"{BASE_PORT + 1}/bank", "shards": f"{BASE_PORT + 1 + source}/part", "sorted": f"{BASE_PORT + 1}/part_{source}"}[kind]
            options = "useSSL=false&allowPublicKeyRetrieval=true&useServerPrepStmts=true&cachePrepStmts=true&prepStmtCacheSize=8192"
            text += f"  ds_{source}:\n    url: jdbc:mysql://127.0.0.1:{place}?{options}\n    username: {USER}\n    password: {PASSWORD}\n"
            text += "    maxPoolSize: 64\n    minPoolSize: 1\n"
        if not tables:
            return text + "rules: []\n"
        text += "rules:\n- !SHARDING\n  tables:\n"
        text += "".join(f"    {table}:\n      actualDataNodes: ds_${{0..{count - 1}}}.{table}\n" for table in tables)
        text += "  defaultDatabaseStrategy:\n    standard:\n      shardingColumn: id\n      shardingAlgorithmName: by_id\n"
        return text + f"  shardingAlgorithms:\n    by_id:\n      type: MOD\n      props:\n        sharding-count: {count}\n"

    def diwan(self, kind: str) -> tuple[int, int]:
        self.port += 1
        config = self.work / f"diwan-{kind}.yaml"
        users = f"authority:\n  users:\n  - user: {USER}@%\n    password: {PASSWORD}\n"
        config.write_text(f"databaseName: bank\n{self.rules(kind)}{users}")
        run = [str(TARGET / "diwan"), "db", "--config", str(config), "--data", str(self.work / f"decisions-{kind}")]
        return self.port, self.start(f"diwan-{kind}", self.port, [*run, "--listen", f"127.0.0.1:{self.port}"])

    def haproxy(self) -> tuple[int, int]:
        self.port += 1
        config = self.work / "haproxy.cfg"
        config.write_text(
            "global\n  nbthread 1\n  maxconn 4096\ndefaults\n  mode tcp\n  timeout connect 5s\n  timeout client 1h\n  timeout server 1h\n"
            f"listen relay\n  bind 127.0.0.1:{self.port}\n  server one 127.0.0.1:{BASE_PORT + 1}\n"
        )
        return self.port, self.start("haproxy", self.port, ["haproxy", "-db", "-f", str(config)])

    def shardingsphere(self, kind: str) -> tuple[int, int]:
        self.port += 1
        folder = self.work / f"shardingsphere-{kind}"
        folder.mkdir()
        server = f"rules:\n  - !AUTHORITY\n    users:\n      - {USER}@%:{PASSWORD}\n    provider:\n      type: ALL_PRIVILEGES_PERMITTED\n"
        server += "  - !TRANSACTION\n    defaultType: XA\n    providerType: Atomikos\nprops:\n  proxy-mysql-default-version: 10.11.19\n"
        (folder / "server.yaml").write_text(server + "  proxy-frontend-database-protocol-type: MySQL\n")
        (folder / "config-bank.yaml").write_text(f"schemaName: bank\n{self.rules(kind)}")
        run = ["java", "-Xmx512m", "-Xms256m", "-cp", f"{folder}:{self.jars}/*", "org.apache.shardingsphere.proxy.Bootstrap", str(self.port)]
        # Its transactions have a log where it is started.
        return self.port, self.start(f"shardingsphere-{kind}", self.port, [*run, str(folder), "127.0.0.1"], folder)

    def prepare(self, port: int) -> None:
        """Makes the tables of all cases, as a client of any proxy would."""
        at = ["--mysql-host=127.0.0.1", f"--mysql-port={port}", f"--mysql-user={USER}", f"--mysql-password={PASSWORD}", "--mysql-db=bank"]
        table = ["--tables=1", f"--table-size={ROWS}", "--auto-inc=off"]
        subprocess.run(["sysbench", "oltp_point_select", *at, *table, "prepare"], check=True, stdout=subprocess.DEVNULL)
        self.client(port, "CREATE TABLE account (id BIGINT PRIMARY KEY, balance BIGINT NOT NULL)", "bank")
        for first in range(0, ACCOUNTS, 1000):
            rows = ",".join(f"({account},1000)" for account in range(first, first + 1000))
            self.client(port, f"INSERT INTO account VALUES {rows}", "bank")

    def load(self, case: str, port: int, pid: int, threads: int, seconds: int) -> dict[str, float] | None:
        script, *more = SCRIPTS[case]
        at = ["--mysql-host=127.0.0.1", f"--mysql-port={port}", f"--mysql-user={USER}", f"--mysql-password={PASSWORD}", "--mysql-db=bank"]
        run = ["sysbench", script, *at, *more, f"--threads={threads}", f"--time={seconds}", "--percentile=50", "run"]
        before, began = (busy_s(), cpu_s(pid) if pid else 0, sum(map(cpu_s, self.databases))), time.monotonic()
        times = os.times()
        done = subprocess.run(run, cwd=self.work, capture_output=True, text=True)
        took, own = time.monotonic() - began, os.times()
        busy, proxy, databases = busy_s() - before[0], (cpu_s(pid) if pid else 0) - before[1], sum(map(cpu_s, self.databases)) - before[2]
        load = own.children_user + own.children_system - times.children_user - times.children_system

        def found(pattern: str) -> float:
            value = re.search(pattern, done.stdout)
            return float(value[1]) if value else 0.0

        events = found(r"total number of events:\s+(\d+)")
        if not events:
            print(f"{case} at {port}: {(done.stdout + done.stderr)[-500:]}", file=sys.stderr)
            return None
        return {
            "per_s": events / took,
            "cpu_us": proxy / events * 1e6,
            "p50_ms": found(r"50th percentile:\s+([\d.]+)"),
            "others": (busy - proxy - databases - load) / took,
        }

    def stop(self) -> None:
        for process in reversed(self.running):
            process.kill()
        shutil.rmtree(self.work, ignore_errors=True)


def compare(bench: Bench, case: str, targets: dict[str, tuple[int, int]], threads: list[int], rounds: int) -> None:
    runs: dict[tuple[int, str], list[dict[str, float]]] = {}
    for name, (port, pid) in targets.items():
        # Java compiles what it does often.
        bench.load(case, port, pid, 8, 60 if name.startswith("shardingsphere") else 1)
    for _ in range(rounds):
        for count in threads:
            for name, (port, pid) in targets.items():
                if run := bench.load(case, port, pid, count, bench.seconds):
                    runs.setdefault((count, name), []).append(run)
    print(f"\n| {case} | connections | per second | proxy CPU us | times HAProxy | p50 ms | others |\n" + "|---" * 7 + "|")
    for (count, name), group in sorted(runs.items(), key=lambda item: item[0][0]):
        middle = {key: statistics.median(run[key] for run in group) for key in group[0]}
        relay_us = statistics.median([run["cpu_us"] for run in runs.get((count, "haproxy"), [])] or [0])
        ratio = f"{middle['cpu_us'] / relay_us:.2f}" if relay_us and middle["cpu_us"] else ""
        cells = f"{middle['per_s']:.0f} | {middle['cpu_us']:.1f} | {ratio} | {middle['p50_ms']:.2f} | {middle['others']:.2f}"
        print(f"| {name} | {count} | {cells} |", flush=True)


def log_in(port: int, database: str = "bank") -> socket.socket:
    """A client that says nothing more."""

    def sha(*parts: bytes) -> bytes:
        return hashlib.sha1(b"".join(parts)).digest()

    client = socket.create_connection(("127.0.0.1", port))
    client.setsockopt(socket.IPPROTO_TCP, socket.TCP_NODELAY, 1)
    greeting = client.recv(4096)[4:]
    rest = greeting.index(0, 1) + 5
    salt = greeting[rest : rest + 8] + greeting[rest + 27 : rest + 39]
    once = sha(PASSWORD.encode())
    proof = bytes(one ^ other for one, other in zip(once, sha(salt, sha(once)), strict=True))
    login = (0x000AA208).to_bytes(4, "little") + (1 << 24).to_bytes(4, "little") + b"\x2d" + bytes(23)
    login += USER.encode() + b"\0" + bytes([len(proof)]) + proof + database.encode() + b"\0mysql_native_password\0"
    client.sendall(len(login).to_bytes(3, "little") + b"\x01" + login)
    if client.recv(4096)[4] != 0:
        sys.exit("a client has not come in")
    return client


class Client:
    """One that waits for each answer, and is told OK."""

    def __init__(self, port: int, database: str) -> None:
        self.stream = log_in(port, database).makefile("rwb")

    def tell(self, *statements: str) -> None:
        for sql in statements:
            self.stream.write((len(sql) + 1).to_bytes(3, "little") + b"\0\x03" + sql.encode())
        self.stream.flush()

    def hear(self, count: int) -> None:
        for _ in range(count):
            length = int.from_bytes(self.stream.read(4)[:3], "little")
            if (answer := self.stream.read(length))[0] != 0:
                sys.exit(f"a transfer has failed: {answer!r}")

    def ask(self, *statements: str) -> None:
        self.tell(*statements)
        self.hear(len(statements))


class ByHand:
    """What a transfer over two databases cannot do without: both prepare, a file is synced, both commit."""

    def __init__(self, log: Path) -> None:
        self.databases = [Client(BASE_PORT + 1 + at, "part") for at in (0, 1)]
        self.log = open(log, "w+b", buffering=0)
        self.log.write(bytes(1 << 20))
        os.fsync(self.log.fileno())
        self.number = 0

    def all(self, *statements: str) -> None:
        for database in self.databases:
            database.tell(*statements)
        for database in self.databases:
            database.hear(len(statements))

    def begin(self, changes: list[str]) -> None:
        self.number += 1
        for database, change in zip(self.databases, changes, strict=True):
            database.ask(f"XA START '{self.number}'")
            database.ask(change)

    def commit(self) -> None:
        self.all(f"XA END '{self.number}'", f"XA PREPARE '{self.number}'")
        os.pwrite(self.log.fileno(), self.number.to_bytes(128, "little"), self.number % 4096 * 128)
        os.fdatasync(self.log.fileno())
        self.all(f"XA COMMIT '{self.number}'")


def latency(bench: Bench, port: int) -> None:
    """How long one client waits for a transfer, and for its COMMIT."""
    plain, proxy, by_hand = Client(BASE_PORT + 1, "bank"), Client(port, "bank"), ByHand(bench.work / "by-hand")
    times: dict[str, list[tuple[float, float]]] = {"plain, one database": [], "by hand, two": [], "diwan, two": []}
    for number in range(TRANSFERS):
        account = number * 4 % ACCOUNTS
        changes = [f"UPDATE account SET balance = balance {sum} WHERE id = {id}" for id, sum in ((account, "- 1"), (account + 1, "+ 1"))]
        for name, group in times.items():
            began = time.perf_counter()
            if name.startswith("by hand"):
                by_hand.begin(changes)
                said = time.perf_counter()
                by_hand.commit()
            else:
                client = proxy if name.startswith("diwan") else plain
                for sql in ("BEGIN", *changes):
                    client.ask(sql)
                said = time.perf_counter()
                client.ask("COMMIT")
            group.append((time.perf_counter() - began, time.perf_counter() - said))
    print("\n| transfer of one client | ms | COMMIT ms | times plain |\n|---|---|---|---|")
    one = statistics.median(whole for whole, _ in times["plain, one database"])
    for name, group in times.items():
        whole, commit = (statistics.median(column) for column in zip(*group, strict=True))
        print(f"| {name} | {whole * 1e3:.2f} | {commit * 1e3:.2f} | {whole / one:.2f} |")


def memory(bench: Bench) -> None:
    """Measures the proxy's memory when idle, per idle client, and while it sorts or joins."""
    port, pid = bench.diwan("sorted")
    idle = rss_kb(pid)
    clients = [log_in(port) for _ in range(IDLE_CLIENTS)]
    of_client = (rss_kb(pid) - idle) / len(clients)
    for client in clients:
        client.close()
    bench.client(port, "CREATE TABLE big (id BIGINT PRIMARY KEY, name CHAR(20), INDEX (name))", "bank")
    for shard in range(SORTED_SHARDS):
        rows = f"SELECT seq * {SORTED_SHARDS} + {shard}, LPAD(HEX(seq), 20, '0') FROM seq_0_to_{SORTED_ROWS // SORTED_SHARDS - 1}"
        bench.client(BASE_PORT + 1, f"INSERT INTO big {rows}", f"part_{shard}")
    command = ["mariadb", "--no-defaults", "-h", "127.0.0.1", "-P", str(port), "-u", USER, f"-p{PASSWORD}", "--quick", "-N", "bank"]
    print(f"\nresident: idle {idle / 1024:.1f} MB, an idle client {of_client:.1f} KB")
    # Each side of the join copies half of the rows, and no row is in the shard of its partner.
    half = SORTED_ROWS // 2
    join = f"SELECT a.id, b.name FROM big a JOIN big b ON b.id = a.id + {half + 1} WHERE a.id < {half} AND b.id >= {half}"
    for name, sql in {"sorting": "SELECT id, name FROM big ORDER BY name, id", "joining": join}.items():
        reader = subprocess.Popen([*command, "-e", sql], stdout=subprocess.DEVNULL)
        most, began = 0, time.monotonic()
        while reader.poll() is None:
            most = max(most, rss_kb(pid))
            time.sleep(0.05)
        if reader.returncode:
            sys.exit(f"{name} has failed")
        print(f"{name} {SORTED_ROWS:,} rows: {most / 1024:.1f} MB ({time.monotonic() - began:.0f} s)", flush=True)


def main() -> None:
    parser = argparse.ArgumentParser(description=__doc__, formatter_class=argparse.RawDescriptionHelpFormatter)
    parser.add_argument("case", nargs="*", default=["point", "shards", "transfer", "latency", "memory"])
    parser.add_argument("--rounds", type=int, default=3)
    parser.add_argument("--seconds", type=int, default=4)
    parser.add_argument("--threads", default="8,32")
    parser.add_argument("--shardingsphere", metavar="FOLDER")
    parser.add_argument("--real-time", action="store_true")
    args = parser.parse_args()
    if args.shardingsphere and not os.environ.get("DB_BENCH_INSIDE"):
        os.environ["DB_BENCH_INSIDE"] = "yes"
        os.execvp("unshare", ["unshare", "-n", "sh", "-c", 'ip link set lo up && exec "$@"', "sh", sys.executable, *sys.argv])
    if args.real_time:
        # All that is started here inherits it.
        os.sched_setscheduler(0, os.SCHED_RR, os.sched_param(1))
    threads = [int(count) for count in args.threads.split(",")]
    bench = Bench(args.seconds, args.shardingsphere)
    try:
        bench.servers()
        direct = {"direct": (BASE_PORT + 1, 0), "haproxy": bench.haproxy()}
        bench.prepare(BASE_PORT + 1)
        for kind, cases in {"single": ["point"], "shards": ["shards", "transfer", "latency"]}.items():
            if wanted := [case for case in cases if case in args.case]:
                targets = {**direct, "diwan": bench.diwan(kind)}
                if kind == "shards":
                    bench.prepare(targets["diwan"][0])
                if "latency" in wanted:
                    wanted.remove("latency")
                    latency(bench, targets["diwan"][0])
                if args.shardingsphere and wanted:
                    targets["shardingsphere"] = bench.shardingsphere(kind)
                for case in wanted:
                    compare(bench, case, targets, [1, *threads] if case == "transfer" else threads, args.rounds)
        if "memory" in args.case:
            memory(bench)
    finally:
        bench.stop()


if __name__ == "__main__":
    main()
