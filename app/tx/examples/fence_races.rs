//! Tests the TCC fence on a real database with out-of-order, duplicate and concurrent operations.
//! Drops the tables `tcc_fence_log` and `fenced_account` in the given database.
//!
//! ```text
//! cargo run -p diwan-app-tx --features mysql --example fence_races mysql://root@127.0.0.1:3306/test
//! ```

use std::error::Error;
use std::process::ExitCode;
use std::time::Duration;

use diwan_app_tx::Branch;
use diwan_app_tx::fence::mysql::{CREATE_TABLE, Rows, clean_up};
use diwan_app_tx::fence::{Entered, FenceError, FenceKey, Operation, Rejection, enter};
use sqlx::mysql::MySqlPoolOptions;
use sqlx::{Executor, MySqlPool};

type Outcome = Result<Entered, FenceError<String>>;

/// Number of branches in each race.
const RACES: i64 = 200;

fn branch_key(branch: i64) -> FenceKey {
    let branch = Branch {
        xid: "10.0.0.1:8091:914866632705179".into(),
        id: branch,
        resource: "debit".into(),
    };
    FenceKey::branch(&branch).unwrap_or_else(|error| panic!("{error}"))
}

/// Runs one fence operation and its business update in a single local transaction, as a participant
/// would.
async fn run_fenced(database: &MySqlPool, key: &FenceKey, operation: Operation) -> Outcome {
    let failed = |error: sqlx::Error| FenceError::Store(error.to_string());
    let mut local = database.begin().await.map_err(failed)?;
    let entered =
        enter(&mut Rows(&mut local), key, operation)
            .await
            .map_err(|error| match error {
                FenceError::Refused(rejection) => FenceError::Refused(rejection),
                FenceError::Contended => FenceError::Contended,
                FenceError::Store(error) => failed(error),
            })?;

    if entered == Entered::Do {
        let (cents, held) = match operation {
            Operation::Try | Operation::Act => (0, 1),
            Operation::Commit => (-1, -1),
            Operation::Rollback | Operation::Compensate => (0, -1),
        };
        sqlx::query("UPDATE fenced_account SET cents = cents + ?, held = held + ?")
            .bind(cents)
            .bind(held)
            .execute(&mut *local)
            .await
            .map_err(failed)?;
    }

    local.commit().await.map_err(failed)?;
    Ok(entered)
}

/// Retries a step after a deadlock or write conflict, as the coordinator would.
async fn run_with_retries(database: &MySqlPool, key: &FenceKey, operation: Operation) -> Outcome {
    loop {
        match run_fenced(database, key, operation).await {
            Err(FenceError::Store(reason))
                if reason.contains("Deadlock") || reason.contains("changed") =>
            {
                tokio::time::sleep(Duration::from_millis(5)).await;
            }
            outcome => return outcome,
        }
    }
}

async fn read_amounts(database: &MySqlPool) -> Result<(i64, i64), sqlx::Error> {
    sqlx::query_as("SELECT cents, held FROM fenced_account")
        .fetch_one(database)
        .await
}

async fn count_rows(database: &MySqlPool, status: u8) -> Result<i64, sqlx::Error> {
    let count = sqlx::query_scalar("SELECT COUNT(*) FROM tcc_fence_log WHERE status = ?");
    count.bind(status).fetch_one(database).await
}

async fn recreate_tables(database: &MySqlPool) -> Result<(), sqlx::Error> {
    database
        .execute("DROP TABLE IF EXISTS tcc_fence_log")
        .await?;
    database
        .execute("DROP TABLE IF EXISTS fenced_account")
        .await?;

    database.execute(CREATE_TABLE).await?;
    database
        .execute("CREATE TABLE fenced_account (cents BIGINT NOT NULL, held BIGINT NOT NULL) ENGINE = InnoDB")
        .await?;
    database
        .execute("INSERT INTO fenced_account VALUES (1000, 0)")
        .await?;
    Ok(())
}

/// Returns an error if `actual` differs from `expected`.
fn expect_equal<T: PartialEq + std::fmt::Debug>(
    description: &str,
    actual: T,
    expected: T,
) -> Result<(), Box<dyn Error>> {
    if actual == expected {
        Ok(())
    } else {
        Err(format!("{description}: got {actual:?}, expected {expected:?}").into())
    }
}

