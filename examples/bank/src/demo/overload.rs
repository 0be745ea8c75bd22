//! Far more questions than an account service answers: its circuit breaker opens and closes again, its limit holds, and transfers go on.

use std::io;
use std::time::{Duration, Instant};

use diwan::rpc::RpcError;
use tokio::task::{JoinHandle, JoinSet};
use tokio::time::sleep;

use super::processes::Bank;
use crate::account::{AccountException, AccountsClient, VIEWS_A_SECOND};

const READS: usize = 3_000;
const IN_FLIGHT: usize = 50;
/// How long the breaker is waited for, on machines that are busy with other things.
const WAIT_TIMEOUT: Duration = Duration::from_secs(60);
const PAUSE: Duration = Duration::from_millis(20);
/// The service has it, and does not have it.
const ACCOUNT: &str = "A0000";
const MISSING: &str = "A0999";

/// What became of the questions.
#[derive(Clone, Copy, Debug, Default)]
pub(super) struct Overload {
    answered: usize,
    limited: usize,
    failed: usize,
    took: Duration,
    /// How many reads have failed until the breaker opened, and how long it was open; nothing if it did not open and close.
    breaker: Option<(usize, Duration)>,
}

impl Overload {
    /// Asks an account service beside the transfers: for a balance that it does not have, until nothing is read any more; then for one that it has,
    /// all the time.
    pub(super) fn inject(bank: &Bank) -> io::Result<JoinHandle<io::Result<Self>>> {
        let clients = bank.account_clients().map_err(io::Error::other)?;
        let client = clients.into_iter().next();
        let client = client.ok_or(io::ErrorKind::NotFound)?;
        Ok(tokio::spawn(async move {
            let breaker = open_and_close(&client).await;
            let mut all = Self::flood(&client).await?;
            all.breaker = breaker;
            Ok(all)
        }))
    }

    async fn flood(client: &AccountsClient) -> io::Result<Self> {
        let began = Instant::now();
        let mut asking = JoinSet::new();
        for _ in 0..IN_FLIGHT {
            let client = client.clone();
            asking.spawn(async move {
                let mut own = Self::default();
                for _ in 0..READS / IN_FLIGHT {
                    match client.view(ACCOUNT.into()).await {
                        Ok(_) => own.answered += 1,
                        Err(error) if error.retry_after().is_some() => own.limited += 1,
                        Err(_) => own.failed += 1,
                    }
                }
                own
            });
        }
        let mut all = Self::default();
        while let Some(own) = asking.join_next().await {
            let own = own.map_err(io::Error::other)?;
            all.answered += own.answered;
            all.limited += own.limited;
            all.failed += own.failed;
        }
        all.took = began.elapsed();
        Ok(all)
    }

    /// Whether the limit held and the breaker did what it is for, and how that is said.
    pub(super) fn conditions(&self) -> [(bool, String); 2] {
        // Windows are aligned to the clock: the first and the last are whole ones.
        let most = (self.took.as_secs_f64() + 2.0) * VIEWS_A_SECOND as f64;
        let holds = self.limited > 0 && self.failed == 0 && self.answered as f64 <= most;
        let text = format!(
            "an overload of {} reads in {:.1} s: {} were served, {} were rejected by the limit of {VIEWS_A_SECOND} per second",
            self.answered + self.limited + self.failed,
            self.took.as_secs_f64(),
            self.answered,
            self.limited
        );
        let breaker = match self.breaker {
            Some((reads, open)) => format!(
                "a circuit breaker opened after {reads} reads had failed, and closed again after {:.1} s",
                open.as_secs_f64()
            ),
            None => "a circuit breaker did not open and close again".to_owned(),
        };
        [(holds, text), (self.breaker.is_some(), breaker)]
    }
}

/// Makes the breaker open by reads that fail, and waits until one that does not has closed it.
async fn open_and_close(client: &AccountsClient) -> Option<(usize, Duration)> {
    let is_open = |error: &RpcError<AccountException>| {
        error.retry_after().is_some() && error.to_string().contains("degrade rule")
    };
    let (began, mut failed) = (Instant::now(), 0);
    loop {
        match client.view(MISSING.into()).await {
            Err(error) if is_open(&error) => break,
            _ if began.elapsed() > WAIT_TIMEOUT => return None,
            // The limit for all reads.
            Err(error) if error.retry_after().is_some() => sleep(PAUSE).await,
            _ => failed += 1,
        }
    }
    let opened = Instant::now();
    while client.view(ACCOUNT.into()).await.is_err() {
        if opened.elapsed() > WAIT_TIMEOUT {
            return None;
        }
        sleep(PAUSE).await;
    }
    Some((failed, opened.elapsed()))
}
