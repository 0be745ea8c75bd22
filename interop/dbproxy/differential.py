"""Runs the same statements on one database and through the proxy, and compares the responses.

The statements cover session state, keys, upserts, JSON, metadata, DDL and concurrent sessions. The Rust test
`differential` in proxy/db does the same with random queries.
"""

import random
import re

import pymysql
from shop import USERS, connect, data_sources, is_mariadb, main, options, proxy, recreate, rules, run

RULES = rules({"t": "id", "u": "t_id", "gen": "uid", "own": "id"}, generated=("gen", "own"), bound="t, u", broadcast="kind")
TABLES = """
CREATE TABLE t (id INT PRIMARY KEY, v VARCHAR(20), n INT, d DATE, j JSON, e ENUM('z', 'a'), f FLOAT, b BIT(3), l VARCHAR(9) CHARACTER SET latin1)
CREATE TABLE u (id INT PRIMARY KEY, t_id INT NOT NULL, amount DECIMAL(10, 2), KEY by_amount (amount))
CREATE TABLE gen (id BIGINT PRIMARY KEY AUTO_INCREMENT, uid INT NOT NULL, v INT, CONSTRAINT one_uid UNIQUE (uid))
CREATE TABLE own (id BIGINT PRIMARY KEY AUTO_INCREMENT, uid INT)
CREATE TABLE kind (id INT PRIMARY KEY AUTO_INCREMENT, name VARCHAR(9), made DATETIME(6) DEFAULT NOW(6))
CREATE TABLE s (id INT PRIMARY KEY AUTO_INCREMENT, uid INT UNIQUE, v INT)
"""
TEXTS = ["a", "a ", "A", "é", "b\t", "b", "", None]

# The flags for an open transaction, autocommit and NO_BACKSLASH_ESCAPES.
STATUS_FLAGS = 0x203


class Pair:
    """One session on each side."""

    def __init__(self, wrong, **settings):
        self.sides = [connect(options.server, **settings), connect(options.listen, **settings)]
        self.wrong = wrong

    def responses(self, sql, values=None):
        def respond(connection):
            try:
                with connection.cursor() as cursor:
                    cursor.execute(sql, values)
                    if not cursor.description:
                        return {"affected": cursor.rowcount, "key": cursor.lastrowid, "status": connection.server_status & STATUS_FLAGS}
                    rows = list(cursor.fetchall())
                    while cursor.nextset():
                        rows += cursor.fetchall()
                    names = [column[0] for column in cursor.description or ()]
                    return {"names": names, "rows": rows if "ORDER BY" in sql.split(")")[-1] else sorted(rows, key=repr)}
            except pymysql.Error as error:
                return {"error": error.args[0], "text": error.args[-1]}

        return [respond(side) for side in self.sides]

    def same(self, sql, values=None, ignored=("text",), normalise=lambda side, response: response):
        responses = [normalise(side, it) for side, it in zip(self.sides, self.responses(sql, values), strict=True)]
        direct, proxied = [{key: value for key, value in it.items() if key not in ignored} for it in responses]
        if direct != proxied:
            if "rows" in direct and direct.get("names") == proxied.get("names"):
                different = [[row for row in one["rows"] if row not in other["rows"]] for one, other in [responses, responses[::-1]]]
                responses = different if any(different) else responses
            self.wrong.append(f"{sql[:200]}: {responses[1]!r:.330}, not {responses[0]!r:.330}")

    def script(self, text, **more):
        for sql in filter(None, map(str.strip, text.splitlines())):
            self.same(sql, **more)


SHARDED = data_sources() + RULES


