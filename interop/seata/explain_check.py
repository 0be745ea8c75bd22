"""Makes transactions of Seata's client stuck, follows each way out that `diwan tx explain` prints, and checks the rows.

Usage: explain_check.py DIWAN DATABASE_PORT JDBC_SCHEME CLIENT_COMMAND...
"""

import json
import shlex
import subprocess
import sys
import tempfile
from collections.abc import Callable
from pathlib import Path
from typing import Any

from testkit import Node, Server, eventually, eventually_equal, free_port

DIWAN, PORT, SCHEME, *CLIENT = sys.argv[1:]
PASSWORD = "s3cret/?@"
HOSTILE_MODE = "NO_BACKSLASH_ESCAPES,ANSI_QUOTES"
HOSTILE_TEXT = "CONVERT(X'" + "\\'; DROP TABLE account; -- \n\x1b[2J\"订单😀".encode().hex() + "' USING utf8mb4)"

TABLES = """
    CREATE TABLE undo_log (branch_id BIGINT, xid VARCHAR(128), context VARCHAR(128), rollback_info LONGBLOB,
        log_status INT, log_created DATETIME(6), log_modified DATETIME(6), UNIQUE (xid, branch_id));
    CREATE TABLE account (id INT PRIMARY KEY, money INT, note LONGTEXT);
    CREATE TABLE kinds (id BIGINT UNSIGNED, code VARCHAR(20), nothing INT, flag TINYINT(1), amount DECIMAL(30, 10),
        single FLOAT, twice DOUBLE, day DATE, clock TIME, moment DATETIME(6), stamp TIMESTAMP(3) NULL, bits BIT(12),
        raw VARBINARY(8), lob BLOB, `order` TEXT, latin VARCHAR(9) CHARSET latin1, doc JSON, choice ENUM('x', 'y'),
        PRIMARY KEY (id, code));
    CREATE TABLE orders (id INT PRIMARY KEY);
    CREATE TABLE item (id INT PRIMARY KEY, state INT, parent INT, FOREIGN KEY (parent) REFERENCES orders (id) ON DELETE CASCADE);
    CREATE TABLE customer (id INT PRIMARY KEY, points INT, balance DOUBLE, last_order INT,
        FOREIGN KEY (last_order) REFERENCES orders (id) ON DELETE SET NULL);
"""
ROWS = f"""
    DELETE FROM a.account; INSERT INTO a.account VALUES (1, 100, 'x'), (2, 100, 'x');
    DELETE FROM b.account; INSERT INTO b.account VALUES (1, 100, 'x'), (2, 100, 'x');
    DELETE FROM b.customer; DELETE FROM b.orders; INSERT INTO b.customer VALUES (1, 100, 100, NULL);
    DELETE FROM b.kinds; INSERT INTO b.kinds VALUES (9007199254740993, 'it''s', NULL, 1, 12345678901234567890.000000001,
        1.5, 0.1, '2024-02-29', '13:14:15', '2024-02-29 01:02:03.456789', '2024-07-01 12:00:00.12', b'101000000001',
        X'00ff27', X'5c00', {HOSTILE_TEXT}, 'é', '{{"a": "b"}}', 'y');
"""
KINDS = """SELECT id, code, nothing, flag, amount, single, twice, day, clock, moment, stamp,
    HEX(bits), HEX(raw), HEX(lob), HEX(`order`), latin, doc, choice FROM b.kinds"""
CHANGE_KINDS = """UPDATE kinds SET nothing = 1, flag = 0, amount = 0.0000000001, single = 1.2345678, twice = 1e100, day = '1900-01-01',
    clock = '00:00:01', moment = '9999-12-31 23:59:59', stamp = NULL, bits = 1, raw = X'01', lob = X'02', `order` = '', latin = 'E',
    doc = '[]', choice = 'x' WHERE code = 'it''s'""".replace("\n", " ")
DEBIT = "0\tUPDATE account SET money = money - 30 WHERE id = 1"
CREDIT = "1\tUPDATE account SET money = money + 30 WHERE id = 1"
OUTSIDE_CREDIT = "UPDATE b.account SET money = money + 1 WHERE id = 1"


