"""Runs the same statements on one database and through the proxy, and compares the responses.

The statements cover session state, keys, upserts, JSON, metadata, DDL and concurrent sessions. The Rust test
`differential` in proxy/db does the same with random queries.
"""

import random
import re
import urllib.request

import pymysql
from comparison import Comparison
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


class Pair(Comparison):
    def __init__(self, wrong, **settings):
        super().__init__(connect(options.server, **settings), connect(options.listen, **settings), wrong)

    def rejected(self, sql, cause):
        """Runs a statement only through the proxy, which must reject it."""
        try:
            self.wrong.append(f"{sql}: returned {run(self.sides[1], sql)}")
        except pymysql.Error as error:
            if error.args[0] != 1235 or cause not in error.args[1]:
                self.wrong.append(f"{sql}: {error}")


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
SET NAMES 'utf8mb4' COLLATE 'utf8mb4_unicode_ci'
SELECT v, l, e FROM t ORDER BY id
BEGIN
SELECT a.l, b.v FROM t a JOIN t b ON a.n = b.id
SET NAMES utf8mb4
SELECT v, @@collation_connection FROM t ORDER BY id
COMMIT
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


@scenario()
def functions_and_locks(session):
    one = session()
    one.succeeds("""
        INSERT INTO s VALUES (1, 1, 0)
        CREATE FUNCTION twice(a INT) RETURNS INT DETERMINISTIC RETURN 2 * a
        CREATE FUNCTION current_number() RETURNS INT READS SQL DATA RETURN (SELECT v FROM s)
        CREATE FUNCTION next_number() RETURNS INT DETERMINISTIC BEGIN UPDATE s SET v = v + 1; RETURN current_number(); END
        CREATE VIEW doubled AS SELECT id, twice(v) AS v FROM s
        CREATE VIEW numbered AS SELECT next_number() AS number
        CREATE VIEW nested AS SELECT number FROM numbered
        SELECT t.id, doubled.v FROM t JOIN doubled ON doubled.id = t.n
        SELECT shop.twice(n) FROM t WHERE id = 1
        SELECT id, current_number() FROM t WHERE twice(n) > 4
        BEGIN
        UPDATE t SET n = next_number() WHERE id = 2
        SET @number = next_number()
        SELECT next_number(), @number
        SELECT * FROM nested
        SELECT SUM(twice(n)) FROM t
    """)
    one.rejected("SELECT current_number() FROM t JOIN u ON u.id = t.n", "session's changes")
    one.rejected("SELECT next_number() FROM t JOIN u ON u.id = t.n", "side effects")
    one.rejected("SELECT number FROM t JOIN nested ON number = t.n", "side effects")
    one.succeeds("""
        ROLLBACK
        SELECT * FROM s
    """)

    # Both sides are on one server, whose lock names they would share.
    owner, other = one.sides[1], session().sides[1]
    for sql in ["BEGIN", "SELECT * FROM t WHERE id = 1", "SET @granted = GET_LOCK('job', 0)", "COMMIT"]:
        run(owner, sql)
    assert run(other, "SELECT GET_LOCK('job', 0)") == [(0,)]
    assert run(owner, "SELECT @granted, RELEASE_LOCK('job')") == [(1, 1)]


def assert_equal_copies(table):
    with connect(options.server) as root:
        assert run(root, f"SELECT * FROM shop_0.{table}") == run(root, f"SELECT * FROM shop_1.{table}")


