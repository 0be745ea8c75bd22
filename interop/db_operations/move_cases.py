"""Fixed cases of `diwan db move` with one server and one proxy that has `--data`: refusals, obstacles and restarts."""

import argparse
import json
import subprocess
import tempfile
import threading
from concurrent.futures import ThreadPoolExecutor
from pathlib import Path
from random import Random

from testkit import TIMEOUT_S, eventually, eventually_equal, http_request

from .deployment import Proxy, paused
from .servers import GRANTS, MYSQL_PROGRAMS, PASSWORD, Client, Database, create_empty

ITEM = "CREATE TABLE item (id INT AUTO_INCREMENT PRIMARY KEY, owner INT, code INT UNIQUE, note JSON)"
ITEMS = "INSERT INTO item (owner, code) VALUES (0, 10), (1, 11), (2, 12), (3, 13)"
BY_OWNER = "databaseStrategy: {standard: {shardingColumn: owner, shardingAlgorithmName: by_owner}}"
SHARDED = f'actualDataNodes: "ds_${{0..1}}.item", {BY_OWNER}'
SEQUENCE = "keyGenerateStrategy: {column: id, keyGeneratorName: numbers}"
BY_MONTH = """{type: INTERVAL, props: {datetime-pattern: "yyyy-MM-dd HH:mm:ss", datetime-lower: "2026-01-01 00:00:00",
      datetime-upper: "2026-02-28 00:00:00", sharding-suffix-pattern: yyyyMM, datetime-interval-unit: MONTHS}}"""
MONTHLY = 'actualDataNodes: "ds_0.item_20260${1..2}", tableStrategy: {standard: {shardingColumn: day, shardingAlgorithmName: by_month}}'
MOODS = "CREATE TABLE item (owner INT PRIMARY KEY, mood ENUM('ok', '👍') CHARACTER SET utf8mb4)"
TRIGGER = "CREATE TRIGGER audit BEFORE INSERT ON item FOR EACH ROW DO 1"
CHILD = "CREATE TABLE part (id INT PRIMARY KEY, item INT, FOREIGN KEY (item) REFERENCES item (id) {})"

# The statements that create the old tables, the new rule of `item`, and a part of the problem.
REFUSALS = [
    (["CREATE TABLE item (id INT, owner INT)"], SHARDED, "no primary key"),
    (["CREATE TABLE item (id INT PRIMARY KEY, owner INT) ENGINE = MyISAM"], SHARDED, "convert it to InnoDB"),
    (["CREATE TABLE item (id TEXT, owner INT, PRIMARY KEY (id(9)))"], SHARDED, "has a prefix"),
    (["CREATE TABLE item (id INT PRIMARY KEY, owner INT AS (id))"], SHARDED, "owner is generated"),
    (["CREATE TABLE item (id INT PRIMARY KEY, day TIMESTAMP NULL)"], MONTHLY, "make day a DATETIME"),
    ([ITEM, TRIGGER], SHARDED, "trigger audit"),
    ([ITEM, CHILD.format("ON DELETE CASCADE")], SHARDED, "binary log does not list"),
    ([ITEM, CHILD.format("")], SHARDED, "would cross shards"),
    ([ITEM], SHARDED + ", keyGenerateStrategy: {column: id}", "SNOWFLAKE keys do not fit"),
    ([ITEM, "CREATE TABLE shop_1.item LIKE item", "INSERT INTO shop_1.item (id) VALUES (1)"], SHARDED, "already has rows"),
    ([ITEM, "CREATE TABLE shop_1.item (id BIGINT PRIMARY KEY)"], SHARDED, "differs in the column id"),
    ([ITEM, "CREATE TABLE diwan_move_old_item LIKE item"], SHARDED, "from an earlier move"),
    ([ITEM, "REVOKE REPLICATION SLAVE ON *.* FROM app"], SHARDED, "grant REPLICATION CLIENT, REPLICATION SLAVE"),
    # Only MySQL hides a trigger from an account that lacks the privilege.
    ([ITEM, TRIGGER, "REVOKE TRIGGER ON shop.* FROM app"], SHARDED, "grant TRIGGER" if MYSQL_PROGRAMS else "trigger audit"),
    ([ITEM, "SET GLOBAL binlog_format = MIXED"], SHARDED, "binlog_format is MIXED"),
    ([MOODS], SHARDED, "create its new tables yourself"),
]
if MYSQL_PROGRAMS:
    REFUSALS.append(([ITEM, "REVOKE XA_RECOVER_ADMIN ON *.* FROM app"], SHARDED, "grant XA_RECOVER_ADMIN"))