def sql(script: str) -> str:
    command = ["mariadb", "--no-defaults", "--default-character-set=utf8mb4", "-h127.0.0.1", f"-P{PORT}", "-uroot", "-N"]
    return subprocess.run(command, input=script, stdout=subprocess.PIPE, text=True, check=True).stdout.strip()


def balances() -> list[str]:
    return [sql(f"SELECT GROUP_CONCAT(id, ':', money ORDER BY id) FROM {name}.account") for name in "ab"]


def start_service(mode: str) -> Server:
    urls = [word for name in "ab" for word in ("--jdbc", f"jdbc:{SCHEME}://127.0.0.1:{PORT}/{name}")]
    command = [*CLIENT, "sql-service", "--tc", coordinator, "--mode", mode, *urls]
    return Server("Seata's client", command, stdin=subprocess.PIPE, stdout=subprocess.PIPE, encoding="utf-8").start()


def begin(service: Server, *branches: str) -> str:
    """Resets the rows, runs the branches in a new transaction, and returns its XID."""
    sql(ROWS)
    assert service.process.stdin and service.process.stdout
    for line in ("begin", *branches):
        print(line, file=service.process.stdin, flush=True)
        xid = next(response for response in service.process.stdout if response.startswith("DONE ")).split()[1]
    return str(xid)


def diwan(*arguments: str) -> str:
    output = subprocess.check_output([DIWAN, *arguments, "--admin", node.admin], text=True)
    assert PASSWORD not in output and "\x1b" not in output, output
    return output


def transaction(xid: str) -> Any:
    return node.get(f"/tx/v1/transactions/{xid}")


def explain(xid: str, *options: str, databases: str = "ab") -> str:
    urls = [f"--database=mysql://reader@127.0.0.1:{PORT}/{name}" for name in databases]
    return diwan("tx", "explain", xid, *urls, f"--database-password-file={directory}/password", *options)


def awaited_branch(xid: str) -> Any:
    """Returns the report of the first branch that has a way out."""
    report = json.loads(explain(xid, "--json", "--zone=Asia/Shanghai"))
    return next(branch for branch in report["branches"] if branch["ways_out"])


def wait_for_failure(xid: str) -> None:
    eventually("a branch fails", lambda: any(branch["last_response"] and not branch["finished"] for branch in transaction(xid)["branches"]))


def stick(service: Server, outside_change: str, *branches: str) -> str:
    xid = begin(service, *branches)
    sql(outside_change)
    diwan("tx", "rollback", xid)
    wait_for_failure(xid)
    return xid


def follow(branch: Any, name: str, edit: Callable[[str], str] = lambda script: script) -> None:
    for step in next(way for way in branch["ways_out"] if way["name"] == name)["steps"]:
        if "sql" in step:
            assert sql(edit(step["sql"])) in ("repaired", ""), step
        else:
            subprocess.run([DIWAN, *shlex.split(step["command"])[1:]], stdout=subprocess.DEVNULL, check=True)


def expect_end(what: str, xid: str, status: str, rows: list[str]) -> None:
    eventually_equal(f"{what}: the status", lambda: transaction(xid)["status"], status)
    assert balances() == rows, (what, balances())
    assert sql("SELECT xid FROM a.undo_log UNION SELECT xid FROM b.undo_log; XA RECOVER") == "", what
    assert node.get("/tx/v1/locks")["locked"] == 0, what
    print("PASS", what)