/// Checks TCC operations that arrive too early or twice. Only a valid try or its rollback changes
/// the amounts.
async fn early_and_duplicate_operations(database: &MySqlPool) -> Result<(), Box<dyn Error>> {
    let early = branch_key(1);
    for expected in [Entered::Nothing; 2] {
        expect_equal(
            "a rollback without a try",
            run_fenced(database, &early, Operation::Rollback).await,
            Ok(expected),
        )?;
    }

    let refused = |rejection| Err(FenceError::Refused(rejection));
    expect_equal(
        "a try after the rollback",
        run_fenced(database, &early, Operation::Try).await,
        refused(Rejection::RolledBackBefore),
    )?;
    expect_equal(
        "a commit after the rollback",
        run_fenced(database, &early, Operation::Commit).await,
        refused(Rejection::RolledBackBefore),
    )?;
    expect_equal(
        "a commit without a try",
        run_fenced(database, &branch_key(2), Operation::Commit).await,
        refused(Rejection::NotTried),
    )?;

    expect_equal("amounts", read_amounts(database).await?, (1000, 0))?;
    expect_equal(
        "a try",
        run_fenced(database, &branch_key(3), Operation::Try).await,
        Ok(Entered::Do),
    )?;
    expect_equal(
        "a duplicate try",
        run_fenced(database, &branch_key(3), Operation::Try).await,
        refused(Rejection::TriedBefore),
    )?;

    expect_equal("amounts", read_amounts(database).await?, (1000, 1))?;
    expect_equal(
        "a rollback after a try",
        run_fenced(database, &branch_key(3), Operation::Rollback).await,
        Ok(Entered::Do),
    )?;
    expect_equal(
        "a duplicate rollback",
        run_fenced(database, &branch_key(3), Operation::Rollback).await,
        Ok(Entered::Nothing),
    )?;

    expect_equal("amounts", read_amounts(database).await?, (1000, 0))?;

    // Insert the row as Seata's Java participant does.
    sqlx::query("insert into tcc_fence_log (xid, branch_id, action_name, status, gmt_create, gmt_modified) values (?, ?, ?, ?, now(), now())")
        .bind(branch_key(4).xid())
        .bind(4)
        .bind("debit")
        .bind(1)
        .execute(database)
        .await?;
    expect_equal(
        "a commit of a branch that Java tried",
        run_fenced(database, &branch_key(4), Operation::Commit).await,
        Ok(Entered::Do),
    )?;
    Ok(())
}

async fn concurrent_commits(database: &MySqlPool) -> Result<(), Box<dyn Error>> {
    for branch in 0..RACES / 4 {
        let key = branch_key(branch);
        expect_equal(
            "a step",
            run_fenced(database, &key, Operation::Try).await,
            Ok(Entered::Do),
        )?;

        let commits = (0..8).map(|_| {
            let database = database.clone();
            let key = key.clone();
            tokio::spawn(async move { run_with_retries(&database, &key, Operation::Commit).await })
        });
        let commits: Vec<_> = commits.collect();

        let mut done = 0;
        for commit in commits {
            done += usize::from(commit.await? == Ok(Entered::Do));
        }
        expect_equal("commits that took effect", done, 1)?;
    }

    expect_equal(
        "amounts",
        read_amounts(database).await?,
        (1000 - RACES / 4, 0),
    )?;
    Ok(())
}

/// Runs two operations concurrently on each branch.
async fn race_operations(
    database: &MySqlPool,
    operations: [Operation; 2],
) -> Result<Vec<[Outcome; 2]>, Box<dyn Error>> {
    let mut outcomes = Vec::new();
    for branch in 0..RACES {
        let [first, second] = operations.map(|operation| {
            let database = database.clone();
            tokio::spawn(async move {
                run_with_retries(&database, &branch_key(branch), operation).await
            })
        });
        outcomes.push([first.await?, second.await?]);
    }
    Ok(outcomes)
}

async fn try_against_rollback(database: &MySqlPool) -> Result<(), Box<dyn Error>> {
    let outcomes = race_operations(database, [Operation::Try, Operation::Rollback]).await?;
    let late = Err(FenceError::Refused(Rejection::RolledBackBefore));

    for [tried, undone] in &outcomes {
        let is_undone = tried == &Ok(Entered::Do) && undone == &Ok(Entered::Do);
        let is_kept_out = tried == &late && undone == &Ok(Entered::Nothing);
        expect_equal(
            "a concurrent try and rollback",
            is_undone || is_kept_out,
            true,
        )
        .map_err(|reason| format!("{reason}: {tried:?}, {undone:?}"))?;
    }

    let first = outcomes.iter().filter(|[tried, _]| tried.is_ok()).count() as i64;
    expect_equal("amounts", read_amounts(database).await?, (1000, 0))?;
    expect_equal("rows rolled back", count_rows(database, 3).await?, first)?;
    expect_equal(
        "rows suspended",
        count_rows(database, 4).await?,
        RACES - first,
    )?;
    println!("     the try won {first} of {RACES} races");
    Ok(())
}