class Shop:
    """The database `shop` with its proxy, and a configuration that splits it into `shop_0` and `shop_1`."""

    def __init__(self, binary, directory, server, statements, rule=f"{SHARDED}, {SEQUENCE}"):
        self.binary = binary
        self.server = server
        root = server.root()
        for name in ["shop", "shop_0", "shop_1"]:
            root(f"DROP DATABASE IF EXISTS {name}", f"CREATE DATABASE {name}", f"GRANT ALL ON {name}.* TO app")
        root(f"GRANT {GRANTS}, REPLICATION CLIENT, REPLICATION SLAVE ON *.* TO app", "SET GLOBAL binlog_format = ROW")
        self.direct()(*statements)

        def source(name, database):
            return f'  {name}: {{url: "jdbc:mysql://127.0.0.1:{server.port}/{database}", username: app, password: {PASSWORD}}}\n'

        self.old = f"databaseName: shop\ndataSources:\n{source('ds', 'shop')}"
        self.new = f"""databaseName: shop\ndataSources:\n{source("ds_0", "shop_0")}{source("ds_1", "shop_1")}rules:
- !SHARDING
  tables:
    item: {{{rule}}}
  shardingAlgorithms:
    by_owner: {{type: MOD, props: {{sharding-count: 2}}}}
    by_month: {BY_MONTH}
  keyGenerators: {{numbers: {{type: SEQUENCE}}}}
"""
        self.proxy = Proxy(binary, directory, self.old, None, "--pool")
        self.file = self.proxy.files.with_suffix(".yaml")
        self.write_login(PASSWORD)

    def __enter__(self):
        self.proxy.start()
        return self

    def __exit__(self, *_):
        self.proxy.kill()

    def write_login(self, password):
        self.file.write_text(f"{self.new}authority: {{users: [{{user: app@%, password: {password}, admin: true}}]}}\n")

    def direct(self):
        return Client(self.server.port, "root", "", "shop")

    def client(self):
        return Client(self.proxy.port, database="shop")

    def command(self, *words):
        return [self.binary, "db", "move", *words, self.file, "--admin", self.proxy.admin]

    def move(self, *words, code=0):
        """Returns the JSON or the error of a command, which must exit with `code` unless that is None."""
        result = subprocess.run(self.command(*words, "--json"), capture_output=True, text=True, check=False)
        assert code in (None, result.returncode), f"WRONG: {words} has ended with {result}"
        return json.loads(result.stdout) if result.stdout else result.stderr

    def wait_for(self, text):
        eventually(f"the status has {text}", lambda: str(self.move("status", code=None)), lambda status: text in status)

    def copy(self, *options):
        self.move("start", *options)
        self.wait_for("'following'")
        self.move("verify")


def plan_refuses_what_cannot_be_moved(shop):
    for statements, rule, problem in REFUSALS:
        with shop(statements, rule) as it:
            problems = it.move("start", code=1)["problems"]
            assert problem in str(problems), f"WRONG: expected {problem}, but found {problems}"
            assert "no move" in it.move("status", code=1)


