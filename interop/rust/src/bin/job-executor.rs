//! A Rust executor with the handlers of `interop/check-job`. It stops gracefully on SIGTERM.

use std::collections::BTreeSet;
use std::error::Error;
use std::sync::Arc;
use std::time::Duration;

use clap::Parser;
use diwan::job::{Executor, Run};
use parking_lot::Mutex;
use tokio::signal::unix::{SignalKind, signal};

type Result<T = ()> = std::result::Result<T, Box<dyn Error + Send + Sync>>;

#[derive(Parser)]
struct Arguments {
    #[arg(long)]
    admin: String,
    #[arg(long)]
    app: String,
    #[arg(long)]
    port: u16,
    #[arg(long, default_value = "")]
    token: String,
    /// Ignored, because the logs are in memory
    #[arg(long)]
    log: Option<String>,
}

#[diwan::job]
async fn tick(run: Run) {
    run.log(format_args!("tick {}", run.params()));
}

#[diwan::job]
async fn echo(run: Run) -> String {
    run.params()
        .replace("SHARD", &format!("{}/{}", run.shard(), run.shards()))
}

#[diwan::job("fail")]
async fn always_fail(run: Run) -> Result {
    Err(format!("failed as asked: {}", run.params()).into())
}

/// Fails the first time that it receives a parameter.
#[diwan::job]
fn flaky(run: Run, seen: Arc<Mutex<BTreeSet<String>>>) -> Result {
    let mut seen = seen.lock();
    if seen.insert(run.params().to_owned()) {
        return Err("first attempt".into());
    }
    Ok(())
}

#[diwan::job]
async fn sleep(run: Run) -> Result {
    tokio::select! {
        () = tokio::time::sleep(Duration::from_millis(run.params().parse()?)) => Ok(()),
        reason = run.cancelled() => Err(reason.into()),
    }
}

#[diwan::job]
fn lines(run: Run) -> Result {
    for line in 1..=run.params().parse::<u32>()? {
        run.check()?;
        run.log(format_args!("line {line}"));
    }
    Ok(())
}

#[tokio::main(flavor = "current_thread")]
async fn main() -> Result {
    let arguments = Arguments::parse();
    let mut terminated = signal(SignalKind::terminate())?;
    let builder = Executor::builder(arguments.app)
        .scheduler(arguments.admin)
        .listen(format!("127.0.0.1:{}", arguments.port))
        .token(arguments.token);

    let handlers = [
        tick(),
        echo(),
        always_fail(),
        flaky(Arc::default()),
        sleep(),
        lines(),
    ];
    let executor = handlers
        .into_iter()
        .fold(builder, |builder, handler| builder.handler(handler));

    let executor = executor.start().await?;
    terminated.recv().await;
    executor.stop(Duration::from_secs(3)).await;
    Ok(())
}
