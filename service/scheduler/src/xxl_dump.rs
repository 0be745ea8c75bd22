//! Imports jobs from an SQL dump of an XXL-JOB database, as written by mysqldump, Navicat or
//! phpMyAdmin.
//!
//! Source: xuxueli/xxl-job:doc/db/tables_xxl_job.sql

use std::collections::{BTreeMap, BTreeSet};

use serde_json::{Value, json};

/// Reason why a file cannot be imported as an XXL-JOB database dump.
#[derive(Debug, thiserror::Error)]
pub enum DumpError {
    #[error("{0}")]
    Syntax(String),
    #[error("the dump contains no rows for the table xxl_job_info")]
    NoJobs,
}

/// A table row, keyed by column name.
type Row = BTreeMap<String, Option<String>>;

/// Returns the jobs of a dump in the form that the admin API accepts. `zone` is the time zone of
/// their cron expressions.
pub fn jobs(dump: &str, zone: Option<&str>) -> Result<Vec<Value>, DumpError> {
    let jobs = convert(&tables(dump).map_err(DumpError::Syntax)?, zone);
    if jobs.is_empty() {
        return Err(DumpError::NoJobs);
    }
    Ok(jobs)
}

fn convert(tables: &BTreeMap<String, Vec<Row>>, zone: Option<&str>) -> Vec<Value> {
    let rows = |table: &str| tables.get(table).map_or(&[][..], Vec::as_slice);
    let text = |row: &Row, column: &str| row.get(column).cloned().flatten().unwrap_or_default();
    let groups = rows("xxl_job_group").iter();
    let apps: BTreeMap<String, String> = groups
        .map(|row| (text(row, "id"), text(row, "app_name")))
        .collect();
    let (mut names, mut taken) = (BTreeMap::new(), BTreeSet::new());
    for row in rows("xxl_job_info") {
        let id = text(row, "id");
        let description = text(row, "job_desc").replace(char::is_control, " ");
        let name = match description.trim() {
            "" => format!("job {id}"),
            name => name.to_owned(),
        };
        let name = if taken.insert(name.clone()) {
            name
        } else {
            format!("{name} ({id})")
        };
        names.insert(id, name);
    }
    let job = |row: &Row| {
        let number = |column: &str| text(row, column).parse::<u64>().unwrap_or_default();
        let or = |column: &str, default: &str| match &*text(row, column) {
            "" => default.to_owned(),
            value => value.to_owned(),
        };
        let when = if row.contains_key("schedule_conf") {
            text(row, "schedule_conf")
        } else {
            // Column used by XXL-JOB up to 2.2.
            text(row, "job_cron")
        };
        let millis = || when.parse::<u64>().map_or(0, |seconds| seconds * 1_000);
        let schedule = match &*or("schedule_type", "CRON") {
            "CRON" if !when.is_empty() => json!({ "cron": when, "zone": zone.unwrap_or("UTC") }),
            "FIX_RATE" => json!({ "every_ms": millis() }),
            "FIX_DELAY" => json!({ "delay_ms": millis() }),
            _ => json!({}),
        };
        let script = match &*or("glue_type", "BEAN") {
            "BEAN" => Value::Null,
            kind => json!({ "type": kind, "source": text(row, "glue_source") }),
        };
        let children = text(row, "child_jobid");
        let children = children.split(',').filter_map(|id| names.get(id.trim()));
        json!({
            "name": names.get(&text(row, "id")),
            "app": apps.get(&text(row, "job_group")),
            "handler": text(row, "executor_handler"),
            "params": text(row, "executor_param"),
            "schedule": schedule,
            "misfire": or("misfire_strategy", "DO_NOTHING"),
            "route": or("executor_route_strategy", "FIRST"),
            "block": or("executor_block_strategy", "SERIAL_EXECUTION"),
            "timeout_ms": number("executor_timeout") * 1_000,
            "retries": number("executor_fail_retry_count"),
            "children": children.collect::<Vec<_>>(),
            "script": script,
            "paused": number("trigger_status") == 0,
        })
    };
    rows("xxl_job_info").iter().map(job).collect()
}

/// A token of an SQL statement.
#[derive(Clone, Debug, PartialEq, Eq)]
enum Token {
    Word(String),
    Text(String),
    Sign(char),
}