def plan_lists_the_statements_that_get_worse(shop):
    with shop([ITEM, ITEMS]) as it:
        it.client()("SELECT * FROM item WHERE owner = 1", "SELECT * FROM item WHERE code = 1", "UPDATE item SET owner = owner + 1")
        effects = [(statement["shape"].split()[0], statement["is_rejected"]) for statement in it.move("plan")["statements"]]
        assert effects == [("UPDATE", True), ("SELECT", False)], effects


def commands_need_a_password_and_values_stay_private(shop):
    with shop([ITEM, ITEMS, "INSERT INTO item (id) VALUES (777)"]) as it:
        it.write_login("wrong")
        assert "admin: true" in it.move("start", code=1)
        it.write_login(PASSWORD)

        it.move("start")
        it.wait_for("item (id=777, owner=NULL)")
        assert "777," not in str(http_request(it.proxy.admin, "GET", "/move")[1]["examples"])
        it.move("verify", code=1)
        assert "shard key" in it.move("switch", code=1)

        it.client()("UPDATE item SET owner = 5 WHERE id = 777")
        it.wait_for("'problems': []")
        it.move("switch")
        assert it.direct()("SELECT id FROM shop_1.item WHERE owner = 5") == [(777,)]


def a_duplicate_across_shards_blocks_the_way_back(shop):
    with shop([ITEM, ITEMS, "INSERT INTO item (id, owner) VALUES (90, 1)", "DELETE FROM item WHERE id = 90"]) as it:
        it.copy()
        it.move("switch")
        client = it.client()
        client("INSERT INTO item (owner, code) VALUES (1, 10)")
        assert client.value("SELECT LAST_INSERT_ID()") > 90
        assert "unique key" in it.move("revert", code=1)

        client("UPDATE item SET code = 20 WHERE owner = 0")
        it.move("revert")
        assert client("SELECT code FROM item ORDER BY code") == [(10,), (11,), (12,), (13,), (20,)]


def rows_are_split_by_month(shop):
    days = "('2026-01-31 23:59:59.5'), ('2026-02-01 00:00:00')"
    with shop(["CREATE TABLE item (day DATETIME(1) PRIMARY KEY)", f"INSERT INTO item VALUES {days}"], MONTHLY) as it:
        it.copy()
        it.client()("UPDATE item SET day = '2026-02-02' WHERE day < '2026-02-01'")
        it.move("switch")
        assert [it.direct().value(f"SELECT COUNT(*) FROM shop_0.item_20260{month}") for month in [1, 2]] == [0, 2]


def the_numbers_in_json_keep_their_digits(shop):
    random = Random(1)
    doubles = [f"{random.uniform(1, 9)!r}e{random.choice([0, 0, 2, random.randrange(-30, 30)])}" for _ in range(2000)]
    decimals = [f"{random.uniform(-1, 1) * 10 ** random.randrange(-20, 25):.{random.randrange(25)}f}" for _ in range(2000)]
    notes = [f"JSON_OBJECT('it''s', JSON_ARRAY({', '.join(numbers)}))" for numbers in [doubles, decimals]]
    notes.append("JSON_EXTRACT(JSON_ARRAY(1.50), '$[0]')")

    with shop([ITEM, ITEMS, *(f"UPDATE item SET note = {note} WHERE owner = {owner}" for owner, note in enumerate(notes))]) as it:
        before = it.client()("SELECT note FROM item ORDER BY id")
        it.copy()
        it.move("switch")
        assert it.client()("SELECT note FROM item ORDER BY id") == before


def changes_without_full_rows_stop_the_move(shop):
    with shop([ITEM, ITEMS]) as it:
        it.copy()
        for setting, problem in [("binlog_format = STATEMENT", "logged as a statement"), ("binlog_row_image = MINIMAL", "lacks columns")]:
            it.direct()(f"SET SESSION {setting}", "UPDATE item SET code = code + 100")
            it.wait_for(problem)
            assert problem in it.move("switch", code=1)
            it.copy("--copy-again")

        it.move("switch")
        assert it.client().value("SELECT MIN(code) FROM item") == 210


