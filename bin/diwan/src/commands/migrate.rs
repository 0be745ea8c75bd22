//! `diwan migrate`, whose arguments and logic are in the crate `diwan-tool-migrate`.

use std::process::ExitCode;

use diwan_proxy_db::{ReadError, TableReader};
use diwan_tool_migrate::DatabaseLogin;
pub(super) use diwan_tool_migrate::Migrate;
use diwan_wire_xxl::{Database, Row, Table};

use super::{Result, RunCommand};

impl RunCommand for Migrate {
    const ABOUT: &'static str =
        "Move the data of Nacos, Apollo, RocketMQ or XXL-JOB to Diwan, without downtime";

    fn run(self) -> Result<ExitCode> {
        let read = async |login| Ok(read_xxl_database(&login).await?);
        Ok(crate::exit_code(crate::block_on(self.execute(read))??))
    }
}

async fn read_xxl_database(login: &DatabaseLogin) -> std::result::Result<Database, ReadError> {
    let mut reader = TableReader::connect(&login.url, &login.user, &login.password).await?;
    let mut database = Database::default();
    for table in Table::ALL {
        let limit = if table.is_imported() { "" } else { " LIMIT 1" };
        let rows = reader
            .query_rows(&format!("SELECT * FROM {}{limit}", table.name()))
            .await?;

        let rows = rows.unwrap_or_default().into_iter().map(|row| {
            let text = |(name, value): (String, Option<Vec<u8>>)| {
                Some((
                    name.to_lowercase(),
                    String::from_utf8_lossy(&value?).into_owned(),
                ))
            };
            row.into_iter().filter_map(text).collect::<Row>()
        });

        if table.is_imported() {
            database.rows.insert(table, rows.collect());
        } else if rows.len() > 0 {
            database.skipped_tables.insert(table);
        }
    }

    Ok(database)
}
