//! The list of the proxies that share a log store.
//!
//! Each proxy owns one numbered log without blocks, whose snapshot record is its latest report.

use diwan_service_db_decisions::REPORT_LOG_PREFIX;
use diwan_storage_external_protocol::{Failure, Reply, Request, Seen};
use diwan_wire_admin::db::ProxyReport;

use super::ChangeError;
use super::shared_config::read_head;
use crate::SharedLogs;

/// The owner of a log while its proxy is being removed.
const EVICTED: &str = "0";

/// A proxy as the others see it.
pub(super) struct Member {
    pub(super) log: String,
    pub(super) proxy_id: String,
    /// A value that changes with each heartbeat.
    pub(super) seen: Seen,
    pub(super) report: ProxyReport,
}

impl Member {
    pub(super) async fn list(logs: &SharedLogs) -> Result<Vec<Self>, Failure> {
        let mut members = Vec::new();
        for log in (0..).map(log_name) {
            // Logs are created in order, so there are none after the first gap.
            if !logs.exists(&log).await? {
                break;
            }

            let head = read_head(logs, &log).await?;
            let report = head
                .snapshot
                .and_then(|text| serde_json::from_str(&text).ok());
            if let Some(proxy_id) = head.owner {
                members.push(Self {
                    log,
                    proxy_id,
                    seen: head.seen,
                    report: report.unwrap_or_default(),
                });
            }
        }
        Ok(members)
    }

    /// Removes the proxy from the list, unless it has sent another heartbeat.
    pub(super) async fn evict(&self, logs: &SharedLogs) -> Result<(), Failure> {
        let request = Request::Take {
            seen: self.seen,
            owner: EVICTED.into(),
        };
        if let Reply::Taken { term } = logs.call(&self.log, request).await? {
            logs.call(&self.log, Request::Resign { term }).await?;
        }
        Ok(())
    }
}

fn log_name(number: u32) -> String {
    format!("{REPORT_LOG_PREFIX}{number}")
}

/// This proxy's entry in the list.
pub(super) struct Membership {
    log: String,
    term: u64,
    /// The report that the store has.
    report: Option<String>,
}

impl Membership {
    /// Finds the proxy's entry, or else acquires the first free one.
    pub(super) async fn join(logs: &SharedLogs, proxy_id: &str) -> Result<Self, Failure> {
        let members = Member::list(logs).await?;
        let own_entry = members
            .into_iter()
            .find(|member| member.proxy_id == proxy_id);

        // Each entry is a log, which belongs to the proxy that has taken it.
        for log in own_entry
            .map(|member| member.log)
            .into_iter()
            .chain((0..).map(log_name))
        {
            logs.open(&log).await?;
            let head = read_head(logs, &log).await?;
            let reply = match &head.owner {
                Some(owner) if owner == proxy_id => Reply::Taken {
                    term: head.seen.term,
                },
                Some(_) => continue,
                None => {
                    logs.call(
                        &log,
                        Request::Take {
                            seen: head.seen,
                            owner: proxy_id.into(),
                        },
                    )
                    .await?
                }
            };

            // Any other reply means that another proxy was faster, so try the next entry.
            if let Reply::Taken { term } = reply {
                return Ok(Self {
                    log,
                    term,
                    report: head.snapshot,
                });
            }
        }
        Err(Failure::NoSpace("too many proxies".into()))
    }

    async fn call(&self, logs: &SharedLogs, request: Request) -> Result<(), ChangeError> {
        match logs.call(&self.log, request).await? {
            Reply::Done => Ok(()),
            _ => Err(ChangeError::Concurrent),
        }
    }

    /// Sends a heartbeat. Fails if the proxy has been evicted.
    pub(super) async fn send_heartbeat(&self, logs: &SharedLogs) -> Result<(), ChangeError> {
        self.call(logs, Request::Beat { term: self.term }).await
    }

    pub(super) async fn send_report(
        &mut self,
        logs: &SharedLogs,
        report: &ProxyReport,
    ) -> Result<(), ChangeError> {
        let snapshot = serde_json::to_string(report)?;
        let previous_snapshot = self.report.replace(snapshot.clone());
        self.call(
            logs,
            Request::Seal {
                term: self.term,
                over: previous_snapshot,
                snapshot,
            },
        )
        .await
    }
}