/// Returns the tokens of the next statement, or `None` at the end of the file.
fn statement(rest: &mut &str) -> Result<Option<Vec<Token>>, String> {
    let mut tokens = Vec::new();
    loop {
        *rest = rest.trim_start_matches(|sign: char| sign.is_whitespace() || sign == '\u{feff}');
        let Some(first) = rest.chars().next() else {
            return Ok(Some(tokens).filter(|tokens| !tokens.is_empty()));
        };
        let behind = |end: &str, rest: &str| rest.find(end).map_or(rest.len(), |at| at + end.len());
        if first == '#' || rest.starts_with("-- ") || rest.starts_with("--\n") {
            *rest = &rest[behind("\n", rest)..];
        } else if rest.starts_with("/*") {
            *rest = &rest[behind("*/", rest)..];
        } else if matches!(first, '\'' | '"' | '`') {
            let (text, length) = quoted(rest, first)?;
            tokens.push(match first {
                '`' => Token::Word(text),
                _ => Token::Text(text),
            });
            *rest = &rest[length..];
        } else {
            let is_word = |sign: char| sign.is_alphanumeric() || "_.-+@$".contains(sign);
            let length = rest.find(|sign| !is_word(sign)).unwrap_or(rest.len());
            if length == 0 {
                *rest = &rest[first.len_utf8()..];
                if first == ';' {
                    return Ok(Some(tokens));
                }
                tokens.push(Token::Sign(first));
            } else {
                tokens.push(Token::Word(rest[..length].to_owned()));
                *rest = &rest[length..];
            }
        }
    }
}

/// Reads a quoted string. Returns its value and its length in bytes, including the quotes.
fn quoted(input: &str, quote: char) -> Result<(String, usize), String> {
    let mut text = String::new();
    let mut signs = input.char_indices().skip(1).peekable();
    while let Some((at, sign)) = signs.next() {
        if sign == '\\' && quote != '`' {
            text.extend(signs.next().map(|(_, escaped)| match escaped {
                'n' => '\n',
                'r' => '\r',
                't' => '\t',
                '0' => '\0',
                other => other,
            }));
        } else if sign != quote {
            text.push(sign);
        } else if signs.next_if(|(_, next)| *next == quote).is_some() {
            text.push(quote);
        } else {
            return Ok((text, at + 1));
        }
    }
    let begins: String = input.chars().take(30).collect();
    Err(format!("unterminated quoted string in the dump: {begins}"))
}

/// Returns the rows of each table, keyed by lower-case table name.
fn tables(mut dump: &str) -> Result<BTreeMap<String, Vec<Row>>, String> {
    let mut columns: BTreeMap<String, Vec<String>> = BTreeMap::new();
    let mut tables: BTreeMap<String, Vec<Row>> = BTreeMap::new();
    while let Some(tokens) = statement(&mut dump)? {
        let word = |at: usize| match tokens.get(at) {
            Some(Token::Word(word)) => word.to_ascii_lowercase(),
            _ => String::new(),
        };
        let Some(begin) = tokens.iter().position(|token| *token == Token::Sign('(')) else {
            continue;
        };
        // The table name may be qualified with a schema.
        let name = match begin.checked_sub(1).map(&word).as_deref() {
            Some("values" | "value") if begin > 1 => word(begin - 2),
            Some(name) => name.to_owned(),
            None => continue,
        };
        let name = name.rsplit('.').next().unwrap_or_default().to_owned();
        match (&*word(0), &*word(1)) {
            ("create", "table") => {
                columns.insert(name, defined(&tokens[begin..]));
            }
            ("insert" | "replace", _) => {
                let mut lists = lists(&tokens[begin..]).into_iter();
                let is_named = word(begin - 1) != "values" && word(begin - 1) != "value";
                let names = if is_named {
                    let names = lists.next().unwrap_or_default().into_iter();
                    names
                        .flatten()
                        .map(|name| name.to_ascii_lowercase())
                        .collect()
                } else {
                    columns.get(&name).cloned().unwrap_or_default()
                };
                let rows = lists.map(|row| names.iter().cloned().zip(row).collect());
                tables.entry(name).or_default().extend(rows);
            }
            _ => {}
        }
    }
    Ok(tables)
}

