//! `diwan tx explain`: connects to the databases. The logic is in `diwan-tool-tx-explain`.

use std::path::PathBuf;
use std::time::Duration;

use clap::Args;
use diwan_core_terminal::{read_text, replace_control_chars};
use diwan_proxy_db::TableReader;
use diwan_tool_tx_explain::{Connection, Database, Options, QueryError, ResultRow, Zones, explain};
use diwan_wire_mysql::MySqlUrl;
use tokio::runtime::Runtime;
use tokio::time::timeout;

use super::Xid;
use crate::Result;
use crate::api::Api;
use crate::options::DEFAULT_ADMIN;

const NO_RESPONSE: &str = "no response within --request-timeout";

#[derive(Args)]
pub(super) struct Explain {
    #[command(flatten)]
    xid: Xid,
    /// MySQL or MariaDB database of a branch, as mysql://USER@HOST:PORT/DATABASE or a JDBC URL; repeatable
    #[arg(long, value_name = "URL")]
    database: Vec<String>,
    /// File with the password for --database; give one for all URLs, or one for each
    #[arg(long, value_name = "FILE", requires = "database")]
    database_password_file: Vec<PathBuf>,
    /// Table of the undo logs, as in the client's setting client.undo.logTable
    #[arg(long, value_name = "NAME", default_value = "undo_log")]
    undo_table: String,
    /// Time zone of the application's JVM, such as Asia/Shanghai; required if the rows have dates
    #[arg(long)]
    zone: Option<String>,
}

impl Explain {
    pub(super) fn run(self, api: Api) -> Result {
        let urls = self.parse_urls()?;
        let transaction = api.get(&["transactions", &self.xid.xid]).fetch()?;

        let request_timeout = Duration::from_millis(api.node.request_timeout);
        let mut databases = Vec::new();
        for url in urls {
            let database = self.open(&url, request_timeout).map_err(|error| {
                replace_control_chars(&format!("database {}: {error}", url.location))
            });
            databases.push(database?);
        }

        let command_suffix = match api.node.admin.to_argument() {
            admin if admin == DEFAULT_ADMIN => String::new(),
            // A shell would expand the brackets of an IPv6 address.
            admin if admin.contains('[') => format!(" --admin '{admin}'"),
            admin => format!(" --admin {admin}"),
        };
        let report = explain(&transaction, &mut databases, &Options { command_suffix });
        api.node
            .print(&serde_json::to_value(&report)?, || report.to_text());
        Ok(())
    }

    /// Returns the URLs with their passwords. No error repeats a URL, which may have a password.
    fn parse_urls(&self) -> Result<Vec<MySqlUrl>> {
        let mut passwords = Vec::new();
        for file in &self.database_password_file {
            passwords.push(read_text(file)?.trim_end_matches(['\r', '\n']).to_owned());
        }
        if passwords.len() > 1 && passwords.len() != self.database.len() {
            return Err("give --database-password-file once, or once for each --database".into());
        }

        let mut urls = Vec::new();
        for (index, text) in self.database.iter().enumerate() {
            let mut url = MySqlUrl::parse(text)
                .filter(|url| url.location.contains('/'))
                .ok_or("--database must be mysql://USER@HOST:PORT/DATABASE")?;
            if let Some(password) = passwords.get(index).or(passwords.first()) {
                url.password.clone_from(password);
            }
            urls.push(url);
        }
        Ok(urls)
    }

    fn open(&self, url: &MySqlUrl, request_timeout: Duration) -> Result<Database> {
        let zones = Zones::new(self.zone.as_deref(), &url.options)?;
        let runtime = tokio::runtime::Builder::new_current_thread()
            .enable_all()
            .build()?;

        let jdbc_url = format!("jdbc:mysql://{}?{}", url.location, url.options);
        let login = TableReader::connect(&jdbc_url, &url.user, &url.password);
        let reader = runtime.block_on(async { timeout(request_timeout, login).await });
        let session = Box::new(Session {
            reader: Some(reader.map_err(|_| NO_RESPONSE)??),
            runtime,
            request_timeout,
        });
        Ok(Database::new(
            session,
            url.location.clone(),
            &self.undo_table,
            zones,
        )?)
    }
}

/// A read-only snapshot of a database.
struct Session {
    /// `None` after a timeout, because the late response would be taken for that of the next query.
    reader: Option<TableReader>,
    runtime: Runtime,
    request_timeout: Duration,
}

impl Connection for Session {
    fn query(&mut self, sql: &str) -> std::result::Result<Option<Vec<ResultRow>>, QueryError> {
        let mut reader = self.reader.take().ok_or(NO_RESPONSE)?;
        let query = async { timeout(self.request_timeout, reader.query_rows(sql)).await };
        let result = self.runtime.block_on(query).map_err(|_| NO_RESPONSE)?;
        self.reader = Some(reader);

        let values = |row: Vec<_>| row.into_iter().map(|(_, value)| value).collect();
        Ok(result?.map(|rows| rows.into_iter().map(values).collect()))
    }
}
