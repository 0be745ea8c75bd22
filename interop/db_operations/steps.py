"""The failures and operator actions from which a seed draws. Each ends with all processes running."""

import itertools
import signal
import time

from testkit import eventually

from .bank import TOTAL
from .deployment import paused

ON_PRIMARY = "/* SHARDINGSPHERE_HINT: WRITE_ROUTE_ONLY=true */"
_numbers = itertools.count()


def monthly_rule(table, months):
    return f"""SHARDING TABLE RULE {table} (DATANODES("shard_${{0..1}}.{table}_20260${{1..{months}}}"),
        TABLE_STRATEGY(TYPE="standard", SHARDING_COLUMN=day, SHARDING_ALGORITHM(TYPE(NAME="INTERVAL", PROPERTIES(
            "datetime-pattern"="yyyy-MM-dd HH:mm:ss", "datetime-lower"="2026-01-01 00:00:00", "datetime-upper"="2026-0{months}-28 00:00:00",
            "sharding-suffix-pattern"="yyyyMM", "datetime-interval-unit"="MONTHS")))))"""


class Steps:
    """Each public method is a step."""

    def __init__(self, bank, random):
        self.bank = bank
        self.random = random
        self.deployment = bank.deployment
        self.shard = random.choice(self.deployment.shards)
        self.proxy, self.other_proxy = random.sample(self.deployment.proxies, 2)

    def _wait_for_commit(self):
        eventually("a transaction is prepared", self.deployment.prepared_branches, interval_s=0.001)

    def _pause(self, server):
        self._wait_for_commit()
        with paused(server):
            time.sleep(self.random.choice([1, 4, 13]))

    def _promote(self):
        self.shard.promote()
        started = time.monotonic()
        self.deployment.wait_for_primaries()
        print(f"  followed {self.shard.primary.name} after {time.monotonic() - started:.1f} s")
        self.bank.wait_for_progress()

    def kill_proxy(self):
        self._wait_for_commit()
        self.proxy.kill()
        assert self.other_proxy.dump_total() == TOTAL
        self.proxy.start()

    def kill_node(self):
        client = self.proxy.client()
        self._wait_for_commit()
        self.deployment.node.kill()

        time.sleep(self.random.choice([0, 7]))
        assert client("SELECT id FROM account WHERE id = 1") == [(1,)]
        self.deployment.node.start()

    def pause_proxy(self):
        self._pause(self.proxy)

    def pause_database(self):
        self._pause(self.random.choice(self.shard.members))

    def switchover(self):
        self._wait_for_commit()
        self.shard.primary.root()("SET GLOBAL read_only = ON")
        self.shard.primary.disconnect_proxies()
        self.shard.synchronise()

        self._promote()
        self.shard.replica.follow(self.shard.primary)

    def switchover_with_open_transaction(self):
        client = self.proxy.client()
        client("BEGIN", "INSERT INTO transfer VALUES (-1, 0, 1, 1), (-2, 0, 1, 1)")
        self.shard.primary.root()("SET GLOBAL read_only = ON")
        self.shard.synchronise()

        # The replica would never receive this commit.
        self.shard.replica.root()("STOP REPLICA")
        client.error("COMMIT")
        self._promote()
        self.shard.rebuild_replica()

    def failover(self):
        self.shard.enable_semi_sync()
        self._wait_for_commit()
        self.shard.primary.send_signal(self.random.choice([signal.SIGKILL, signal.SIGSTOP]))

        # The longer delay exceeds the usual retention of decisions.
        time.sleep(self.random.choice([1, 12]))
        self.shard.replica.wait_until_applied(self.shard.replica.received_position())
        self._promote()
        self.shard.rebuild_replica()

    def dump(self):
        totals = [proxy.dump_total() for proxy in self.deployment.proxies]
        assert totals == [TOTAL, TOTAL], f"WRONG: dumps have the totals {totals}"

    def change_schema(self):
        table = f"sale{next(_numbers)}"
        changer = self.proxy.client()
        reader = self.other_proxy.client()
        changer(f'CREATE SHARDING TABLE RULE {table} (DATANODES("shard_${{0..1}}.{table}"))', f"CREATE TABLE {table} (id INT, seller INT)")

        changer(f"ALTER TABLE {table} MODIFY seller INT FIRST, ADD tier INT")
        reader(f"INSERT INTO {table} VALUES (4, 7, 8)")
        assert changer(f"{ON_PRIMARY} SELECT * FROM {table} WHERE id = 7") == [(4, 7, 8)]
        changer(f"DROP TABLE {table}")

    def _add_month(self, change):
        table = f"visit{next(_numbers)}"
        create = f"CREATE TABLE IF NOT EXISTS {table} (id INT, day DATETIME)"
        changer = self.proxy.client()
        reader = self.other_proxy.client()
        changer(f"CREATE {monthly_rule(table, 1)}", create)
        reader(f"INSERT INTO {table} VALUES (1, '2026-01-05 10:00:00')")

        change(lambda: changer(f"ALTER {monthly_rule(table, 2)}", create, f"INSERT INTO {table} VALUES (2, '2026-02-05 10:00:00')"))
        assert reader.value(f"{ON_PRIMARY} SELECT COUNT(*) FROM {table}") == 2

        assert "would misplace" in reader.error(f"ALTER {monthly_rule(table, 1)}")
        changer(f"DROP TABLE {table}")

    def add_month(self):
        self._add_month(lambda change: change())

    def add_month_while_a_proxy_is_paused(self):
        def while_paused(change):
            with paused(self.other_proxy):
                change()

        self._add_month(while_paused)

    def revoke_user(self):
        exported = self.proxy.client().value("EXPORT DATABASE CONFIGURATION")
        self.proxy.write_files(exported)
        self.proxy.reload()
        self.other_proxy.write_files(exported)
        self.other_proxy.reload()

        self.proxy.write_files(exported, "guest")
        self.proxy.reload()

        # The other proxy's outdated files must not undo the change, whether or not they are edited.
        self.other_proxy.write_files(exported, "visitor")
        self.other_proxy.reload(outcome="would undo a change")
        self.other_proxy.write_files(exported)
        self.other_proxy.reload()
        guest = self.other_proxy.client("guest")
        guest("BEGIN", "INSERT INTO transfer VALUES (-3, 0, 1, 1)")

        self.proxy.write_files(exported)
        self.proxy.reload()
        assert "has been removed" in guest.error("COMMIT")


NAMES = sorted(name for name in vars(Steps) if not name.startswith("_"))