def check_ways_out(service: Server) -> None:
    insert = "1\tINSERT INTO `account` (id, money) VALUES (3, 30)"
    delete = "1\tDELETE FROM account WHERE id = 2"
    several = "1\tUPDATE account SET money = 1\tUPDATE b.account SET money = 2, note = 'y' WHERE id = 1\tDELETE FROM account WHERE id = 2"
    untouched = "1:100,2:100"
    discard, keep, subtract = "discard_outside_changes", "keep_outside_changes", "subtract_increments"
    for what, branch, outside_change, ways in [
        ("update", CREDIT, OUTSIDE_CREDIT, {discard: untouched, keep: "1:131,2:100", subtract: "1:101,2:100"}),
        ("insert", insert, "UPDATE b.account SET money = 31 WHERE id = 3", {discard: untouched, keep: untouched + ",3:31"}),
        ("delete", delete, "INSERT INTO b.account VALUES (2, 5, NULL)", {discard: untouched, keep: "1:100,2:5"}),
        ("deleted from outside", CREDIT, "DELETE FROM b.account WHERE id = 1", {keep: "2:100"}),
        ("several statements", several, OUTSIDE_CREDIT, {discard: untouched, keep: "1:3,2:100", subtract: "1:101,2:100"}),
    ]:
        for way, rows in ways.items():
            xid = stick(service, outside_change, DEBIT, branch)
            report = awaited_branch(xid)
            assert [way["name"] for way in report["ways_out"]] == list(ways), report
            follow(report, way)
            expect_end(f"{what}, {way}", xid, "Rollbacked" if way == discard else "Finished", [untouched, rows])


def check_stale_script(service: Server) -> None:
    xid = stick(service, OUTSIDE_CREDIT, CREDIT, "1\tUPDATE account SET money = money + 5")
    assert "No --database URL covers this branch" in explain(xid, databases="a")
    stale = awaited_branch(xid)
    sql(OUTSIDE_CREDIT)
    for way in stale["ways_out"]:
        assert sql(next(step["sql"] for step in way["steps"] if "sql" in step)).startswith("STALE")
    assert (balances()[1], sql("SELECT COUNT(*) FROM b.undo_log")) == ("1:137,2:105", "2")

    # The outside change remains in the row, so the older branch finds it dirty too.
    for _ in range(2):
        wait_for_failure(xid)
        follow(awaited_branch(xid), "subtract_increments")
    expect_end("stale scripts, and two branches on one row", xid, "Finished", ["1:100,2:100", "1:102,2:100"])


def check_related_rows(service: Server) -> None:
    order = "INSERT INTO orders VALUES (1)"
    pay = "UPDATE customer SET points = points - 1, balance = balance - 30.1 WHERE id = 1"
    branch = f"1\t{pay}\t{order}\tUPDATE customer SET last_order = 1 WHERE id = 1"
    xid = stick(service, "UPDATE b.customer SET points = points + 1, balance = balance + 0.5", branch)
    follow(awaited_branch(xid), "subtract_increments")
    assert sql("SELECT * FROM b.customer; SELECT * FROM b.orders").split() == ["1", "101", "100.5", "NULL"]
    expect_end("a foreign key, a DOUBLE, and a number that is back at its old value", xid, "Finished", ["1:100,2:100"] * 2)

    # Deleting the order would also delete the item that this way out keeps.
    xid = stick(service, "UPDATE b.item SET state = 2", f"1\t{order}\tINSERT INTO item VALUES (1, 1, 1)")
    report = awaited_branch(xid)
    keep = next(way for way in report["ways_out"] if way["name"] == "keep_outside_changes")
    assert sql(next(step["sql"] for step in keep["steps"] if "sql" in step)).startswith("FAILED")
    assert sql("SELECT state FROM b.item; SELECT COUNT(*) FROM b.undo_log").split() == ["2", "1"]
    follow(report, "discard_outside_changes")
    expect_end("a cascade", xid, "Rollbacked", ["1:100,2:100"] * 2)