@scenario(data_sources() + rules({"t": "id", "u": "t_id", "t_new": "id", "t_old": "id"}, broadcast="kind, sort"))
def migrations(session):
    one = session()
    one.rejected("ALTER TABLE t ADD k INT AUTO_INCREMENT UNIQUE", "number the stored rows")
    one.rejected("ALTER TABLE u MODIFY t_id CHAR(9)", "other shards")
    one.succeeds("""
        ALTER TABLE u MODIFY t_id BIGINT NOT NULL, MODIFY id INT AUTO_INCREMENT
        INSERT INTO kind VALUES (1, 'a', NULL), (2, 'b', NULL)
        ANALYZE TABLE t, kind, s
        OPTIMIZE TABLE u
        CHECKSUM TABLE u, kind, s, missing
        ALTER TABLE kind ADD changed DATETIME(6) DEFAULT NOW(6)
        RENAME TABLE kind TO sort
        CREATE TABLE kind LIKE sort
        CREATE TABLE t_new LIKE t
        CREATE TABLE plain (LIKE shop.t)
        INSERT INTO t_new (id) VALUES (1), (2), (3), (4)
        RENAME TABLE t TO t_old, t_new TO t
        ALTER TABLE t_old RENAME TO t_new
        RENAME TABLE plain TO renamed
        SELECT * FROM t JOIN t_new USING (id)
        SHOW TABLES
    """)
    assert_equal_copies("sort")

    # An ALTER that is completed later uses the time of its first attempt.
    alter = "ALTER TABLE sort ADD seen DATETIME(6) DEFAULT NOW(6), ADD UNIQUE (name)"
    run(one.sides[0], "INSERT INTO shop_1.sort (id, name) VALUES (3, 'a')")
    assert "1 of 2 shards" in one.responses(alter)[1]["text"]
    run(one.sides[0], "DELETE FROM shop_1.sort WHERE id = 3")
    run(one.sides[1], alter)
    assert_equal_copies("sort")


BULK_CHANGES = """
UPDATE u SET amount = amount + 1
UPDATE u SET u.amount = 0 WHERE id > 3 ORDER BY u.amount DESC, id LIMIT 7
UPDATE u SET amount = 0 ORDER BY amount, id LIMIT 9
UPDATE u SET amount = 0 WHERE id > 99 LIMIT 9
DELETE FROM t WHERE d < NOW() + INTERVAL 9 YEAR ORDER BY v DESC, id LIMIT 3
UPDATE t SET n = (SELECT MAX(t_id) FROM u) WHERE id IN (SELECT id FROM u WHERE amount > 6)
UPDATE u SET amount = (SELECT AVG(n) FROM t) WHERE EXISTS (SELECT 1 FROM t WHERE n = 2) AND id < 5
DELETE FROM u WHERE id NOT IN (SELECT n FROM t)
DELETE FROM u WHERE id IN (SELECT n FROM t WHERE id > 99)
DELETE FROM u WHERE id IN (SELECT n FROM t) ORDER BY id DESC LIMIT 2
DELETE FROM u WHERE id IN (SELECT id FROM (SELECT id FROM u ORDER BY amount, id LIMIT 3) oldest)
DELETE FROM u WHERE id NOT IN (SELECT * FROM (SELECT MIN(id) FROM u GROUP BY amount) kept)
INSERT INTO u VALUES (200, (SELECT MAX(id) FROM t), (SELECT COUNT(*) FROM t))
INSERT INTO kind VALUES (1, 'A', SYSDATE(6)), (2, 'é', sysdate()), (3, 'x', NULL), (4, 'x', NULL)
UPDATE kind SET name = (SELECT l FROM t WHERE id = 1) WHERE id = 3
DELETE FROM kind WHERE name IN (SELECT v FROM t) LIMIT 2
DELETE FROM u LIMIT 1000
DELETE FROM t
"""


@scenario()
def bulk_changes(session):
    one = session()
    for start, end in [("BEGIN", "ROLLBACK"), ("DO 0", "DO 0")]:
        one.same(start)
        one.script("UPDATE u SET id = NULL ORDER BY id LIMIT 9\nUPDATE t SET n = (SELECT t_id FROM u)")
        for sql in filter(None, BULK_CHANGES.splitlines()):
            one.succeeds(f"{sql}\nSELECT id, n FROM t\nSELECT * FROM u\nSELECT id, name FROM kind")
            assert_equal_copies("kind")
        one.same(end)