def only_a_crash_of_the_source_needs_a_new_copy(shop):
    with shop([ITEM, ITEMS]) as it:
        it.copy()
        copied = "SELECT code FROM shop_0.diwan_move_new_item WHERE owner = 0"
        for stop, copies in [(it.server.stop, 0), (it.server.kill, 1)]:
            stop()
            it.server.start()
            it.direct()("SET GLOBAL read_only = OFF", "UPDATE item SET code = code + 100")
            eventually_equal("the copy", lambda: it.direct()(copied), [(110 + 100 * copies,)])
            assert it.proxy.log().count("copying all rows of the move again") == copies


def a_restart_undoes_a_switch_and_keeps_a_committed_one(shop):
    with shop([ITEM, ITEMS]) as it:
        it.copy()
        # This reader delays the switch after it has parked the source.
        reader = it.direct()
        reader("BEGIN", "SELECT * FROM shop_1.diwan_move_new_item")
        with subprocess.Popen(it.command("switch", "--deadline", "1m"), stderr=subprocess.DEVNULL):
            eventually("the source is parked", lambda: ("item",) not in it.direct()("SHOW TABLES"))
            it.proxy.kill()
        reader("COMMIT")

        it.proxy.start()
        it.client()("INSERT INTO item (owner) VALUES (7)")
        it.move("switch")
        it.client()("INSERT INTO item (owner) VALUES (8)", "DELETE FROM item WHERE owner = 8")

        for files in [it.old, it.new]:
            it.proxy.kill()
            it.proxy.write_files(files)
            it.proxy.start()
            it.client()("INSERT INTO item (owner) VALUES (9)")
        it.move("revert")
        keys = [key for (key,) in it.client()("SELECT id FROM item WHERE owner > 3 ORDER BY id")]
        assert keys[0] == 5 and keys[1] > 6 and len(keys) == 3, keys


def rules_cannot_change_during_a_move(shop):
    with shop([ITEM, ITEMS]) as it:
        it.copy()
        it.proxy.write_files(it.new)
        it.proxy.reload(outcome="cannot change until")
        assert "is being moved" in it.client().error("ALTER TABLE item ADD size INT")

        it.client()("CREATE TABLE unit (id INT PRIMARY KEY)", "INSERT INTO unit VALUES (1)")
        assert "unit is not part of the move" in it.move("switch", code=1)
        it.copy()
        it.move("switch")
        assert it.client()("SELECT id FROM unit") == [(1,)]


def a_mask_outlasts_a_switch_and_a_revert(shop):
    mask = "- !MASK {tables: {item: {columns: {code: {maskAlgorithm: hash}}}}, maskAlgorithms: {hash: {type: MD5}}}\n"
    with shop([ITEM.replace("code INT", "code VARCHAR(40)"), ITEMS]) as it:
        it.copy()
        it.proxy.write_files(f"{it.old}rules:\n{mask}")
        it.proxy.reload()

        for verb in ["switch", "revert"]:
            it.move(verb)
            assert len(it.client().value("SELECT code FROM item WHERE owner = 0")) == 32
        assert "directly" in it.client().error("SELECT code FROM shop_0.diwan_move_new_item")


def changed_addresses_never_misplace_or_park_rows(shop):
    with shop([ITEM, ITEMS]) as it:
        it.copy()
        planned = it.new
        it.new = planned.replace("/shop_1", "/shop")
        it.write_login(PASSWORD)
        assert "clients use" in str(it.move("start", code=1)["problems"])

        it.new = planned.replace("/shop_0", "/swap").replace("/shop_1", "/shop_0").replace("/swap", "/shop_1")
        it.write_login(PASSWORD)
        assert "other data sources" in it.move("switch", code=1)
        it.move("start")
        it.move("switch", code=1)

        it.copy()
        it.move("switch")
        assert [it.client()(f"SELECT code FROM item WHERE owner = {owner}") for owner in [0, 1]] == [[(10,)], [(11,)]]


