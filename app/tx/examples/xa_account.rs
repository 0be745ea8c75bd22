//! An account in MySQL or MariaDB that takes part in global transactions with ordinary SQL.
//!
//! ```text
//! cargo run -p diwan-app-tx --features mysql --example xa_account 127.0.0.1:8091 mysql://root@127.0.0.1/test
//! ```
//!
//! Each input line is `XID CENTS PAUSE_MS`, and adds the cents to row 1 of the table `xa_account`.
//! The XID `-` selects a local transaction. The output line is `ok` or the error.

use std::error::Error;
use std::time::Duration;

use diwan_app_tx::{TxClient, TxOptions, XaPool, in_transaction};
use sqlx::mysql::MySqlPoolOptions;

async fn add_cents(pool: &XaPool, cents: i64, pause: Duration) -> Result<(), Box<dyn Error>> {
    let mut transaction = pool.begin().await?;
    sqlx::query("UPDATE xa_account SET cents = cents + ? WHERE id = 1 AND ? <> 0")
        .bind(cents)
        .bind(cents)
        .execute(&mut *transaction)
        .await?;

    tokio::time::sleep(pause).await;
    Ok(transaction.commit().await?)
}

fn main() -> Result<(), Box<dyn Error>> {
    let arguments: Vec<String> = std::env::args().collect();
    let [_, coordinator, url] = &arguments[..] else {
        return Err("usage: xa_account HOST:PORT mysql://USER@HOST:PORT/DATABASE".into());
    };

    let runtime = tokio::runtime::Runtime::new()?;
    let _context = runtime.enter();
    let client = TxClient::start(TxOptions::new("accounts", [coordinator]))?;
    let connecting = MySqlPoolOptions::new().max_connections(1).connect(url);
    let pool = client.xa("accounts", runtime.block_on(connecting)?)?;

    for line in std::io::stdin().lines() {
        let line = line?;
        let [xid, cents, pause_ms] = line.split(' ').collect::<Vec<_>>()[..] else {
            return Err("expected XID CENTS PAUSE_MS".into());
        };

        let work = add_cents(
            &pool,
            cents.parse()?,
            Duration::from_millis(pause_ms.parse()?),
        );
        let result = match xid {
            "-" => runtime.block_on(work),
            _ => runtime.block_on(in_transaction(xid, work)),
        };
        println!(
            "{}",
            result.map_or_else(|error| error.to_string(), |()| "ok".to_owned())
        );
    }
    Ok(())
}