@scenario()
def the_subquery_of_a_write_locks_current_rows(session):
    one, other = session(), session()
    one.succeeds("BEGIN\nSELECT * FROM t")
    other.same("UPDATE t SET n = 30 WHERE id = 1")
    one.same("DELETE FROM u WHERE id IN (SELECT n FROM (SELECT n FROM t WHERE n > 9) large)")
    other.same("SELECT id FROM t WHERE id = 1 FOR UPDATE NOWAIT")
    one.succeeds("DELETE FROM u LIMIT 15\nCOMMIT\nSELECT COUNT(*) FROM u")


SPECIAL_KEYS = """
rules:
- !SHARDING
  tables:
    visit:
      actualDataNodes: ds_0.visit_${0..1}
      tableStrategy: {standard: {shardingColumn: made, shardingAlgorithmName: period}}
    coupon:
      actualDataNodes: ds_${0..1}.coupon
      databaseStrategy: {standard: {shardingColumn: code, shardingAlgorithmName: hash}}
      exactShardingKey: true
  shardingAlgorithms:
    hash: {type: HASH_MOD, props: {sharding-count: 2}}
    period:
      type: AUTO_INTERVAL
      props: {datetime-lower: '2020-01-01 00:00:00', datetime-upper: '2080-01-01 00:00:00', sharding-seconds: 2000000000}
"""


@scenario(data_sources() + SPECIAL_KEYS)
def time_and_string_keys(session):
    one, other = session(), session()
    one.succeeds("""
        CREATE TABLE visit (id INT, made DATETIME(6), seen DATETIME(6) DEFAULT NOW(6))
        CREATE TABLE coupon (code VARCHAR(9) PRIMARY KEY, n INT)
        INSERT INTO coupon VALUES ('a', 1)
        BEGIN
        INSERT INTO visit (id, made) VALUES (1, NOW(6)), (2, NOW() - INTERVAL 40 YEAR), (3, NOW(6)), (4, CURRENT_DATE)
        INSERT INTO visit SET made = SYSDATE() - INTERVAL 1 DAY, id = 5
        SELECT id, made = seen, seen < NOW(6) FROM visit
        SELECT id FROM visit WHERE made < '2019-01-01'
        UPDATE coupon SET n = 2 WHERE code = 'a' LIMIT 1
    """)
    other.succeeds("SET innodb_lock_wait_timeout = 1\nINSERT INTO coupon VALUES ('b', 1)")
    one.same("SELECT * FROM coupon a JOIN coupon b USING (code) FOR UPDATE")


# A time zone whose clocks go back by one hour at the Unix time 1800000000.
TIME_ZONE = [
    "time_zone VALUES (9000, 'N')",
    "time_zone_name VALUES ('Test/Autumn', 9000)",
    "time_zone_transition_type VALUES (9000, 0, 3600, 0, 'W'), (9000, 1, 7200, 1, 'S')",
    "time_zone_transition VALUES (9000, 1790000000, 1), (9000, 1800000000, 0)",
]