def the_old_side_can_get_another_account(shop):
    with shop([ITEM, ITEMS]) as it:
        it.copy()
        it.move("switch")
        grants = ["GRANT ALL ON shop.* TO other", "GRANT REPLICATION CLIENT, REPLICATION SLAVE ON *.* TO other"]
        it.direct()(f"CREATE USER other IDENTIFIED BY '{PASSWORD}'", *grants, "REVOKE ALL ON shop.* FROM app")
        it.move("revert", code=1)

        it.new = it.old.replace("username: app", "username: other")
        it.write_login(PASSWORD)
        it.move("start")
        it.move("revert")
        assert it.client().value("SELECT COUNT(*) FROM item") == 4


def plan_warns_of_a_key_that_ignores_case(shop):
    for collation, expected in [("utf8mb4_general_ci", 1), ("utf8mb4_bin", 0)]:
        with shop([f"CREATE TABLE item (owner VARCHAR(9) COLLATE {collation} PRIMARY KEY)"], SHARDED) as it:
            assert str(it.move("plan")["warnings"]).count("unique only within each shard") == expected


def the_members_of_an_existing_target_are_compared(shop):
    for member, code in [("👍", 0), ("👎", 1)]:
        targets = [MOODS.replace("item", f"shop_{shard}.item").replace("👍", member) for shard in [0, 1]]
        with shop([MOODS, "INSERT INTO item VALUES (1, '👍')", *targets], SHARDED) as it:
            it.move("start")
            it.wait_for("'following'")
            it.move("verify", code=code)


def a_rule_can_spell_a_table_in_another_case(shop):
    with shop([ITEM.replace("item", "Item"), ITEMS.replace("item", "Item")]) as it:
        it.copy()
        it.move("switch")
        it.move("revert")
        assert it.client().value("SELECT COUNT(*) FROM Item") == 4


def a_sequence_fills_an_invisible_key(shop):
    with shop(["CREATE TABLE item (id BIGINT INVISIBLE AUTO_INCREMENT PRIMARY KEY, owner INT)", "INSERT INTO item VALUES (1)"]) as it:
        it.copy()
        it.move("switch")
        assert it.client()("INSERT INTO item VALUES (2)", "SELECT id, owner FROM item ORDER BY id") == [(1, 1), (2, 2)]


def a_huge_event_does_not_stop_the_move(shop):
    with shop([ITEM, ITEMS, "SET GLOBAL max_allowed_packet = 64 << 20"]) as it:
        it.copy()
        other = it.direct()
        other("CREATE DATABASE other", "USE other", "CREATE TABLE document (id INT, body LONGBLOB)")
        other("INSERT INTO document VALUES (1, REPEAT('x', 33 << 20))", "UPDATE document SET id = 2")
        it.move("switch")


def an_interrupted_switch_releases_the_clients(shop):
    with shop([ITEM, ITEMS]) as it:
        it.copy()
        reader = it.direct()
        reader("BEGIN", "SELECT * FROM shop_1.diwan_move_new_item")
        with subprocess.Popen(it.command("switch", "--deadline", "10m")) as switch:
            eventually("the source is parked", lambda: ("item",) not in it.direct()("SHOW TABLES"))
            switch.terminate()

        assert it.client().value("SELECT COUNT(*) FROM item") == 4
        reader("COMMIT")
        it.wait_for("'following'")
        assert not it.move("status")["is_switched"]


def the_lag_grows_while_a_server_hangs(shop):
    with shop([ITEM, ITEMS]) as it:
        it.copy()
        with paused(it.server):
            eventually("the lag grows", lambda: it.move("status")["lag_ms"] > 2000)


