"""Checks of results, keys and stored rows, with one client at a time."""

from datetime import datetime
from time import sleep

import pymysql  # type: ignore[import-untyped]
from testkit import eventually

from .deployment import MONTHS
from .session import Parameter
from .trial import Trial

# The statements with which drivers, pools and tools start and commit their work.
UNITS_OF_WORK: list[tuple[list[str], list[str]]] = [
    ([], []),
    (["SET autocommit=1"], []),
    (["SET autocommit=0"], ["commit", "SET autocommit=1"]),
    (["set @@session.autocommit = OFF"], ["SET AUTOCOMMIT = 1"]),
    (["START TRANSACTION"], ["COMMIT"]),
    (["begin"], ["COMMIT WORK"]),
]

QUERIES = r"""
SELECT @@autocommit, @@session.auto_increment_increment, @@sql_select_limit, @@div_precision_increment, @@time_zone, @@sql_mode
SELECT id FROM item ORDER BY id DESC
SELECT id FROM item ORDER BY id LIMIT {k}, 7
SELECT AVG(id), SUM(id) / 7, COUNT(DISTINCT name) FROM item WHERE id > {k}
SELECT id / 7 FROM item WHERE id IN ({k}, {next}) ORDER BY id
SELECT name, GROUP_CONCAT(id ORDER BY id) FROM item GROUP BY name ORDER BY name
SELECT GROUP_CONCAT(id ORDER BY id DESC) FROM item
SELECT a.id, b.id FROM item a JOIN item b ON b.id = a.id + 1 WHERE a.id > {k} ORDER BY 1
SELECT COUNT(*) FROM item a JOIN item b ON a.name = b.name
SELECT COUNT(*) FROM item WHERE id IN (SELECT id + 1 FROM item WHERE id > {k})
SELECT id, UNIX_TIMESTAMP(made), WEEK(made), DAYNAME(made) FROM item WHERE id < 6 ORDER BY id
SELECT "name", 'a\\b', name || 'x' FROM item WHERE id IN (1, 2) ORDER BY id
SELECT id FROM item WHERE NOT id BETWEEN 2 AND 30 ORDER BY id
SELECT COLUMN_NAME FROM information_schema.COLUMNS WHERE TABLE_SCHEMA = DATABASE() AND TABLE_NAME = 'item' ORDER BY ORDINAL_POSITION
UPDATE item SET n = n + 1 WHERE name = 'name 1'
UPDATE item SET n = n + 1 WHERE id IN ({k}, {next})
UPDATE item SET n = n + 1 WHERE id > {k} ORDER BY id LIMIT 5
UPDATE item SET name = REPEAT('x', 30) WHERE id IN (20, 21)
DELETE FROM item WHERE id > 21 AND n < 0
INSERT INTO item (id, n) VALUES ({k}, 5), ({next}, 5) ON DUPLICATE KEY UPDATE n = VALUES(n)
"""

REPEATED_KEYS = """
INSERT INTO item (id, n) VALUES (1, 5), (2, 5), (101, 5) ON DUPLICATE KEY UPDATE id = VALUES(id), n = VALUES(n)
INSERT INTO item (id, n) VALUES (3, 6) ON DUPLICATE KEY UPDATE id = id
INSERT INTO item (id, n) VALUES (7, 6) ON DUPLICATE KEY UPDATE id = 7, n = 6
update item set id = case when id=8 then 8 when id=9 then 9 end, n = case when id=8 then 1 else 2 end where id in (8,9)
UPDATE item SET id = 4, n = 7 WHERE id = 4
UPDATE item SET id = id, n = 8 WHERE id IN (5, 6)
"""


def acknowledged_writes(trial: Trial) -> None:
    """Each acknowledged write is stored, in each spelling of a transaction, and a rolled-back one is not."""
    session = trial.session()
    expected = []
    for number, (start, end) in enumerate(trial.random.sample(UNITS_OF_WORK, len(UNITS_OF_WORK))):
        keys = [100 + 10 * number + offset for offset in trial.random.choice([[0], [1], [0, 1]])]
        for sql in start:
            session(sql)
        session.write("INSERT INTO item (id, n) VALUES " + ", ".join(["(?, 1)"] * len(keys)), list(keys), trial.random.random() < 0.5)
        for sql in end:
            session(sql)
        expected += [(key, 1) for key in keys]
        trial.expect(f"stored rows after {[*start, 'INSERT', *end]}", trial.changed_items(), expected)

    session("BEGIN", "UPDATE item SET n = 1 WHERE id IN (0, 1)", "ROLLBACK", "UPDATE item SET n = 2 WHERE id = 2")
    trial.expect("stored rows after ROLLBACK and a further write", trial.changed_items(), [(2, 2), *expected])


def results(trial: Trial) -> None:
    """Statements whose results depend on settings agree with one database."""
    pair = trial.pair()
    lines = QUERIES.strip().splitlines()
    for sql in trial.random.sample(lines, len(lines)):
        key = trial.random.randrange(12)
        pair.same(sql.format(k=key, next=key + 1))
    trial.expect_stored_as_plain("SELECT * FROM item")

    pair.same("INSERT INTO note (n) VALUES (-1)", ignored=("text", "key"))
    pair.same("SELECT n FROM note WHERE id IS NULL")


def repeated_keys(trial: Trial) -> None:
    """A write may assign a shard key the value that it already has, as ORMs do."""
    trial.pair().script(REPEATED_KEYS)
    trial.expect_stored_as_plain("SELECT * FROM item")


