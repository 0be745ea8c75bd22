"""Two proxies in front of two replicated shards, with a node that stores their decisions and rules."""

import contextlib
import re
import signal
import subprocess

from testkit import Node, Server, eventually, free_port, http_request

from .servers import DUMP_PROGRAM, PASSWORD, Client, Shard, create_empty

RULES = """rules:
- !SHARDING
  tables:
    account: {actualDataNodes: "shard_${0..1}.account"}
    transfer: {actualDataNodes: "shard_${0..1}.transfer"}
  defaultDatabaseStrategy: {standard: {shardingColumn: id, shardingAlgorithmName: by_id}}
  shardingAlgorithms: {by_id: {type: MOD, props: {sharding-count: 2}}}
- !SINGLE {tables: ["*.*"]}
- !READWRITE_SPLITTING
  dataSourceGroups:
    shard_0: {writeDataSourceName: shard_0_a, readDataSourceNames: [shard_0_a, shard_0_b], followPrimary: true}
    shard_1: {writeDataSourceName: shard_1_a, readDataSourceNames: [shard_1_b], followPrimary: true}
"""


@contextlib.contextmanager
def paused(server):
    server.send_signal(signal.SIGSTOP)
    try:
        yield
    finally:
        server.send_signal(signal.SIGCONT)


class Proxy(Server):
    def __init__(self, binary, directory, database, node, *further_options):
        """Without a node, the proxy shares nothing with the others."""
        self.port = free_port()
        self.admin = f"127.0.0.1:{free_port()}"
        self.files = directory / f"proxy-{self.port}"
        self.files.mkdir()
        self.write_files(database)

        options = ["--config", self.files, "--listen", f"127.0.0.1:{self.port}", "--admin", self.admin, *further_options]
        options += ["--cluster", node.address] if node else ["--data", directory / f"data-{self.port}"]
        super().__init__(f"proxy {self.port}", [binary, "db", *options], ready=lambda: http_request(self.admin, "GET", "/readyz")[0] == 200)

    def write_files(self, database, *other_users):
        users = ", ".join(f"{{user: {name}@%, password: {PASSWORD}, admin: true}}" for name in ("app", *other_users))
        (self.files / "global.yaml").write_text(f"authority: {{users: [{users}]}}\n")
        (self.files / "database-bank.yaml").write_text(database)

    def reload(self, outcome="reloaded"):
        before = self.log().count(outcome)
        self.send_signal(signal.SIGHUP)
        eventually("the reload", lambda: self.log().count(outcome) > before)

    def client(self, user="app"):
        return Client(self.port, user)

    def writable_sources(self):
        return {source["name"] for source in http_request(self.admin, "GET", "/status")[1]["databases"] if source["accepts_writes"]}

    def dump_total(self):
        """Returns the sum of the balances in a dump of the accounts."""
        command = [DUMP_PROGRAM, "--no-defaults", "-h127.0.0.1", f"-P{self.port}", "-uapp", f"-p{PASSWORD}", "--single-transaction"]
        dump = subprocess.run([*command, "bank", "account"], capture_output=True, text=True)
        assert dump.returncode == 0, f"WRONG: the dump has failed: {dump.stderr}"
        return sum(int(balance) for balance in re.findall(r"\(\d+,(-?\d+)[,)]", dump.stdout))


class Deployment:
    def __init__(self, binary, directory):
        create_empty(directory / "empty")
        self.shards = [Shard(f"shard_{number}", directory, directory / "empty") for number in range(2)]
        self.databases = [member for shard in self.shards for member in shard.members]
        self.node = Node(binary, directory / "node", roles=["db"]).start()

        sources = "".join(
            f'  {database.name}: {{url: "jdbc:mysql://127.0.0.1:{database.port}/bank", username: app, password: {PASSWORD}}}\n'
            for database in self.databases
        )
        configuration = f"databaseName: bank\ndataSources:\n{sources}{RULES}"
        self.proxies = [Proxy(binary, directory, configuration, self.node).spawn() for _ in range(2)]
        for proxy in self.proxies:
            proxy.wait_until_ready()

    def wait_for_primaries(self):
        expected = {shard.primary.name for shard in self.shards}
        eventually("the proxies use the primaries", lambda: all(proxy.writable_sources() == expected for proxy in self.proxies))

    def prepared_branches(self):
        return [row[3] for shard in self.shards for row in shard.primary.root()("XA RECOVER")]

    def stop(self):
        for server in [*self.proxies, self.node, *self.databases]:
            server.kill()
