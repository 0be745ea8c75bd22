"""Two proxies behind a balancer and in front of two shards, and one plain database with the same tables."""

import contextlib
from collections.abc import Iterator
from pathlib import Path

from db_operations.deployment import Proxy
from db_operations.servers import PASSWORD
from testkit import Node

from .relay import Relay
from .servers import ConfiguredDatabase, Rows
from .settings import Draw

MONTHS = ["202601", "202602", "202603"]
# Even keys are stored in ds_0, and odd keys in ds_1.
RULES = """rules:
- !SHARDING
  tables:
    account: {actualDataNodes: "ds_${0..1}.account"}
    transfer: {actualDataNodes: "ds_${0..1}.transfer"}
    item: {actualDataNodes: "ds_${0..1}.item"}
    customer: {actualDataNodes: "ds_${0..1}.customer"}
    keyless: {actualDataNodes: "ds_${0..1}.keyless"}
    stamped: {actualDataNodes: "ds_${0..1}.stamped"}
    ticket: {actualDataNodes: "ds_${0..1}.ticket", keyGenerateStrategy: {column: id, keyGeneratorName: snowflake}}
    purchase:
      actualDataNodes: ds_${0..1}.purchase
      databaseStrategy: {standard: {shardingColumn: n, shardingAlgorithmName: by_id}}
      keyGenerateStrategy: {column: id, keyGeneratorName: snowflake}
    visit:
      actualDataNodes: ds_${0..1}.visit_20260${1..3}
      tableStrategy: {standard: {shardingColumn: made, shardingAlgorithmName: by_month}}
  defaultDatabaseStrategy: {standard: {shardingColumn: id, shardingAlgorithmName: by_id}}
  shardingAlgorithms:
    by_id: {type: MOD, props: {sharding-count: 2}}
    by_month:
      type: INTERVAL
      props: {datetime-pattern: "yyyy-MM-dd HH:mm:ss", datetime-lower: "2026-01-01 00:00:00", datetime-upper: "2026-03-31 23:59:59",
        sharding-suffix-pattern: yyyyMM, datetime-interval-unit: MONTHS}
  keyGenerators: {snowflake: {type: SNOWFLAKE}}
- !BROADCAST {tables: [kind]}
- !SINGLE {tables: ["*.*"]}
- !MASK
  tables: {customer: {columns: {phone: {maskAlgorithm: middle}}}}
  maskAlgorithms: {middle: {type: KEEP_FIRST_N_LAST_M, props: {first-n: 3, last-m: 4, replace-char: "*"}}}
"""
GENERATED_KEY = "(id BIGINT PRIMARY KEY AUTO_INCREMENT, n INT NOT NULL)"
VISIT = "(id INT, made DATETIME, PRIMARY KEY (id, made))"
IN_EACH_SHARD = [
    "CREATE TABLE item (id INT PRIMARY KEY, n INT NOT NULL DEFAULT 0, name VARCHAR(20), made DATETIME)",
    "CREATE TABLE customer (id INT PRIMARY KEY, phone VARCHAR(20), n INT)",
    *(f"CREATE TABLE {table} {GENERATED_KEY}" for table in ("ticket", "purchase", "kind")),
]
IN_FIRST_SHARD = [f"CREATE TABLE note {GENERATED_KEY}", "CREATE PROCEDURE count_notes() SELECT COUNT(*) >= 0 FROM note"]


class Deployment:
    def __init__(self, binary: str, draw: Draw, plain: ConfiguredDatabase, shards: list[ConfiguredDatabase], proxies: list[Proxy]) -> None:
        self.binary = binary
        self.draw = draw
        self.plain = plain
        self.shards = shards
        self.proxies = proxies
        self.balancer = Relay(*(proxy.port for proxy in proxies))

    def stored(self, sql: str) -> Rows:
        """Returns the sorted rows of a query on all shards."""
        return sorted(row for shard in self.shards for row in shard.query("USE bank", sql))

    def prepared_branches(self) -> Rows:
        return self.stored("XA RECOVER")


def configuration(draw: Draw, shards: list[ConfiguredDatabase]) -> str:
    sources = "".join(
        f'  {shard.name}: {{url: "jdbc:mysql://127.0.0.1:{shard.relay.port}/bank?useSSL=false&allowPublicKeyRetrieval=true", '
        f"username: app, password: {PASSWORD}, maxPoolSize: {draw.pool_size}}}\n"
        for shard in shards
    )
    return f"databaseName: bank\ndataSources:\n{sources}{RULES}transaction: {{defaultType: {draw.transaction_type}}}\n"


@contextlib.contextmanager
def deploy(binary: str, directory: Path, draw: Draw, plain: ConfiguredDatabase, shards: list[ConfiguredDatabase]) -> Iterator[Deployment]:
    for server, settings in zip([plain, *shards], [draw.plain, *draw.shards], strict=True):
        server.launch(settings)

    with contextlib.ExitStack() as running:
        node = running.enter_context(Node(binary, directory / "node", roles=["db"]))

        plain.configure(draw.plain, password="")
        plain.query("USE bank", *IN_EACH_SHARD, *IN_FIRST_SHARD, f"CREATE TABLE visit {VISIT}")
        for shard, settings in zip(shards, draw.shards, strict=True):
            shard.configure(settings)
            shard.query("USE bank", *IN_EACH_SHARD, *(f"CREATE TABLE visit_{month} {VISIT}" for month in MONTHS))
        shards[0].query("USE bank", *IN_FIRST_SHARD)

        proxies = [running.enter_context(Proxy(binary, directory, configuration(draw, shards), node).spawn()) for _ in range(2)]
        for proxy in proxies:
            proxy.wait_until_ready()

        deployment = Deployment(binary, draw, plain, shards, proxies)
        running.callback(deployment.balancer.close)
        yield deployment
