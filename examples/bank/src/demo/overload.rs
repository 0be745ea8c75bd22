//! Overloads an account service with reads. Its circuit breaker must open and close again, and its
//! rate limit must hold, while transfers continue.

use std::io;
use std::time::{Duration, Instant};

use diwan::rpc::RpcError;
use tokio::task::{JoinHandle, JoinSet};
use tokio::time::sleep;

use super::processes::BankProcesses;
use crate::account::{AccountException, AccountsClient, VIEWS_PER_SECOND_MAX};

const READS: usize = 3_000;
const IN_FLIGHT: usize = 50;
/// Maximum time to wait for the circuit breaker. It is long enough for a busy host.
const WAIT_TIMEOUT: Duration = Duration::from_secs(60);
const RETRY_INTERVAL: Duration = Duration::from_millis(20);
/// An account that the first service stores. `MISSING_ACCOUNT` is one that it does not store.
const ACCOUNT: &str = "A0000";
const MISSING_ACCOUNT: &str = "A0999";

/// The results of the overload.
#[derive(Clone, Copy, Debug, Default)]
pub(super) struct OverloadResult {
    served: usize,
    limited: usize,
    failed: usize,
    duration: Duration,
    /// Number of failed reads before the breaker opened, and the time it stayed open. `None` if it
    /// did not open and close.
    breaker: Option<(usize, Duration)>,
}

impl OverloadResult {
    /// Starts the overload concurrently with the transfers. It first reads a missing account until
    /// the breaker opens, and then floods the service with reads of an existing account.
    pub(super) fn inject(bank: &BankProcesses) -> io::Result<JoinHandle<io::Result<Self>>> {
        let clients = bank.account_clients().map_err(io::Error::other)?;
        let client = clients.into_iter().next().ok_or(io::ErrorKind::NotFound)?;
        Ok(tokio::spawn(async move {
            let breaker = trip_and_close_breaker(&client).await;
            let mut total = Self::flood(&client).await?;
            total.breaker = breaker;
            Ok(total)
        }))
    }

    async fn flood(client: &AccountsClient) -> io::Result<Self> {
        let started = Instant::now();
        let mut readers = JoinSet::new();
        for _ in 0..IN_FLIGHT {
            let client = client.clone();
            readers.spawn(async move {
                let mut counts = Self::default();
                for _ in 0..READS / IN_FLIGHT {
                    match client.view(ACCOUNT.into()).await {
                        Ok(_) => counts.served += 1,
                        Err(error) if error.retry_after().is_some() => counts.limited += 1,
                        Err(_) => counts.failed += 1,
                    }
                }
                counts
            });
        }

        let mut total = Self::default();
        while let Some(counts) = readers.join_next().await {
            let counts = counts.map_err(io::Error::other)?;
            total.served += counts.served;
            total.limited += counts.limited;
            total.failed += counts.failed;
        }

        total.duration = started.elapsed();
        Ok(total)
    }

    /// Returns the checks of the rate limit and the circuit breaker, each with its result and
    /// description.
    pub(super) fn checks(&self) -> [(bool, String); 2] {
        // Windows are aligned to the clock, so the partial first and last windows each allow the
        // full limit.
        let served_max = (self.duration.as_secs_f64() + 2.0) * VIEWS_PER_SECOND_MAX as f64;
        let holds = self.limited > 0 && self.failed == 0 && self.served as f64 <= served_max;

        let text = format!(
            "an overload of {} reads in {:.1} s: {} were served, {} were rejected by the limit of {VIEWS_PER_SECOND_MAX} per second",
            self.served + self.limited + self.failed,
            self.duration.as_secs_f64(),
            self.served,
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

/// Opens the breaker with failing reads, and then waits until a successful read closes it.
async fn trip_and_close_breaker(client: &AccountsClient) -> Option<(usize, Duration)> {
    let is_open = |error: &RpcError<AccountException>| {
        error.retry_after().is_some() && error.to_string().contains("degrade rule")
    };

    let started = Instant::now();
    let mut failed = 0;
    loop {
        match client.view(MISSING_ACCOUNT.into()).await {
            Err(error) if is_open(&error) => break,
            _ if started.elapsed() > WAIT_TIMEOUT => return None,
            // The rate limit rejected the read.
            Err(error) if error.retry_after().is_some() => sleep(RETRY_INTERVAL).await,
            _ => failed += 1,
        }
    }

    let opened = Instant::now();
    while client.view(ACCOUNT.into()).await.is_err() {
        if opened.elapsed() > WAIT_TIMEOUT {
            return None;
        }
        sleep(RETRY_INTERVAL).await;
    }
    Some((failed, opened.elapsed()))
}