/// Returns the column names in a definition such as `(a int, b text, PRIMARY KEY (a))`.
fn defined(tokens: &[Token]) -> Vec<String> {
    let (mut depth, mut is_first, mut names) = (0, false, Vec::new());
    for token in tokens {
        match token {
            Token::Sign('(') => {
                depth += 1;
                is_first = depth == 1;
                continue;
            }
            Token::Sign(')') => depth -= 1,
            Token::Sign(',') if depth == 1 => {
                is_first = true;
                continue;
            }
            Token::Word(word) if is_first => {
                let word = word.to_ascii_lowercase();
                let keys = ["primary", "key", "unique", "index", "constraint"];
                if !keys.contains(&&*word) {
                    names.push(word);
                }
            }
            _ => {}
        }
        is_first = false;
    }
    names
}

/// Returns the values in each parenthesized list.
fn lists(tokens: &[Token]) -> Vec<Vec<Option<String>>> {
    let mut lists = Vec::new();
    let mut list: Option<Vec<Option<String>>> = None;
    for token in tokens {
        match (token, &mut list) {
            (Token::Sign('('), None) => list = Some(Vec::new()),
            (Token::Sign(')'), Some(_)) => lists.extend(list.take()),
            (Token::Text(text), Some(list)) => list.push(Some(text.clone())),
            // `_binary '...'` is one value.
            (Token::Word(word), Some(list)) if !word.starts_with('_') => {
                list.push((!word.eq_ignore_ascii_case("null")).then(|| word.clone()));
            }
            _ => {}
        }
    }
    lists
}

#[cfg(test)]
mod tests {
    use proptest::prelude::*;

    use super::*;

    const DUMP: &str = r#"-- MySQL dump
/*!40101 SET NAMES utf8mb4 */;
CREATE TABLE `xxl_job_group` (`id` int(11) NOT NULL, `app_name` varchar(64) COMMENT 'a, b', PRIMARY KEY (`id`)) ENGINE=InnoDB;
INSERT INTO `xxl_job_group` VALUES (1,'bank'),(2,'it''s; new');
INSERT INTO xxl_job.xxl_job_info (`id`, job_group, job_desc, schedule_type, schedule_conf, executor_handler, executor_param, child_jobid, trigger_status, glue_type, glue_source, executor_timeout)
VALUES (7, 1, 'Interest', 'CRON', '0 0 2 * * ?', 'interest', 'a\'b\nc', '8,9', 1, 'BEAN', NULL, 30),
 (8, 2, 'Interest', 'FIX_RATE', '5', 'poll', NULL, NULL, 0, 'GLUE_SHELL', 'echo "(1)"', 0);
"#;

    #[test]
    fn jobs_of_xxl_job_are_taken_over() {
        let jobs = convert(&tables(DUMP).unwrap(), Some("Asia/Shanghai"));
        assert_eq!(jobs.len(), 2);
        let (first, second) = (&jobs[0], &jobs[1]);
        assert_eq!(first["name"], "Interest");
        assert_eq!(first["app"], "bank");
        assert_eq!(first["params"], "a'b\nc");
        assert_eq!(first["schedule"]["zone"], "Asia/Shanghai");
        assert_eq!(first["children"], json!(["Interest (8)"]));
        assert_eq!(
            (&first["paused"], &first["timeout_ms"]),
            (&json!(false), &json!(30_000))
        );
        assert_eq!(
            (&second["app"], &second["paused"]),
            (&json!("it's; new"), &json!(true))
        );
        assert_eq!(second["schedule"], json!({ "every_ms": 5_000 }));
        assert_eq!(second["script"]["source"], "echo \"(1)\"");
        assert!(
            tables("INSERT INTO a VALUES ('x")
                .unwrap_err()
                .contains("quote")
        );
    }

    proptest! {
        #[test]
        fn any_file_is_read(text in ".*", tail in "[(),;'`\"\\\\a ]*") {
            let _ = tables(&format!("{text}{tail}"));
            let _ = tables(&format!("INSERT INTO xxl_job_info VALUES {tail}"));
        }
    }
}