/// A coordinator never sends both, but a row must still reach only one final state.
async fn commit_against_rollback(database: &MySqlPool) -> Result<(), Box<dyn Error>> {
    for branch in 0..RACES {
        expect_equal(
            "a step",
            run_fenced(database, &branch_key(branch), Operation::Try).await,
            Ok(Entered::Do),
        )?;
    }

    let outcomes = race_operations(database, [Operation::Commit, Operation::Rollback]).await?;
    let committed = outcomes.iter().filter(|[commit, _]| commit.is_ok()).count() as i64;
    for [commit, rollback] in &outcomes {
        expect_equal(
            "exactly one operation succeeds",
            commit.is_ok() != rollback.is_ok(),
            true,
        )?;
    }

    expect_equal(
        "amounts",
        read_amounts(database).await?,
        (1000 - committed, 0),
    )?;
    expect_equal("rows committed", count_rows(database, 2).await?, committed)?;
    Ok(())
}

/// Checks that a saga step and its compensation each run once, and that a step cannot run after its
/// compensation, even if that arrived first.
async fn sagas(database: &MySqlPool) -> Result<(), Box<dyn Error>> {
    let [done, early] = [
        FenceKey::step("saga-7", "Debit")?,
        FenceKey::step("saga-8", "Debit")?,
    ];

    for expected in [Entered::Do, Entered::Nothing] {
        expect_equal(
            "a step",
            run_fenced(database, &done, Operation::Act).await,
            Ok(expected),
        )?;
    }

    for expected in [Entered::Do, Entered::Nothing] {
        expect_equal(
            "a compensation",
            run_fenced(database, &done, Operation::Compensate).await,
            Ok(expected),
        )?;
    }

    expect_equal(
        "an empty compensation",
        run_fenced(database, &early, Operation::Compensate).await,
        Ok(Entered::Nothing),
    )?;

    for late in [done, early] {
        let refused = Err(FenceError::Refused(Rejection::RolledBackBefore));
        expect_equal(
            "a step after its compensation",
            run_fenced(database, &late, Operation::Act).await,
            refused,
        )?;
    }

    expect_equal("amounts", read_amounts(database).await?, (1000, 0))?;
    Ok(())
}

async fn old_rows(database: &MySqlPool) -> Result<(), Box<dyn Error>> {
    for branch in 1..=4 {
        expect_equal(
            "a step",
            run_fenced(database, &branch_key(branch), Operation::Try).await,
            Ok(Entered::Do),
        )?;
    }

    expect_equal(
        "a step",
        run_fenced(database, &branch_key(1), Operation::Commit).await,
        Ok(Entered::Do),
    )?;
    expect_equal(
        "a step",
        run_fenced(database, &branch_key(2), Operation::Rollback).await,
        Ok(Entered::Do),
    )?;
    expect_equal(
        "a step",
        run_fenced(database, &branch_key(3), Operation::Commit).await,
        Ok(Entered::Do),
    )?;

    let age = "UPDATE tcc_fence_log SET gmt_modified = gmt_modified - INTERVAL 2 DAY WHERE branch_id <> 3";
    database.execute(age).await?;

    let day = Duration::from_secs(86_400);
    expect_equal("old rows", clean_up(database, day).await?, 2)?;
    expect_equal(
        "unfinished rows are kept",
        count_rows(database, 1).await?,
        1,
    )?;
    expect_equal("recent rows are kept", count_rows(database, 2).await?, 1)?;
    Ok(())
}

#[tokio::main]
async fn main() -> ExitCode {
    let Some(url) = std::env::args().nth(1) else {
        eprintln!("usage: fence_races mysql://USER@HOST:PORT/DATABASE");
        return ExitCode::from(2);
    };
    match run_scenarios(&url).await {
        Ok(failed) if !failed => ExitCode::SUCCESS,
        Ok(_) => ExitCode::FAILURE,
        Err(error) => {
            eprintln!("error: {error}");
            ExitCode::FAILURE
        }
    }
}

/// Runs all scenarios. Returns true if any failed.
async fn run_scenarios(url: &str) -> Result<bool, Box<dyn Error>> {
    let mut failed = false;
    for isolation in ["READ COMMITTED", "REPEATABLE READ"] {
        let set = format!("SET SESSION TRANSACTION ISOLATION LEVEL {isolation}");
        let options =
            MySqlPoolOptions::new()
                .max_connections(16)
                .after_connect(move |connection, _| {
                    let set = sqlx::AssertSqlSafe(set.clone());
                    Box::pin(async move { connection.execute(set).await.map(|_| ()) })
                });
        let database = options.connect(url).await?;

        macro_rules! scenario {
            ($($name:ident),*) => {$(
                recreate_tables(&database).await?;
                match $name(&database).await {
                    Ok(()) => println!("PASS {isolation}: {}", stringify!($name)),
                    Err(error) => {
                        failed = true;
                        println!("FAIL {isolation}: {}: {error}", stringify!($name));
                    }
                }
            )*};
        }

        scenario!(
            early_and_duplicate_operations,
            concurrent_commits,
            try_against_rollback,
            commit_against_rollback,
            sagas,
            old_rows
        );
    }

    Ok(failed)
}
