//! Seeded generator of statements on the tables of the bank.

/// The columns of `account`.
const COLUMNS: [&str; 10] = [
    "id", "owner", "title", "code", "kind", "balance", "small", "rate", "opened", "clock",
];

/// Expressions whose values are compared exactly. Groups use only these, because a server may
/// return any one of several equal strings.
const EXACT_VALUES: [&str; 12] = [
    "id",
    "code",
    "kind",
    "balance",
    "small",
    "opened",
    "clock",
    "id % 5",
    "YEAR(opened)",
    "LEFT(code, 1)",
    "CONCAT(code, id % 2)",
    "IF(small > 1, kind, code)",
];

const AGGREGATES: &[&str] = &[
    "COUNT(*)",
    "COUNT(owner)",
    "SUM(small)",
    "SUM(balance)",
    "AVG(balance)",
    "AVG(small)",
    "MIN(balance)",
    "MAX(opened)",
    "MIN(clock)",
    "MAX(small)",
    "MIN(code)",
    "MAX(kind)",
    "BIT_XOR(small)",
    "IFNULL(SUM(balance), 0)",
    "COALESCE(MAX(small), 0) + 2 * COUNT(*)",
    "SUM(balance) * 2 - 1.5",
    "COUNT(*) > 3",
    "SUM(small) <= MAX(id)",
    "(SUM(id) + 1) * 3",
    "SUM(rate) - 1",
    "IFNULL(MIN(balance), -1)",
    "MAX(id) - 300",
    "MAX(id)",
    "MIN(opened)",
    "AVG(rate)",
    "AVG(small) * 30000",
    "SUM(balance) / COUNT(*)",
    "SUM(balance) / (COUNT(small) - 2) * 3",
    "SUM(small) / SUM(balance)",
    "SUM(rate) / COUNT(*)",
    "ROUND(AVG(balance), 2)",
    "ROUND(AVG(small) / 7 + 1, 6)",
    "IF(COUNT(*) > 3, SUM(small), -1)",
    "SUM(small) / NULLIF(COUNT(*), 2)",
    "CASE WHEN SUM(balance) > 0 THEN 1 WHEN COUNT(*) > 2 THEN 2.5 END",
    "CASE WHEN AVG(small) > 66.66666 THEN MAX(id) ELSE COUNT(*) / 3 END",
    "MAX(small) - MIN(small)",
    "-MAX(id)",
    "SUM(id) IS NULL",
];

const CONDITIONS: &[&str] = &[
    "1 = 1",
    "id = 7",
    "id IN (1, 2, 9)",
    "id BETWEEN 5 AND 8",
    "owner = 'A'",
    "balance > 0",
    "small IS NULL",
    "id = 3 OR owner = 'e'",
    "kind <> 'z'",
    "id > 1000",
    "title LIKE 'a%'",
    "NOT (id < 20)",
    "id = '4'",
    "id = 5.0",
    "opened >= '2026-06-01'",
    "id < 0",
];

/// The randomly chosen parts of a query on `account`.
struct QueryParts {
    condition: &'static str,
    /// The direction of the first sort key.
    direction: &'static str,
    limit: String,
    first_expr: &'static str,
    second_expr: &'static str,
}

/// A seeded pseudo-random number generator.
pub struct StatementGenerator(pub u64);

impl StatementGenerator {
    pub fn below(&mut self, end: u64) -> u64 {
        self.0 = self
            .0
            .wrapping_mul(6_364_136_223_846_793_005)
            .wrapping_add(1_442_695_040_888_963_407);
        (self.0 >> 33) % end
    }