def a_locked_table_does_not_block_other_sequences(shop):
    other = f"{SHARDED}, {SEQUENCE}}}\n    other: {{{SHARDED.replace('item', 'other')}, {SEQUENCE}"
    with shop([ITEM, ITEM.replace("item", "other")], other) as it:
        it.copy()
        it.move("switch")
        locker = it.direct()
        locker("LOCK TABLES shop_1.item WRITE")

        assert "cannot reserve keys for item" in it.client().error("INSERT INTO item (owner) VALUES (0)")
        it.client()("INSERT INTO other (owner) VALUES (0)")
        locker("UNLOCK TABLES")
        it.client()("INSERT INTO item (owner) VALUES (0)")


def a_verification_ends_while_clients_append_rows(shop):
    with shop([ITEM, ITEMS]) as it, ThreadPoolExecutor() as pool:
        it.copy()
        root = it.direct()
        root("SET GLOBAL log_output = 'TABLE', GLOBAL general_log = ON")
        is_verified = threading.Event()

        def append_rows():
            client = it.direct()
            while not is_verified.wait(0.005):
                client("INSERT INTO item (owner) VALUES (0)")

        writers = [pool.submit(append_rows) for _ in range(2)]
        try:
            eventually("the table grows", lambda: root("SELECT id FROM item WHERE id > 20 LIMIT 1"))
            subprocess.run(it.command("verify"), stdout=subprocess.DEVNULL, timeout=TIMEOUT_S, check=True)
        finally:
            is_verified.set()
        for writer in writers:
            writer.result()

        # A pass that follows the end of the table may end by chance, but only after many more reads.
        root("SET GLOBAL general_log = OFF")
        scans = root("SELECT 1 FROM mysql.general_log WHERE argument LIKE 'SELECT %ORDER BY `id` LIMIT %'")
        assert 3 <= len(scans) <= 30, f"WRONG: the three tables were read in {len(scans)} chunks"


CASES = [
    plan_refuses_what_cannot_be_moved,
    plan_lists_the_statements_that_get_worse,
    commands_need_a_password_and_values_stay_private,
    a_duplicate_across_shards_blocks_the_way_back,
    rows_are_split_by_month,
    the_numbers_in_json_keep_their_digits,
    changes_without_full_rows_stop_the_move,
    only_a_crash_of_the_source_needs_a_new_copy,
    a_restart_undoes_a_switch_and_keeps_a_committed_one,
    rules_cannot_change_during_a_move,
    a_mask_outlasts_a_switch_and_a_revert,
    changed_addresses_never_misplace_or_park_rows,
    the_old_side_can_get_another_account,
    plan_warns_of_a_key_that_ignores_case,
    the_members_of_an_existing_target_are_compared,
    a_rule_can_spell_a_table_in_another_case,
    a_sequence_fills_an_invisible_key,
    a_huge_event_does_not_stop_the_move,
    an_interrupted_switch_releases_the_clients,
    the_lag_grows_while_a_server_hangs,
    a_locked_table_does_not_block_other_sequences,
    a_verification_ends_while_clients_append_rows,
]


def main():
    parser = argparse.ArgumentParser(description=__doc__)
    parser.add_argument("--diwan", required=True)
    parser.add_argument("--only", default="", help="run the cases whose names contain this text")
    arguments = parser.parse_args()

    with tempfile.TemporaryDirectory(ignore_cleanup_errors=True) as name:
        directory = Path(name)
        create_empty(directory / "empty")
        server = Database("server", directory)
        server.copy_from(directory / "empty")

        with server.start():
            server.root()("SET GLOBAL read_only = OFF", f"CREATE USER app IDENTIFIED BY '{PASSWORD}'")
            for case in (case for case in CASES if arguments.only in case.__name__):
                case(lambda *definition: Shop(arguments.diwan, directory, server, *definition))
                print(f"ok {case.__name__}", flush=True)


main()