def table_definitions(trial: Trial) -> None:
    """Tables without a primary key, and with implicit TIMESTAMP defaults, behave as on one database."""
    pair = trial.pair()
    if "error" not in pair.same("CREATE TABLE keyless (id INT, n INT)"):
        pair.script("""
            INSERT INTO keyless VALUES (1, 1), (2, 2)
            INSERT INTO keyless (id, n) VALUES (3, 3)
            SELECT * FROM keyless ORDER BY id
        """, ignored=("text", "key"))
    pair.script("""
        CREATE TABLE stamped (id INT PRIMARY KEY, seen TIMESTAMP)
        INSERT INTO stamped VALUES (1, NULL), (2, '2026-01-01 00:00:00')
        SELECT id, seen IS NULL FROM stamped ORDER BY id
        SELECT a.seen, UNIX_TIMESTAMP(a.seen) FROM stamped a JOIN stamped b ON b.id = a.id - 1
    """)


def generated_keys(trial: Trial) -> None:
    """The keys that a driver derives for a batch are those of its rows, and all copies of a broadcast table have them."""
    shards = trial.deployment.shards
    next_number = 0
    for table in ["ticket", "purchase", "note", "kind"]:
        derived: dict[int, int] = {}
        for size in [trial.random.choice([2, 3, 50]), 1, trial.random.choice([2, 7, 300, 4500])]:
            numbers = list(range(next_number, next_number + size))
            next_number += size
            derived |= zip(numbers, trial.session().insert_batch(table, numbers, trial.random.random() < 0.5), strict=True)

        select = f"SELECT n, id FROM bank.{table} WHERE n >= 0 ORDER BY n"
        stored: dict[int, int] = dict(shards[0].query(select) if table in ("note", "kind") else trial.deployment.stored(select))
        wrong = [(key, stored.get(number)) for number, key in derived.items() if stored.get(number) != key]
        trial.expect(f"{len(wrong)} of {len(derived)} keys of {table}, as derived and stored", wrong, [])
        trial.expect(f"distinct keys of {table}", len(set(stored.values())), len(derived))
        trial.expect(f"the last row of {table}", trial.session()(f"SELECT n FROM {table} WHERE id = {derived[numbers[-1]]}"), [(numbers[-1],)])

    copies = [shard.query("SELECT * FROM bank.kind ORDER BY id") for shard in shards]
    trial.expect("the second copy of the broadcast table", copies[1], copies[0])


def datetime_keys(trial: Trial) -> None:
    """A key with a fraction is stored in the month of its stored value, and is found there."""
    session = trial.session()
    plain = trial.plain_session()
    times = [datetime(2026, 1, 15, 10, 30, 5), datetime(2026, 1, 31, 23, 59, 59), datetime(2026, 2, 28, 23, 59, 59), datetime(2026, 3, 1)]
    for key, time in enumerate(times * 2):
        made = time.replace(microsecond=trial.random.choice([1, 123000, 499999, 500000, 999999]))
        spellings: list[Parameter] = [made, str(made), made.isoformat()]
        value = trial.random.choice(spellings)
        is_prepared = trial.random.random() < 0.5
        for side in (plain, session):
            side.write("insert into visit (id,made) values (?,?)", [key, value], is_prepared)

    stored = []
    for month in MONTHS:
        rows = trial.deployment.stored(f"SELECT * FROM visit_{month}")
        trial.expect(f"rows of other months in visit_{month}", [row for row in rows if f"{row[1]:%Y%m}" != month], [])
        stored += rows
    trial.expect("the number of stored visits", len(stored), 2 * len(times))
    trial.expect_as_plain("stored visits", sorted(stored), trial.deployment.plain.query("SELECT * FROM bank.visit ORDER BY id"))
    for key, made in stored:
        trial.expect(f"the visit at {made}", session(f"SELECT id FROM visit WHERE made = '{made}' AND id = {key}"), [(key,)])

    trial.pair().script("""
        SELECT id FROM visit WHERE made >= '2026-01-31 23:59:59.5' ORDER BY id
        SELECT id FROM visit WHERE made BETWEEN '2026-01-01 00:00:00.000' AND '2026-02-28 23:59:59.999' ORDER BY id
    """)


def masked_values(trial: Trial) -> None:
    """Saving a row that was read with a mask does not store the mask."""
    session = trial.session()
    session("BEGIN", "INSERT INTO customer VALUES (1, '12345678901', 0)", "COMMIT")
    masked = session.value("SELECT phone FROM customer WHERE id = 1")
    trial.expect("the masked value", masked, "123****8901")

    for sql in ["update customer set phone=?,n=1 where id=1", "REPLACE INTO customer VALUES (1, ?, 2)"]:
        try:
            session.write(sql, [masked], trial.random.random() < 0.5)
        except pymysql.Error as error:
            trial.expect(f"the error of {sql}", error.args[0], 1235)
        trial.expect(f"the stored value after {sql}", trial.deployment.stored("SELECT phone FROM customer"), [("12345678901",)])


def expired_connections(trial: Trial) -> None:
    """After the servers have closed the pools' idle connections, the new connections store each acknowledged write."""
    if trial.draw.shards[0]["wait_timeout"] == 28800:
        return

    def repeat(sql: str) -> None:
        # A server can close a connection at the moment of its use, so an attempt may fail.
        eventually(f"{sql} succeeds", lambda: trial.session().attempt(sql) == 0, ignore=(pymysql.Error,))

    for shard in trial.deployment.shards:
        # `init_connect` does not apply to the test's own root sessions.
        shard.query("SET GLOBAL init_connect = 'SET wait_timeout = 1'")
        shard.disconnect_proxies()
    for _ in trial.deployment.proxies:
        repeat("SELECT COUNT(*) FROM item")
    sleep(1.5)

    for key in range(4):
        repeat(f"UPDATE item SET n = 1 WHERE id = {key}")
    trial.expect("stored rows", trial.changed_items(), [(key, 1) for key in range(4)])