    pub fn pick<'a>(&mut self, items: &[&'a str]) -> &'a str {
        items[self.below(items.len() as u64) as usize]
    }

    pub fn account_row(&mut self, id: u64) -> String {
        let names = [
            "'a'", "'A'", "'á'", "'e'", "'É'", "'z'", "'Z'", "''", "'_'", "'0'", "'b c'", "'ß'",
            "'ss'", "NULL", "'a '", "'Ω'",
        ];

        let balance = format!(
            "{}.{:08}",
            self.below(2000) as i64 - 1000,
            self.below(3) * 12_345_678
        );
        let opened = format!(
            "'2026-{:02}-{:02} 10:00:00.{:03}'",
            self.below(12) + 1,
            self.below(28) + 1,
            self.below(3)
        );
        let clock = format!("'{}{:02}:00:00'", self.pick(&["", "-"]), self.below(200));

        format!(
            "({id}, {}, {}, {}, {}, {}, {}, {}, {opened}, {clock})",
            self.pick(&names),
            self.pick(&names),
            // A server may return any one of several strings that differ only in trailing spaces.
            self.pick(&names[..14]),
            self.pick(&["'z'", "'b'", "'a'", "NULL"]),
            if self.below(10) == 0 {
                "NULL".to_owned()
            } else {
                balance
            },
            self.pick(&["0", "1", "200", "255", "NULL"]),
            self.pick(&["0.5", "-0.25", "1e20", "3", "NULL"]),
        )
    }

    /// Returns a query with a deterministic result, and whether that result is ordered.
    pub fn random_query(&mut self) -> (String, bool) {
        let parts = self.query_parts();

        // The width of each range is the weight of that kind of query.
        match self.below(41) {
            36.. => (self.nested_query(), true),
            34.. => self.distinct_groups_query(parts),
            30.. => (self.union_query(), true),
            26.. => (self.cross_shard_query(), true),
            20.. => (self.alias_query(), true),
            12.. => (self.join_query(), true),
            5 | 6 => (self.having_query(parts), true),
            variant => self.basic_query(variant, parts),
        }
    }

    fn query_parts(&mut self) -> QueryParts {
        let condition = self.pick(CONDITIONS);
        let direction = self.pick(&["", " DESC", " ASC"]);
        let limit = match self.below(4) {
            0 => format!(" LIMIT {}, {}", self.below(9), self.below(20)),
            2 => format!(" LIMIT {} OFFSET {}", self.below(20), self.below(9)),
            1 => format!(" LIMIT {}", self.below(20)),
            _ => String::new(),
        };
        let first_expr = self.pick(AGGREGATES);
        let second_expr = self.pick(AGGREGATES);
        QueryParts {
            condition,
            direction,
            limit,
            first_expr,
            second_expr,
        }
    }

    /// Returns a query for the distinct results of groups, and whether its result is ordered.
    fn distinct_groups_query(&mut self, parts: QueryParts) -> (String, bool) {
        let QueryParts {
            condition,
            first_expr,
            second_expr,
            ..
        } = parts;
        let key = self.pick(&EXACT_VALUES);
        let order = self.pick(&["", " ORDER BY 1", " ORDER BY 2 DESC, 1"]);

        // MariaDB treats the averages 14 / 2 and 7 / 1 as distinct.
        let first_expr = if first_expr.starts_with("AVG") {
            second_expr
        } else {
            first_expr
        };
        let first_expr = if first_expr.starts_with("AVG") {
            "MAX(id)"
        } else {
            first_expr
        };
        (
            format!(
                "SELECT DISTINCT {first_expr} x, COUNT(*) y FROM account WHERE {condition} GROUP BY {key}{order}"
            ),
            !order.is_empty() && !order.ends_with("BY 1"),
        )
    }

    /// Returns an ordered query with groups, which HAVING may filter.
    fn having_query(&mut self, parts: QueryParts) -> String {
        let QueryParts {
            condition,
            direction,
            limit,
            first_expr,
            second_expr,
        } = parts;
        let key = self.pick(&EXACT_VALUES);
        let number = self.below(300) as i64 - 100;
        let having = match self.below(12) {
            0 => format!(" HAVING SUM(small) > {number} AND COUNT(*) < 9"),
            1 => format!(" HAVING x BETWEEN {number} AND 1000.5 AND 1 <= MAX(id)"),
            2 => format!(" HAVING x > {number} OR COUNT(*) IN (1, 3)"),
            3 => " HAVING x IS NULL OR NOT AVG(small) > 66.66666".to_owned(),
            4 => format!(" HAVING x / COUNT(*) <> {number} AND COUNT(DISTINCT small) > 1"),
            5 => format!(" HAVING {first_expr} > {second_expr}"),
            6 => format!(" HAVING ROUND(AVG(balance)) NOT BETWEEN {number} AND 100"),
            _ => String::new(),
        };

        format!(
            "SELECT {key} k, SUM(balance) x, {first_expr}, {second_expr} FROM account WHERE {condition} GROUP BY {key}{having} \
             ORDER BY {key}{direction}{limit}"
        )
    }

    /// Returns the query of the template with the number `variant`, and whether its result is
    /// ordered.
    fn basic_query(&mut self, variant: u64, parts: QueryParts) -> (String, bool) {
        let QueryParts {
            condition,
            direction,
            limit,
            first_expr,
            second_expr,
        } = parts;

        match variant {
            0 => (format!("SELECT * FROM account WHERE {condition}"), false),
            // Sorting by columns that may not be in the result.
            1 | 2 => {
                let first = self.pick(&COLUMNS);
                let second = self.pick(&COLUMNS);
                (
                    format!(
                        "SELECT id, {first} x FROM account WHERE {condition} ORDER BY {first}{direction}, {second}, id{limit}"
                    ),
                    true,
                )
            }
            3 => (
                format!(
                    "SELECT a.* FROM account a WHERE {condition} ORDER BY {}{direction}, id{limit}",
                    self.pick(&COLUMNS)
                ),
                true,
            ),
            // Aggregates, without and with groups.
            4 => (
                format!("SELECT {first_expr}, {second_expr} FROM account WHERE {condition}"),
                true,
            ),
            7 => (
                format!(
                    "SELECT COUNT(*) c, {first_expr} FROM account WHERE {condition} GROUP BY {}",
                    self.pick(&COLUMNS)
                ),
                false,
            ),
            // DISTINCT rows and DISTINCT aggregates.
            8 => {
                let first = self.pick(&EXACT_VALUES[1..7]);
                let second = self.pick(&EXACT_VALUES[..7]);
                (
                    format!(
                        "SELECT DISTINCT {first}, {second} x FROM account WHERE {condition} ORDER BY {first}{direction}, x{limit}"
                    ),
                    true,
                )
            }
            9 => {
                let function = self.pick(&["COUNT", "SUM", "AVG"]);
                (
                    format!(
                        "SELECT {function}(DISTINCT small){}, COUNT(DISTINCT {}) FROM account WHERE {condition}{limit}",
                        self.pick(&["", " + 1", " / COUNT(*)", ", SUM(small)"]),
                        self.pick(&COLUMNS)
                    ),
                    true,
                )
            }
            // A join and correlated subqueries on the sharding key.
            10 => (
                format!(
                    "SELECT a.id, e.amount, c.rate FROM account a LEFT JOIN entry e ON a.id = e.account_id AND e.amount > 5 \
                     LEFT JOIN currency c ON c.code = e.currency ORDER BY a.id{direction}, e.id{limit}"
                ),
                true,
            ),
            _ => (
                format!(
                    "SELECT id, (SELECT SUM(amount) FROM entry e WHERE e.account_id = a.id) s FROM account a WHERE EXISTS \
                     (SELECT 1 FROM entry e WHERE e.account_id = a.id AND amount > {}) ORDER BY s{direction}, id{limit}",
                    self.below(20)
                ),
                true,
            ),
        }
    }

    /// Returns a query in which aliases shadow column names in every clause.
    fn alias_query(&mut self) -> String {
        let names = ["id", "small", "balance", "opened", "x", "y"];
        let values = [
            "a.id",
            "small",
            "a.balance",
            "opened",
            "id % 3",
            "small + 1",
            "a.id * 2",
            "YEAR(opened)",
            "-balance",
            "1",
            "IFNULL(small, 9)",
            "code = 'a'",
        ];
        let aggregates = [
            "COUNT(*)",
            "SUM(a.small)",
            "MAX(a.id)",
            "MIN(balance)",
            "AVG(small)",
            "SUM(id) + 1",
            "MAX(id) - MIN(id)",
            "COUNT(DISTINCT small)",
        ];

        let first_expr = self.pick(&values);
        let second_expr = self.pick(&values);
        let third_expr = self.pick(&values);
        let first_alias = self.pick(&names);
        let second_alias = self.pick(&names);
        let condition = self.pick(&[
            "1 = 1",
            "a.id < 40",
            "small > 0",
            "a.id IN (1, 2, 3, 4)",
            "a.id = 11",
        ]);

        let mut distinct = self.pick(&["", "DISTINCT "]);
        // MariaDB ignores the offset of a LIMIT when the only row is constant.
        if [first_expr, second_expr, third_expr] == ["1"; 3] {
            distinct = "";
        }
        let order = match self.below(4) {
            0 => format!("{first_alias}, 1, 2, 3"),
            1 => format!("{second_expr} DESC, 1, 2, 3"),
            2 => "3 DESC, 2, 1".to_owned(),
            _ => format!("{second_alias} DESC, {first_alias}, 1, 2, 3"),
        };
        let limit = self.pick(&["", " LIMIT 7", " LIMIT 3, 9", " LIMIT 0"]);

        match self.below(4) {
            // Plain rows.
            0 | 1 => format!(
                "SELECT {distinct}{first_expr} AS {first_alias}, {second_expr} {second_alias}, {third_expr} FROM account a WHERE {condition} ORDER BY {order}{limit}"
            ),
            // Groups.
            2 => {
                let sum = self.pick(&aggregates);
                let other = self.pick(&aggregates);
                // With DISTINCT, MariaDB 10.11 adds trailing NULL rows to the preceding group.
                let first_expr = if first_expr == "-balance" {
                    "balance"
                } else {
                    first_expr
                };
                let having = self.pick(&["", " HAVING COUNT(*) > 2", " HAVING y > 3"]);
                let order = self.pick(&[
                    "1",
                    "x DESC",
                    "y, x",
                    "2 DESC, 1",
                    "COUNT(*), x",
                    "3, 1",
                    "MAX(id) - COUNT(*), 1",
                ]);
                format!(
                    "SELECT {first_expr} AS x, {sum} AS y, {other} FROM account a WHERE {condition} GROUP BY {first_expr}{having} ORDER BY {order}{limit}"
                )
            }
            // A join with a derived table whose columns have the names of real ones.
            _ => {
                let with = "WITH s AS (SELECT account_id, COUNT(*) n, SUM(amount) t FROM entry GROUP BY account_id)";
                let from = self.pick(&[
                    "account a JOIN s ON s.account_id = a.id",
                    "account a LEFT JOIN s ON s.account_id = a.id",
                    "s JOIN account a ON s.account_id = a.id AND a.small > 1",
                    "account a JOIN (SELECT account_id id, amount t FROM entry) s USING (id)",
                    "account a NATURAL JOIN (SELECT account_id id, amount t FROM entry) s",
                ]);
                format!("{with} SELECT COUNT(*), SUM(s.t), MAX(a.id) FROM {from} WHERE {condition}")
            }
        }
    }

    /// Returns a query that appears to be computable per shard but is not.
    fn cross_shard_query(&mut self) -> String {
        let id = self.below(9);
        let join_condition = self.pick(&["x.small = y.small", "x.id = y.id", "x.id = y.small"]);
        let key = self.pick(&[
            "a.id",
            "e.account_id",
            "e.id",
            "a.id, e.amount",
            "e.account_id, e.currency",
        ]);
        let join_kind = self.pick(&["JOIN", "LEFT JOIN", "RIGHT JOIN"]);
        let value = self.pick(&[
            "SUM(a.small) / COUNT(*)",
            "COUNT(*) > 1",
            "COUNT(DISTINCT e.amount), SUM(a.small)",
            "COUNT(*)",
        ]);

        match self.below(8) {
            // Self-joins of a common table expression.
            0 => format!(
                "WITH s AS (SELECT id, small FROM account) SELECT COUNT(*), SUM(x.id) FROM s x JOIN s y ON {join_condition}"
            ),
            1 => format!(
                "WITH s AS (SELECT id, small FROM account) SELECT COUNT(*) FROM s x, s y WHERE x.id = {id} AND y.id = 7"
            ),
            // Groups of a join, by keys that may or may not contain the sharding key.
            2 | 3 => format!(
                "SELECT {key}, {value} FROM account a {join_kind} entry e ON a.id = e.account_id GROUP BY {key} ORDER BY 1, 2, 3 LIMIT {}",
                self.below(99)
            ),
            // A window over all shards, below a filter that selects only one shard.
            4 => format!(
                "SELECT * FROM (SELECT id, ROW_NUMBER() OVER (ORDER BY id) n FROM account) d WHERE d.id = {id}"
            ),
            5 => format!(
                "SELECT DISTINCT {value} FROM account a {join_kind} entry e ON a.id = e.account_id GROUP BY {key} ORDER BY 1, 2"
            ),
            6 => {
                // GROUP BY prefers the column `id` to the alias.
                let name = self.pick(&["id", "x", "small"]);
                format!(
                    "SELECT small AS {name}, COUNT(*) FROM account GROUP BY {name} ORDER BY 1, 2"
                )
            }
            _ => format!(
                "SELECT COUNT(*), SUM(d.n) FROM (SELECT {key} k, COUNT(*) n FROM account a {join_kind} entry e ON a.id = e.account_id GROUP BY {key}) d \
                 JOIN account b ON b.id = d.k"
            ),
        }
    }

    fn union_query(&mut self) -> String {
        let id = self.below(50);
        let selects = [
            format!("SELECT id, small x FROM account WHERE id = {id}"),
            format!("SELECT id, small FROM account WHERE small > {id}"),
            "SELECT a.id, a.small FROM account a JOIN entry e ON a.id = e.account_id".to_owned(),
            "SELECT b.id, b.small FROM account b WHERE b.id IN (1, 2, 30)".to_owned(),
            "SELECT account_id, amount FROM entry".to_owned(),
            format!("SELECT MAX(id), small FROM account WHERE id = {id} GROUP BY small"),
        ];

        let mut pick = || selects[self.below(selects.len() as u64) as usize].clone();
        let first_expr = pick();
        let second_expr = pick();
        let third_expr = pick();
        let sets = [
            self.pick(&["UNION", "UNION ALL"]),
            self.pick(&["UNION", "UNION ALL"]),
        ];
        let more = match self.below(2) {
            0 => String::new(),
            _ => format!(" {} ({third_expr})", sets[1]),
        };

        let order = self.pick(&["1, 2", "id DESC, 2", "2, id", "2 DESC, 1 LIMIT 5, 9"]);
        format!(
            "{first_expr} {} {second_expr}{more} ORDER BY {order}",
            sets[0]
        )
    }

    /// Returns a query with subqueries or windows.
    fn nested_query(&mut self) -> String {
        let inner_condition = self.pick(&[
            "1 = 1",
            "e.amount > 20",
            "e.account_id = 7",
            "e.id < 0",
            "e.currency = 'EUR'",
            "e.id = a.id",
            "e.amount = a.small",
        ]);
        let value = self.pick(&[
            "e.amount",
            "e.account_id",
            "e.id % 7",
            "NULLIF(e.amount, 3)",
        ]);

        let aggregate = self.pick(&["MAX", "AVG", "SUM", "COUNT", "0.5 * AVG", "MIN"]);
        let column = self.pick(&["a.id", "a.small", "a.balance"]);
        let not = self.pick(&["", "NOT "]);
        let other_column = self.pick(&["opened", "code", "kind", "clock", "rate", "owner"]);

        // Most variants are a condition with a subquery. The last two are complete queries.
        let condition = match self.below(8) {
            0 => format!("{column} {not}IN (SELECT {value} FROM entry e WHERE {inner_condition})"),
            1 => format!(
                "{column} > (SELECT {aggregate}({value}) FROM entry e WHERE {inner_condition})"
            ),
            2 => format!("{not}EXISTS (SELECT * FROM entry e WHERE {inner_condition})"),
            3 => format!(
                "{column} >= {} (SELECT {value} FROM entry e WHERE {inner_condition})",
                self.pick(&["ALL", "ANY"])
            ),
            4 => format!(
                "a.{other_column} {not}IN (SELECT b.{other_column} FROM account b WHERE b.id < 9)"
            ),
            5 => format!("a.{other_column} = (SELECT MAX(b.{other_column}) FROM account b)"),
            6 => {
                let partition = self.pick(&["PARTITION BY account_id", "PARTITION BY amount", ""]);
                return format!(
                    "SELECT id, SUM(amount) OVER ({partition} ORDER BY id) s FROM entry ORDER BY s, id LIMIT 30"
                );
            }
            _ => {
                let join_kind = self.pick(&["JOIN", "LEFT JOIN", "RIGHT JOIN"]);
                let filter = self.pick(&[
                    "a.id < 9",
                    "b.small > 1",
                    "b.id IS NULL",
                    "IFNULL(a.small, 0) = 0",
                ]);
                let clause = self.pick(&["WHERE", "AND"]);
                return format!(
                    "SELECT a.id, b.id, b.{other_column} FROM account a {join_kind} account b ON a.{other_column} = b.{other_column} AND a.id > b.id {clause} {filter} ORDER BY 1, 2"
                );
            }
        };

        format!("SELECT a.id FROM account a WHERE {condition} ORDER BY 1")
    }

    /// Returns an arbitrary join, whose rows may or may not be colocated.
    fn join_query(&mut self) -> String {
        let join_conditions = [
            "a.id = e.account_id",
            "a.id = e.id",
            "e.account_id = a.id AND e.amount > 9",
            "a.id = e.account_id AND e.account_id = 5",
            "a.id = e.account_id AND a.id IN (5, 6)",
            "a.small = e.amount",
        ];

        let third_tables = [
            ("account b", "b.id = a.id"),
            ("account b", "b.id = e.account_id"),
            ("account b", "b.id = e.id"),
            ("account b", "b.id = 7"),
            ("account b", "b.id = a.id AND b.id = e.account_id"),
            ("account b", "b.small = a.small AND b.id = e.account_id"),
            ("currency b", "b.code = e.currency"),
            ("currency b", "b.rate < 2"),
            (
                "(SELECT account_id id, SUM(amount) s FROM entry GROUP BY account_id) b",
                "b.id = a.id",
            ),
            ("(SELECT * FROM account WHERE id = 5) b", "b.id = a.id"),
            (
                "(SELECT DISTINCT account_id id FROM entry) b",
                "b.id = e.account_id",
            ),
            (
                "(SELECT id, small FROM account) b",
                "b.id = e.account_id AND b.small > 0",
            ),
        ];

        let filters = [
            "1 = 1",
            "a.id = 5",
            "e.account_id = 5",
            "e.account_id IN (4, 5, 10)",
            "a.id = e.account_id",
            "e.id IS NULL",
            "a.id = 5 OR e.account_id = 6",
            "a.id IN (SELECT account_id FROM entry WHERE amount > 3)",
            "a.id NOT IN (SELECT account_id FROM entry WHERE amount > 3)",
            "EXISTS (SELECT 1 FROM entry f WHERE f.account_id = a.id AND f.account_id = 5)",
            "NOT EXISTS (SELECT 1 FROM entry f WHERE f.account_id = a.id)",
            "a.small = (SELECT MAX(small) FROM account c WHERE c.id = a.id)",
            "e.amount = (SELECT MAX(amount) FROM entry f WHERE f.account_id = e.account_id)",
            "a.id < 9 AND e.account_id > 6",
            "(a.id, e.currency) IN ((5, 'EUR'), (7, 'USD'))",
            "a.id = e.account_id AND e.account_id = 7",
        ];

        let join_kinds = ["JOIN", "LEFT JOIN", "RIGHT JOIN", "JOIN"];
        let first_join = self.pick(&join_kinds);
        let second_join = self.pick(&join_kinds);
        let join_condition = self.pick(&join_conditions);
        let third_join = match self.below(3) {
            0 => String::new(),
            1 => {
                let (table, third_condition) =
                    third_tables[self.below(third_tables.len() as u64) as usize];
                format!(" {second_join} {table} ON {third_condition}")
            }
            // Nest a join inside the nullable side.
            _ => {
                let third_condition = self.pick(&[
                    "b.id = e.account_id",
                    "b.id = e.account_id AND b.id = 5",
                    "b.id = e.id",
                ]);
                let condition = self.pick(&filters);
                return format!(
                    "SELECT COUNT(*), SUM(a.id), SUM(e.id), SUM(b.id) FROM account a {first_join} (entry e {second_join} account b ON {third_condition}) ON {join_condition} WHERE {condition}"
                );
            }
        };

        let condition = self.pick(&filters);
        format!(
            "SELECT COUNT(*), SUM(a.id), SUM(e.id), SUM(a.balance) FROM account a {first_join} entry e ON {join_condition}{third_join} WHERE {condition}"
        )
    }

    /// Returns a statement that changes rows. Each arm is one equally likely template.
    pub fn random_write(&mut self) -> String {
        let id = self.below(80);

        match self.below(19) {
            // Simple writes, with and without the sharding key.
            0 => format!(
                "UPDATE account SET balance = balance + {} WHERE id = {id}",
                self.below(9)
            ),
            1 => format!(
                "UPDATE account SET small = 7 WHERE owner = {}",
                self.pick(&["'a'", "'E'", "'none'"])
            ),
            2 => format!("DELETE FROM entry WHERE account_id = {id}"),
            3 => format!("DELETE FROM account WHERE id IN ({id}, {})", self.below(80)),
            4 => format!(
                "REPLACE INTO account VALUES {}, {}",
                self.account_row(id),
                self.account_row(id + 100)
            ),

            // INSERT ... SELECT, and upserts.
            6 => format!(
                "INSERT INTO account (id, small, owner) SELECT id + 600, 5, owner FROM account WHERE id = {id}"
            ),
            7 => format!(
                "INSERT IGNORE INTO account SELECT * FROM account WHERE small = {}",
                self.below(3)
            ),
            8 => format!(
                "INSERT INTO account (id, small) VALUES ({id}, 1), ({}, 2) ON DUPLICATE KEY UPDATE small = 3, balance = balance + 1",
                id + 1
            ),

            // Writes that join tables.
            9 => format!(
                "UPDATE account a JOIN entry e ON a.id = e.account_id SET a.balance = 5 WHERE e.amount = {}",
                self.below(30)
            ),
            10 => format!(
                "DELETE e FROM entry e JOIN account a ON a.id = e.account_id WHERE a.small = {}",
                self.below(9)
            ),

            // The generator's state serves as a new ID.
            11 => format!(
                "INSERT INTO entry (id, account_id, amount) SELECT id + {}, id, small FROM account WHERE small > 100 AND id < 30",
                self.0 >> 20
            ),
            12 => format!("INSERT INTO account SET small = 4, id = {}", id + 200),

            // A broadcast table, and an assignment that leaves the sharding key unchanged.
            13 => format!(
                "UPDATE currency SET rate = rate + 1 WHERE code = {}",
                self.pick(&["'EUR'", "'USD'", "'x'"])
            ),
            14 => format!("UPDATE account SET id = id WHERE id = {id}"),

            // Writes with subqueries, or with ORDER BY and LIMIT.
            15 => format!(
                "DELETE FROM account WHERE id IN (SELECT account_id FROM entry WHERE amount = {})",
                self.below(30)
            ),
            16 => format!(
                "UPDATE account SET small = 4 WHERE id > {id} ORDER BY owner DESC, id LIMIT {}",
                self.below(9)
            ),
            17 => format!(
                "DELETE FROM entry WHERE id IN (SELECT small FROM account WHERE id < {id}) ORDER BY amount, id LIMIT 2"
            ),
            18 => format!(
                "UPDATE entry SET amount = (SELECT COUNT(*) FROM account WHERE id > {id}) WHERE id < 9"
            ),

            _ => format!(
                "INSERT INTO entry VALUES ({}, {id}, {}, 'EUR')",
                self.0 >> 20,
                self.below(30)
            ),
        }
    }
}