def scenario(configuration=SHARDED, arguments=()):
    """Turns a function into a check that starts with filled tables. It receives a function that opens sessions."""

    def decorate(body):
        def check():
            recreate("shop", "shop_0", "shop_1")
            wrong, pairs = [], []

            def session(**settings):
                pairs.append(Pair(wrong, **settings))
                return pairs[-1]

            with proxy(configuration + USERS, arguments=arguments):
                first = session()
                first.script(TABLES)
                row = "(%s, %s, %s, %s, %s, %s, %s, %s, %s)"
                rows = [
                    (i, TEXTS[i % 8], i % 5 or None, f"2026-{i % 3 + 1}-9", f'{{"n": {9 + i % 3}}}', "za"[i // 3 % 2], i / 3, i % 7, "é")
                    for i in range(1, 25)
                ]
                first.same("INSERT INTO t VALUES " + ", ".join([row] * len(rows)), [value for one in rows for value in one])
                first.same("INSERT INTO u VALUES " + ", ".join(f"({i}, {i * 7 % 20 + 1}, {i % 9}.5)" for i in range(1, 41)))
                try:
                    body(session)
                finally:
                    for pair in pairs:
                        for side in pair.sides:
                            side.close()
            assert not wrong, "\n".join(wrong)

        check.__name__ = body.__name__
        return check

    return decorate


def same_keys(pair, table, sql):
    """Compares the keys that an INSERT and LAST_INSERT_ID() report, by the rows that have them."""

    def normalise(side, response):
        def owner(key):
            return key and run(side, f"SELECT uid FROM {table} WHERE id = %s", [key])

        return response | {"key": owner(response.get("key")), "last": owner(run(side, "SELECT LAST_INSERT_ID()")[0][0])}

    pair.same(sql, normalise=normalise)


KEYS = """
INSERT INTO # (uid) VALUES (1)
INSERT INTO # (id, uid) VALUES (0, 2), (NULL, 3), (DEFAULT, 4), ('0', 5)
INSERT INTO # (id, uid) VALUES (7000, 6), (7001, 7)
INSERT INTO # (id, uid) VALUES (8000, 8), (NULL, 9)
INSERT INTO # SET uid = 10, id = 0
"""
UPSERTS = """
INSERT IGNORE INTO # (uid) VALUES (1)
INSERT IGNORE INTO # (uid) VALUES (2), (20), (3), (21)
INSERT INTO # (uid, v) VALUES (3, 1) ON DUPLICATE KEY UPDATE v = VALUES(v)
INSERT INTO # (uid, v) VALUES (3, 1) ON DUPLICATE KEY UPDATE v = VALUES(v)
INSERT INTO # (uid, v) VALUES (4, 1) ON DUPLICATE KEY UPDATE id = LAST_INSERT_ID(id)
INSERT INTO # (uid, v) VALUES (5, 2), (22, 2), (23, 2) ON DUPLICATE KEY UPDATE v = 2
INSERT INTO # (uid, v) VALUES (24, 2) ON DUPLICATE KEY UPDATE id = LAST_INSERT_ID(id)
REPLACE INTO # (uid) VALUES (2)
UPDATE # SET v = 1, id = LAST_INSERT_ID(id) WHERE uid = 6
"""


@scenario()
def keys(session):
    one = session()
    for table, script in [("gen", KEYS + UPSERTS), ("s", KEYS + UPSERTS), ("own", KEYS)]:
        for sql in filter(None, script.replace("#", table).splitlines()):
            same_keys(one, table, sql)
        for side in one.sides:
            rows = run(side, f"SELECT id, uid FROM {table}")
            assert all(run(side, f"SELECT uid FROM {table} WHERE id = {key}") == [(uid,)] for key, uid in rows), rows
        one.same("SELECT LAST_INSERT_ID(0)")
    one.script("""
        SELECT LAST_INSERT_ID(11), LAST_INSERT_ID()
        SELECT LAST_INSERT_ID(), @@identity, @@session.last_insert_id
        INSERT INTO u VALUES (100, LAST_INSERT_ID(), 1)
        SET @id = LAST_INSERT_ID() + 1, last_insert_id = 3 + 4
        INSERT INTO u VALUES (101, @id, LAST_INSERT_ID())
        SELECT * FROM u WHERE t_id = @id
        SET sql_mode = 'NO_AUTO_VALUE_ON_ZERO'
        INSERT INTO own VALUES (0, 50)
        SELECT uid FROM own WHERE id = 0
        INSERT INTO kind (name) VALUES ('a'), ('b')
        INSERT INTO kind (name) VALUES ('c')
        SELECT LAST_INSERT_ID()
        UPDATE kind SET made = NOW(6) WHERE id = 2
    """)
    with connect(options.server) as root:
        assert run(root, "SELECT * FROM shop_0.kind") == run(root, "SELECT * FROM shop_1.kind")
    if is_mariadb():
        one.script("""
            INSERT INTO gen (uid) VALUES (31), (32), (33), (34), (35) RETURNING uid
            INSERT INTO kind (name) VALUES ('d') RETURNING id
            DELETE FROM u WHERE amount > 7 RETURNING id
        """)


@scenario()
def whole_rows_are_saved(session):
    one = session()
    one.script("""
        UPDATE u SET t_id = 8, amount = 99 WHERE id = 1
        UPDATE u SET u.t_id = '15', amount = 98 WHERE u.id = 2 OR u.id = 22
        UPDATE u SET t_id = 3, amount = 97 WHERE id = 1000
        UPDATE u SET u.amount = u.amount + 1 WHERE u.id > 30 ORDER BY u.id DESC
        DELETE FROM u WHERE u.id = 35 ORDER BY u.amount
        SELECT * FROM u
    """)
    assert one.responses("UPDATE u SET t_id = 8, amount = 0 WHERE id IN (1, 2)")[1]["error"] == 1235
    assert run(one.sides[1], "SELECT amount FROM u WHERE id = 1") == [(99,)]


SETTINGS = r"""
SET @s = 'it''s é', @i = -5, @big = 18446744073709551615, @dec = CAST(7 AS DECIMAL), @f = 1e100, @bin = x'00ff', @nul = NULL
SET @latin = _latin1 x'e9' COLLATE latin1_bin, @sum = (SELECT SUM(amount) FROM u), @day = CURDATE() > 0
SELECT @s, @i, @big, @dec / 2, @dec - 8, @f, @bin, @nul, HEX(@latin), COLLATION(@latin), @sum FROM t WHERE id < 5
SELECT MAX(id), MIN(v) INTO @max, @min FROM t WHERE id > 1 AND v > ''
SELECT @max + id FROM t WHERE id < 5
SET sql_select_limit = 3
SELECT SUM(DISTINCT id), @@sql_select_limit FROM t
SELECT id FROM t ORDER BY id
SELECT id FROM t ORDER BY id LIMIT 5
SELECT COUNT(*) FROM t a JOIN t b ON a.n = b.n
SELECT a.id, b.id FROM t a JOIN t b ON a.n = b.n ORDER BY 1, 2
SET sql_select_limit = DEFAULT
SELECT id FROM t ORDER BY id LIMIT 4, 3
SELECT FOUND_ROWS(), ROW_COUNT()
SELECT SQL_CALC_FOUND_ROWS id FROM t ORDER BY id LIMIT 2
SELECT FOUND_ROWS()
SELECT SQL_CALC_FOUND_ROWS id FROM u WHERE t_id = 8 ORDER BY id LIMIT 1
SELECT FOUND_ROWS()
UPDATE t SET n = n + 1 WHERE id < 9
SELECT ROW_COUNT()
SELECT 1 / 0 + CAST('x' AS SIGNED)
SELECT @@warning_count > 0
SET sql_mode = 'ANSI_QUOTES,NO_BACKSLASH_ESCAPES,PIPES_AS_CONCAT'
SELECT "id", 'C:\' || "v" FROM "t" WHERE "id" IN (1, 2)
BEGIN
COMMIT
SET sql_mode = 'HIGH_NOT_PRECEDENCE', div_precision_increment = 9
SELECT n, AVG(id), SUM(id) / 7 FROM t GROUP BY n HAVING NOT COUNT(*) BETWEEN -5 AND 2
SET sql_mode = DEFAULT, div_precision_increment = 4, @old = @@autocommit, autocommit = 0
SELECT @@autocommit
SET autocommit = @old
SET timestamp = 1000000000, time_zone = '+03:00'
SELECT NOW() FROM t WHERE id < 5
SET timestamp = DEFAULT
SELECT YEAR(NOW()) > 2001 FROM t WHERE id < 5
SET NAMES utf8mb4 COLLATE utf8mb4_bin
SELECT 'a' = 'A', @@collation_connection FROM t WHERE id < 5
SET character_set_results = NULL
SELECT DISTINCT HEX(l) FROM t
SET character_set_results = binary
SELECT id FROM t ORDER BY v, id
SELECT a.l, b.v FROM t a JOIN t b ON a.n = b.id
SET NAMES utf8mb4
SET SESSION TRANSACTION READ ONLY
SELECT COUNT(*) FROM t a JOIN t b ON a.n = b.n
SET SESSION TRANSACTION READ WRITE
"""


@scenario()
def settings(session):
    session().script(SETTINGS)
    escaped = session(sql_mode="NO_BACKSLASH_ESCAPES")
    escaped.same("SELECT %s, %s FROM t WHERE id = 1", ["C:\\tmp", "O'Brien"])


@scenario(data_sources(count=1, pool=1), ("--pool",))
def settings_with_one_connection(session):
    session().script(SETTINGS)
    # These clients send no SET NAMES, so only their login selects the character set.
    original, pymysql.Connection.set_character_set = pymysql.Connection.set_character_set, lambda *_, **__: None
    one, other = session(charset="latin1"), session(charset="latin1")
    pymysql.Connection.set_character_set = original
    one.same("SET @x = 1")
    other.same("SELECT l, @x, @@character_set_client FROM t WHERE id = 1")


@scenario()
def queries(session):
    one = session()
    one.script("""
        SELECT JSON_EXTRACT(j, '$.n') x, COUNT(*) FROM t GROUP BY x
        SELECT DISTINCT JSON_EXTRACT(j, '$.n') FROM t
        SELECT id FROM t ORDER BY JSON_EXTRACT(j, '$.n'), id
        SELECT MAX(JSON_EXTRACT(j, '$.n')), MIN(e), MAX(e) FROM t
        SELECT JSON_OBJECT('j', a.j), a.f, a.b, a.e + 0, b.l FROM t a JOIN t b ON a.n = b.id
        SELECT COUNT(DISTINCT LOWER(v)), COUNT(DISTINCT v COLLATE utf8mb4_bin), COUNT(DISTINCT v, n) FROM t
        SELECT id FROM t ORDER BY LOWER(v), id
        SELECT id FROM t ORDER BY v COLLATE utf8mb4_general_ci DESC, id
        SELECT DATE_FORMAT(d, '%Y-%m') m, COUNT(*) FROM t GROUP BY m ORDER BY m
        SELECT COUNT(*) FROM (SELECT n FROM t GROUP BY n) total
        SELECT COUNT(*) FROM (SELECT DISTINCT v FROM t) total
        SELECT EXISTS(SELECT * FROM u WHERE amount > 8), (SELECT MAX(amount) FROM u)
        SELECT id FROM u WHERE amount > (SELECT AVG(amount) FROM u) AND t_id IN (SELECT n FROM t)
        SELECT id FROM t WHERE d = (SELECT MAX(d) FROM t) AND id NOT IN (SELECT n FROM t WHERE id > 99)
        SELECT id FROM t WHERE v IN (SELECT v FROM t WHERE id < 3) AND n > ALL (SELECT n FROM t WHERE id IN (1, 2))
        SELECT id FROM t WHERE n = (SELECT n FROM t)
        SELECT id, ROW_NUMBER() OVER (PARTITION BY t_id ORDER BY id DESC) r FROM u ORDER BY r, id
        SELECT id FROM u ORDER BY RANK() OVER (ORDER BY amount), id
        SELECT n, COUNT(*), GROUP_CONCAT(id ORDER BY id), ROUND(STDDEV(id), 5) FROM t GROUP BY n WITH ROLLUP
        SELECT n FROM t EXCEPT SELECT t_id FROM u WHERE id < 9
        SELECT v FROM t WHERE id = 6 UNION SELECT 'x' FROM u GROUP BY t_id ORDER BY 1
        WITH c AS (SELECT n, COUNT(*) k FROM t GROUP BY n), o AS (SELECT * FROM c) SELECT * FROM c, o x, o y WHERE c.k = x.k AND x.n = y.n
        WITH RECURSIVE r (id) AS (SELECT id FROM t WHERE id = 1 UNION SELECT t.id FROM t JOIN r ON t.n = r.id) SELECT * FROM r
        SELECT shop.t.id, shop.u.id + 0 FROM shop.t JOIN shop.u FORCE INDEX (by_amount) ON u.id = t.n
        SELECT t.*, COUNT(u.id) FROM t LEFT JOIN u ON u.id = t.n GROUP BY t.id
        SELECT t.v, COUNT(*) FROM t JOIN u ON u.id = t.n GROUP BY t.d HAVING FALSE
        SELECT t.id, x.n FROM t, JSON_TABLE(t.j, '$' COLUMNS (n INT PATH '$.n')) x
        SELECT t.id, x.id FROM t, LATERAL (SELECT id FROM u WHERE u.amount > t.n ORDER BY id LIMIT 2) x
        SELECT missing FROM t JOIN u ON u.id = t.n
        SELECT * FROM t JOIN missing ON missing.id = t.n
        BEGIN
        INSERT INTO s (uid) VALUES (1), (2)
        DELETE FROM u WHERE t_id = 8
        CREATE TEMPORARY TABLE w (a INT)
        INSERT INTO w VALUES (1), (2)
        SELECT w.a, s.uid, u.id FROM w JOIN s ON s.uid = w.a LEFT JOIN u ON u.id = s.uid
        SELECT id FROM t WHERE id < 3 FOR UPDATE OF t
        ROLLBACK
    """)


@scenario()
def stored_programs(session):
    one = session(client_flag=pymysql.constants.CLIENT.MULTI_STATEMENTS)
    one.script("""
        CREATE PROCEDURE p(IN a INT, OUT b INT) BEGIN INSERT INTO s (uid) VALUES (a); SELECT uid FROM s; SET b = a + 1; END; DO 1
        CREATE FUNCTION twice(a INT) RETURNS INT DETERMINISTIC BEGIN IF a > 0 THEN RETURN 2 * a; END IF; RETURN 0; END
        CREATE TRIGGER g BEFORE INSERT ON s FOR EACH ROW BEGIN SET NEW.v = 7; END
        CALL shop.p(4, @b)
        SELECT @b, LAST_INSERT_ID() FROM t WHERE id < 5
        SELECT twice(v) FROM s
        SELECT ROUTINE_SCHEMA, ROUTINE_NAME FROM information_schema.ROUTINES WHERE ROUTINE_SCHEMA = 'shop'
        DROP TRIGGER g
        DROP PROCEDURE IF EXISTS p
        CALL p(1, @b)
    """)


def same_metadata(pair):
    own = "= DATABASE()"
    pair.script(f"""
        SHOW FULL TABLES
        SHOW FULL TABLES WHERE Table_type = 'BASE TABLE'
        SHOW DATABASES LIKE 'sho_'
        SELECT table_schema, table_name, table_type FROM information_schema.tables WHERE table_schema {own}
        SELECT TABLE_NAME, COLUMN_NAME, COLUMN_TYPE, COLUMN_KEY FROM information_schema.COLUMNS WHERE TABLE_SCHEMA = 'shop'
        SELECT * FROM information_schema.COLUMNS WHERE TABLE_SCHEMA {own} AND TABLE_NAME = 'u'
        SELECT INDEX_SCHEMA, TABLE_NAME, INDEX_NAME, COLUMN_NAME FROM information_schema.STATISTICS WHERE TABLE_SCHEMA {own}
        SELECT * FROM information_schema.KEY_COLUMN_USAGE WHERE TABLE_SCHEMA {own}
        SELECT * FROM information_schema.REFERENTIAL_CONSTRAINTS WHERE CONSTRAINT_SCHEMA {own}
        SELECT * FROM information_schema.TABLE_CONSTRAINTS JOIN information_schema.CHECK_CONSTRAINTS c \
            USING (CONSTRAINT_NAME, CONSTRAINT_SCHEMA) WHERE c.CONSTRAINT_SCHEMA {own}
        SHOW CREATE TABLE u
        SHOW FULL COLUMNS FROM u
    """)

    def first_columns(count):
        return lambda _, response: response | {"rows": [row[:count] for row in response.get("rows", [])]}

    pair.same("SHOW INDEX FROM u", normalise=first_columns(5))
    pair.same("SHOW TABLE STATUS", normalise=first_columns(3))
    pair.same("SHOW TABLE STATUS LIKE 'u'", normalise=first_columns(3))
    pair.same("SHOW PROCEDURE STATUS WHERE Db = 'shop'")
    pair.same("SHOW TRIGGERS")
    pair.same("SHOW EVENTS")


@scenario()
def definitions(session):
    one = session()
    long_name = "fk_" + "x" * 58
    one.script(f"""
        ALTER TABLE u ADD CONSTRAINT to_t FOREIGN KEY (t_id) REFERENCES t (id), ADD CONSTRAINT positive CHECK (amount > 0)
        ALTER TABLE u ADD CONSTRAINT pair UNIQUE (id, t_id), ADD CHECK (CAST(id AS CHAR) NOT LIKE '-%')
        ALTER TABLE u ADD CONSTRAINT {long_name} FOREIGN KEY (t_id) REFERENCES t (id), ADD FOREIGN KEY (t_id) REFERENCES t (id)
        CREATE INDEX by_day ON t (d)
    """)
    same_metadata(one)
    for sql in ["INSERT INTO u VALUES (99, 1, -1)", "SELECT missing FROM t", "INSERT INTO gen (uid) VALUES (1), (1)"]:
        one.same(sql, ignored=())
    for sql in ["SELECT * FROM t WHERE id = 3", "SELECT x.id, v FROM t x", "SELECT u.id, t.v FROM u JOIN t ON t.n = u.id"]:
        fields = []
        for side in one.sides:
            side.query(sql)
            fields.append([(it.db, it.table_name, it.org_table, it.org_name) for it in side._result.fields])
        assert fields[0] == fields[1], fields
    one.script(f"""
        ALTER TABLE u DROP FOREIGN KEY to_t, DROP CONSTRAINT positive, DROP INDEX pair
        ALTER TABLE u DROP FOREIGN KEY u_ibfk_1, DROP FOREIGN KEY {long_name}, RENAME INDEX by_amount TO amounts
        DROP INDEX by_day ON t
        DROP INDEX by_day ON t
        ALTER TABLE u MODIFY amount DECIMAL(12, 3)
        DROP TABLE gen, kind, s
        CREATE DATABASE IF NOT EXISTS shop
    """, ignored=("text", "affected"))
    same_metadata(one)


@scenario()
def a_failed_alter_can_be_completed(session):
    one, alter = session(), "ALTER TABLE u ADD z INT, ADD UNIQUE (amount)"
    one.script("""
        DELETE FROM u WHERE id > 4
        INSERT INTO u VALUES (50, 8, 1.5)
    """)
    direct, proxied = one.responses(alter)
    assert direct["error"] == proxied["error"] and "3 of 4 shards" in proxied["text"], proxied
    one.same("SHOW TABLES")
    one.same("DELETE FROM u WHERE id = 50")
    session().same(alter)
    same_metadata(one)
    with connect(options.server) as root:
        tables = run(root, "SELECT TABLE_SCHEMA, TABLE_NAME FROM information_schema.TABLES WHERE TABLE_SCHEMA LIKE 'shop\\__'")
        assert not [name for _, name in tables if name.startswith("diwan")], tables
        texts = {re.sub(r"u_\d", "", run(root, f"SHOW CREATE TABLE {db}.{name}")[0][1]) for db, name in tables if name.startswith("u_")}
        assert len(texts) == 1, texts
    one.same(alter)


STATEMENTS = [
    "INSERT INTO s (uid) VALUES ({n}) ON DUPLICATE KEY UPDATE v = {k}",
    "INSERT IGNORE INTO s (uid, v) VALUES ({n}, {k})",
    "INSERT INTO s (id, uid) VALUES ({n}000, {n}000)",
    "INSERT INTO u VALUES ({n}00, {n}, {k}) ON DUPLICATE KEY UPDATE amount = amount + 1",
    "UPDATE t SET n = {k} WHERE id < {n}",
    "UPDATE s SET v = LAST_INSERT_ID({n}) WHERE uid = {k}",
    "SELECT id FROM t WHERE id <= {n} ORDER BY id; SELECT FOUND_ROWS(), ROW_COUNT()",
    "SELECT id FROM t ORDER BY id LIMIT {k}, 3; SELECT FOUND_ROWS()",
    "SELECT ROW_COUNT(), LAST_INSERT_ID(), @@identity",
    "SET @x = {n}",
    "SET @x = CONCAT('é', @x), @y = LAST_INSERT_ID()",
    "SELECT @x := MAX(n) FROM t WHERE id < {n}",
    "SELECT @x, @y, @@time_zone, @@sql_mode, @@character_set_results FROM t WHERE id = {k} + 1",
    "SET sql_select_limit = {k} + 1",
    "SET sql_select_limit = DEFAULT",
    "SET time_zone = '+0{k}:00'",
    "SET sql_mode = ELT({k} + 1, '', 'ANSI_QUOTES', 'NO_BACKSLASH_ESCAPES', 'STRICT_ALL_TABLES', 'NO_AUTO_VALUE_ON_ZERO')",
    "SELECT t.id, s.v FROM t JOIN s ON s.uid = t.n ORDER BY 1",
    "SELECT JSON_EXTRACT(j, '$.n') x, SUM(n) FROM t WHERE id < {n} GROUP BY x ORDER BY 2, 1",
    "SELECT COUNT(*), SUM(amount) FROM u",
]


def interleave(session):
    """Three sessions take turns on the same connections, and each must see only its own state."""
    generator, sessions = random.Random(options.seed), [session() for _ in range(3)]
    for one in sessions:
        one.same("DO 0")
    for _ in range(400):
        text = generator.choice(STATEMENTS).format(n=generator.randrange(2, 25), k=generator.randrange(5))
        one = generator.choice(sessions)
        for sql in text.split("; "):
            one.same(sql)
            generator.choice([other for other in sessions if other is not one]).same("SELECT id FROM s ORDER BY id LIMIT 1")


@scenario(data_sources(pool=1) + RULES)
def concurrent_sessions(session):
    interleave(session)


@scenario(data_sources(count=1, pool=1), ("--pool",))
def concurrent_sessions_on_one_database(session):
    interleave(session)


main(
    [
        keys,
        whole_rows_are_saved,
        settings,
        settings_with_one_connection,
        queries,
        stored_programs,
        definitions,
        a_failed_alter_can_be_completed,
        concurrent_sessions,
        concurrent_sessions_on_one_database,
    ]
)