@scenario()
def copies_keep_their_values(session):
    one = session()
    for rows in TIME_ZONE:
        run(one.sides[0], f"REPLACE INTO mysql.{rows}")
    one.succeeds("""
        ALTER TABLE t ADD ts TIMESTAMP(3) NULL, ADD mood ENUM('😀', 'sad'), ADD hidden INT INVISIBLE, ADD words TEXT
        CREATE FULLTEXT INDEX by_words ON t (words)
        CREATE VIEW thirds AS SELECT id, v / 3 AS third FROM s
        INSERT INTO s VALUES (1, 1, 1), (2, 2, 2)
        SET time_zone = '+00:00', sql_mode = 'ALLOW_INVALID_DATES'
        UPDATE t SET ts = FROM_UNIXTIME(1799996400.125 + id * 290), mood = id % 2 + 1, words = ELT(n, 'apple pie', 'pear', 'apple')
        UPDATE t SET j = JSON_OBJECT('n', 1.50, 'é"', JSON_ARRAY(1e0, NULL, TRUE, '1.50', JSON_OBJECT())) WHERE id = 1
        UPDATE t SET ts = 0, e = 'invalid', d = '2026-02-31' WHERE id = 2
        UPDATE t SET ts = NULL, e = NULL, d = 0 WHERE id = 3
        ALTER TABLE u ADD due DATE DEFAULT '2026-02-31'
        SET time_zone = 'Test/Autumn', sql_mode = DEFAULT
        SELECT id, due FROM u
        SELECT t.id, u.id FROM t JOIN u ON u.due = t.d
        SELECT t.id, u.id FROM t JOIN u ON u.due = t.d WHERE t.id IN (2, 3)
        SELECT id FROM t WHERE d IN (SELECT due FROM u WHERE id = 7)
        ALTER TABLE u DROP due
        SELECT id, ts FROM t ORDER BY ts
        SELECT COUNT(DISTINCT ts), MIN(ts) FROM t WHERE id > 20
        SELECT ts, COUNT(*) FROM t GROUP BY ts
        SELECT t.id, ts, UNIX_TIMESTAMP(ts) FROM t JOIN u ON u.id = t.id
        SELECT t.id FROM t JOIN u ON u.id = t.id WHERE ts > '2027-01-15 08:30:00'
        SELECT UNIX_TIMESTAMP(ts) FROM (SELECT ts FROM t ORDER BY id DESC LIMIT 20) latest
        SELECT t.id, e, e + 0, hidden, d FROM t JOIN u ON u.id = t.id
        SELECT t.*, mood + 0 FROM t JOIN u ON u.id = t.id
        SELECT j FROM t JOIN u ON u.id = t.id WHERE JSON_UNQUOTE(JSON_EXTRACT(j, '$.n')) = '1.50'
        SELECT u.id, third * 3000 FROM u JOIN shop.thirds ON thirds.id = u.id
        SELECT id FROM t WHERE f IN (SELECT amount FROM u) OR v IN (SELECT t_id FROM u)
        SELECT id FROM t WHERE MATCH (words) AGAINST ('apple')
        SELECT t.id, u.* FROM t JOIN u ON u.id = t.n WHERE MATCH (t.words) AGAINST ('+apple -pie' IN BOOLEAN MODE)
        SELECT u.id, t.* FROM u LEFT JOIN t ON u.id = t.id WHERE MATCH (words) AGAINST ('pear') OR u.id > 38
        SELECT t.id, SUM(u.amount) OVER w FROM t JOIN u ON u.id = t.n WINDOW w AS (PARTITION BY t.n ORDER BY t.id)
    """, ignored=("text", "affected"))
    one.rejected("SELECT id FROM t ORDER BY MATCH (words) AGAINST ('apple')", "relevance")

    # MariaDB ignores the order of a derived table.
    if not is_mariadb():
        for rest in ["LIMIT 3", "LIMIT 5, 3", "WHERE amount > 2 LIMIT 3", ""]:
            sql = f"SELECT * FROM (SELECT * FROM u ORDER BY amount DESC, id) sorted {rest}"
            assert run(one.sides[0], sql) == run(one.sides[1], sql), sql


LIST_PAGES = """
SELECT u.*, t.v FROM u LEFT JOIN t ON t.id = u.id ORDER BY id LIMIT 10
SELECT u.id, t.v FROM u LEFT JOIN t ON t.id = u.id WHERE 1 = 1 AND amount > 1 ORDER BY amount DESC, 1 LIMIT 500, 10
SELECT a.id, b.id FROM t a LEFT JOIN t b ON b.n = a.id ORDER BY a.id, b.id LIMIT 3, 10
SELECT id, (SELECT COUNT(*) FROM u WHERE u.id = t.n) FROM t ORDER BY id DESC LIMIT 10
SELECT t.id, u.amount FROM t JOIN u ON u.id = t.n WHERE t.d > NOW() + INTERVAL 50 YEAR
SELECT t.id, u.amount FROM t JOIN u ON u.id = t.n WHERE TIMESTAMPDIFF(YEAR, CURDATE(), d) > 50
SELECT * FROM (SELECT t.id AS k, u.amount FROM t JOIN u ON u.id = t.n WHERE v IS NULL OR n > 1) x WHERE k BETWEEN 200 AND 209
SELECT * FROM (SELECT * FROM (SELECT t.*, amount FROM t LEFT JOIN u ON u.id = t.n) x) y WHERE y.n = 300
SELECT x.id, amount FROM (SELECT * FROM t) x JOIN u ON u.id = x.n WHERE x.id = 300
SELECT x.id, amount FROM (SELECT id, n FROM t) x JOIN u ON u.id = x.n WHERE x.id = 300
SELECT * FROM (SELECT t.*, amount FROM t LEFT JOIN u ON u.id = t.n) x ORDER BY id DESC LIMIT 10
SELECT * FROM (SELECT n, COUNT(*) k FROM t GROUP BY n) x JOIN u ON u.id = x.n WHERE x.n < 4 AND k > 1
WITH x AS (SELECT t.id, amount FROM t JOIN u ON u.id = t.n) SELECT * FROM x WHERE id IN (1, 2, 300)
SELECT * FROM t JOIN u USING (id) WHERE t.n = 2
SELECT * FROM t LEFT JOIN u USING (id) WHERE id = 300
"""