def check_types(service: Server) -> None:
    def in_hostile_mode(script: str) -> str:
        return script.replace("sql_mode = '", f"sql_mode = '{HOSTILE_MODE},")

    sql(ROWS)
    original = sql(KINDS)
    outside_change = f"""UPDATE b.kinds SET nothing = NULL, flag = 7, amount = 3, single = 7.654321, twice = 1 / 3e0, day = NULL,
        clock = '-100:00:00', moment = NOW(6), stamp = NOW(3), bits = 7, raw = '', lob = X'ff', `order` = CONCAT({HOSTILE_TEXT}, ' '),
        latin = 'è', doc = '{{}}', choice = NULL"""
    xid = stick(service, outside_change, "1\t" + CHANGE_KINDS)
    assert "--zone" in explain(xid)
    assert "\\n\\u{1b}" in explain(xid, "--zone=Asia/Shanghai")
    follow(awaited_branch(xid), "discard_outside_changes", in_hostile_mode)
    expect_end("all types, restored for the client", xid, "Rollbacked", ["1:100,2:100"] * 2)
    assert sql(KINDS) == original

    for statement in (CHANGE_KINDS, "DELETE FROM kinds WHERE code = 'it''s'"):
        xid = stick(service, OUTSIDE_CREDIT, f"{CREDIT}\t{statement}")
        report = awaited_branch(xid)
        assert len(report["dirty_rows"]) == 1, report
        follow(report, "subtract_increments", in_hostile_mode)
        expect_end("all types, rolled back by hand", xid, "Finished", ["1:100,2:100", "1:101,2:100"])
        assert sql(KINDS) == original


def check_large_undo_log(service: Server) -> None:
    """The undo log is compressed, and still exceeds `max_allowed_packet`."""
    noise = "CONCAT(" + ", ".join(["TO_BASE64(RANDOM_BYTES(1024))"] * 600) + ")"
    xid = begin(service, f"1\tUPDATE account SET money = money + 30, note = {noise}")
    assert sql("SELECT COUNT(*), SUM(context LIKE '%ZIP%') FROM b.undo_log") == "2\t1"
    sql(OUTSIDE_CREDIT + "; UPDATE b.account SET note = 'x'")
    diwan("tx", "rollback", xid)
    wait_for_failure(xid)
    follow(awaited_branch(xid), "subtract_increments")
    expect_end("compressed and split", xid, "Finished", ["1:100,2:100", "1:101,2:100"])


def check_without_application() -> None:
    with start_service("at") as service:
        xid = begin(service, DEBIT, CREDIT)
    diwan("tx", "rollback", xid)
    for _ in range(2):
        wait_for_failure(xid)
        follow(awaited_branch(xid), "roll_back_by_hand")
    expect_end("no application", xid, "Finished", ["1:100,2:100"] * 2)


def check_xa() -> None:
    for decision, rows in [("commit", ["1:70,2:100", "1:130,2:100"]), ("rollback", ["1:100,2:100"] * 2)]:
        with start_service("xa") as service:
            xid = begin(service, DEBIT, CREDIT)
        eventually_equal("the sessions close", lambda: sql("SELECT COUNT(*) FROM information_schema.processlist WHERE db IN ('a', 'b')"), "0")
        diwan("tx", decision, xid, "--allow-partial")

        first = awaited_branch(xid)
        assert first["finding"] == "prepared", first
        follow(first, "finish_by_hand")

        sql(awaited_branch(xid)["ways_out"][1]["steps"][0]["sql"])
        second = awaited_branch(xid)
        assert second["finding"] == "not_prepared", second
        follow(second, "forget")
        expect_end(f"XA {decision}", xid, "Finished", rows)


with tempfile.TemporaryDirectory() as directory:
    Path(directory, "password").write_text(PASSWORD + "\n")
    sql("SET GLOBAL max_allowed_packet = 1048576")
    for database in "ab":
        sql(f"DROP DATABASE IF EXISTS {database}; CREATE DATABASE {database} CHARSET utf8mb4; USE {database}; {TABLES}")
    for host in ("127.0.0.1", "localhost"):
        sql(f"CREATE USER IF NOT EXISTS reader@'{host}' IDENTIFIED BY '{PASSWORD}'; GRANT SELECT ON *.* TO reader@'{host}'")
        if "MariaDB" not in sql("SELECT VERSION()"):
            sql(f"GRANT XA_RECOVER_ADMIN ON *.* TO reader@'{host}'")

    coordinator = f"127.0.0.1:{free_port()}"
    with Node(DIWAN, directory, f'[tx]\nlisten = "{coordinator}"\nhttp = "127.0.0.1:{free_port()}"', roles=["tx"]) as node:
        with start_service("at") as at_service:
            check_ways_out(at_service)
            check_stale_script(at_service)
            check_related_rows(at_service)
            check_types(at_service)
            check_large_undo_log(at_service)
        check_without_application()
        check_xa()
