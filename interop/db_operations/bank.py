"""Clients that transfer money and read snapshots through each proxy, and the checks of their history."""

import contextlib
import itertools
import random
import threading

import pymysql
from testkit import eventually, eventually_equal

from .servers import Client

ACCOUNTS = 200
BALANCE = 1000
TOTAL = ACCOUNTS * BALANCE
WRITERS_PER_PROXY = 2


class Bank:
    """Creates the accounts, and runs the clients during its `with` block."""

    def __init__(self, deployment, seed, delay_s):
        self.deployment = deployment
        self.delay_s = delay_s
        self.random = random.Random(seed)
        self.ids = itertools.count()
        self.acknowledged = {proxy: [] for proxy in deployment.proxies}
        self.rolled_back = set()
        self.snapshot_totals = []
        self.stopped = threading.Event()

        works = [self.transfer] * WRITERS_PER_PROXY + [self.read_snapshot]
        self.threads = [threading.Thread(target=self.repeat, args=pair, daemon=True) for pair in itertools.product(deployment.proxies, works)]

    def __enter__(self):
        self.deployment.proxies[0].client()(
            "DROP TABLE IF EXISTS account, transfer",
            "CREATE TABLE account (id BIGINT PRIMARY KEY, balance BIGINT NOT NULL)",
            "CREATE TABLE transfer (id BIGINT PRIMARY KEY, payer BIGINT, payee BIGINT, amount BIGINT)",
            "INSERT INTO account VALUES " + ", ".join(f"({account}, {BALANCE})" for account in range(ACCOUNTS)),
        )
        for thread in self.threads:
            thread.start()
        return self

    def __exit__(self, *_):
        self.stopped.set()
        for thread in self.threads:
            thread.join()

    def repeat(self, proxy, work):
        while not self.stopped.wait(0.1):
            with contextlib.suppress(pymysql.Error):
                client = proxy.client()
                with client.connection:
                    while not self.stopped.wait(self.delay_s):
                        work(proxy, client)

    def transfer(self, proxy, client):
        transfer = next(self.ids)
        # Locking in ascending order prevents deadlocks.
        payer, payee = sorted(self.random.sample(range(ACCOUNTS), 2))
        amount = self.random.randrange(1, 50)

        client(
            "BEGIN",
            f"UPDATE account SET balance = balance - {amount} WHERE id = {payer}",
            f"UPDATE account SET balance = balance + {amount} WHERE id = {payee}",
            f"INSERT INTO transfer VALUES ({transfer}, {payer}, {payee}, {amount})",
        )
        try:
            client("COMMIT")
        except pymysql.Error as error:
            if "rolled back:" in str(error):
                self.rolled_back.add(transfer)
            raise
        self.acknowledged[proxy].append(transfer)

    def read_snapshot(self, _proxy, client):
        client("START TRANSACTION WITH CONSISTENT SNAPSHOT")
        self.snapshot_totals.append(client.value("SELECT SUM(balance) FROM account"))
        client("COMMIT")
        self.stopped.wait(0.5)

    def wait_for_progress(self, *proxies):
        """Waits until the given proxies, or else all, have committed further transfers."""
        targets = {proxy: len(self.acknowledged[proxy]) + 10 for proxy in proxies or self.acknowledged}
        eventually("transfers succeed", lambda: all(len(self.acknowledged[proxy]) >= target for proxy, target in targets.items()))

    def stored_rows(self, sql):
        return [row for shard in self.deployment.shards for row in Client(shard.primary.port, "root", "")(sql)]

    def verify(self):
        """Compares the history with the primaries' rows, and returns a summary."""
        eventually_equal("the prepared branches", self.deployment.prepared_branches, [])
        transfers = self.stored_rows("SELECT id, payer, payee, amount FROM transfer")
        stored = {transfer[0] for transfer in transfers}

        lost = set().union(*self.acknowledged.values()) - stored
        assert not lost, f"WRONG: acknowledged transfers are lost: {lost}"
        assert not stored & self.rolled_back, f"WRONG: rolled-back transfers are stored: {stored & self.rolled_back}"

        expected = dict.fromkeys(range(ACCOUNTS), BALANCE)
        for _, payer, payee, amount in transfers:
            expected[payer] -= amount
            expected[payee] += amount
        differences = set(self.stored_rows("SELECT id, balance FROM account")) ^ set(expected.items())
        assert not differences, f"WRONG: the balances do not match the transfers: {sorted(differences)}"

        assert set(self.snapshot_totals) == {TOTAL}, f"WRONG: snapshots have the totals {set(self.snapshot_totals)}"
        return f"{len(stored)} transfers, {len(self.snapshot_totals)} snapshots"