def copied_rows():
    opener = urllib.request.build_opener(urllib.request.ProxyHandler({}))
    with opener.open(f"http://127.0.0.1:{options.listen + 1}/metrics") as response:
        return int(re.search(rb"^diwan_db_federated_rows_total (\d+)", response.read(), re.MULTILINE)[1])


@scenario()
def list_pages_copy_few_rows(session):
    one = session()
    one.same("INSERT INTO t (id, n) VALUES " + ", ".join(f"({i}, {1099 - i})" for i in range(100, 1000)))
    one.same("INSERT INTO u VALUES " + ", ".join(f"({i}, {i * 7}, {i % 9})" for i in range(100, 1000)))
    one.same("UPDATE t SET d = '2999-01-01' WHERE id > 990")

    for sql in filter(None, LIST_PAGES.splitlines()):
        before = copied_rows()
        one.same(sql)
        copied = copied_rows() - before
        if not 0 < copied <= 10 * len(run(one.sides[0], sql)):
            one.wrong.append(f"{sql}: copied {copied} rows")


@scenario()
def random_list_pages(session):
    """Combines the shapes to which limits and conditions may be applied early with those to which they may not."""
    one, pick = session(), random.Random(options.seed).choice
    for _ in range(150):
        left = pick(["t a", "t a", "(SELECT * FROM t) a", "(SELECT id, n FROM t WHERE n > 1 OR id < 4) a"])
        right = pick(["t b", "(SELECT id, t_id n FROM u) b", "(SELECT MIN(id) id, n FROM t GROUP BY n) b"])
        join = pick(["JOIN", "LEFT JOIN", "LEFT JOIN", "RIGHT JOIN"])
        on = pick(["ON b.id = a.n", "ON b.n = a.id", "ON b.id = a.n AND a.id > 9", "USING (n)"])
        condition = pick(["TRUE", "a.n > 1", "a.n IS NULL", "b.n IS NULL", "b.id > 2", "n = 2" if "USING" in on else "a.id < 9"])
        sql = f"SELECT a.id x, b.id y, a.n z FROM {left} {join} {right} {on} WHERE {condition}"
        sql = pick([sql, f"SELECT * FROM ({sql}) page WHERE " + pick(["TRUE", "y IS NULL", "x > 5 AND z < 4", "x > y"])])
        one.succeeds(f"{sql} ORDER BY {pick(['x, y', 'z DESC, x, y', 'y, x', '1 DESC, 2'])} LIMIT {pick([0, 3, 7])}, 5")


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
    "SET NAMES utf8mb4 COLLATE utf8mb4_unicode_ci",
    "SET NAMES utf8mb4",
    "SELECT v, @@collation_connection FROM t WHERE id < {n} ORDER BY id",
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
        functions_and_locks,
        migrations,
        bulk_changes,
        the_subquery_of_a_write_locks_current_rows,
        time_and_string_keys,
        copies_keep_their_values,
        list_pages_copy_few_rows,
        random_list_pages,
        concurrent_sessions,
        concurrent_sessions_on_one_database,
    ]
)
