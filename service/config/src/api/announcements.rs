//! Passes new and decided proposals to the receivers of alerts.
//!
//! The leader does this, and records it in the log afterwards. An announcement is therefore sent at
//! least once.

use std::collections::BTreeSet;
use std::sync::Arc;
use std::sync::atomic::Ordering::Relaxed;

use diwan_service_role::{Alarm, LocalMetrics, Node, deliver_with_retries};
use diwan_storage_service_host::{Host, SubmitError};
use futures_util::TryFutureExt as _;
use tokio::sync::SetOnce;

use super::Configuration;
use crate::state::{Announcement, Command, Configs, Proposal};

/// The parts of the node that announcements need.
pub(super) struct Announcer {
    metrics: Arc<LocalMetrics>,
    console_url: String,
}

impl Configuration {
    /// Starts to announce proposals while this node is the leader.
    pub(crate) fn announce_through(&self, node: &Node) {
        // This is called only once, so `set` cannot fail.
        let _ = self.announcer.set(Announcer {
            metrics: node.metrics.clone(),
            console_url: node.console_url.clone(),
        });
    }
}

fn describe_announcement(
    announcement: Announcement,
    proposal: &Proposal,
    console_url: &str,
) -> Alarm {
    let id = announcement.proposal;
    let author = &proposal.author;
    let subject = match proposal.changes().count() {
        1 => proposal.first_key().to_string(),
        count => format!("{} and {} more", proposal.first_key(), count - 1),
    };

    let decision = proposal
        .decision
        .as_ref()
        .filter(|_| announcement.is_decision);
    let (state, user, verb, remark) = match decision {
        None => ("pending", author, "proposed", &proposal.reason),
        Some(it) if it.is_approved => ("approved", &it.user, "approved", &it.comment),
        Some(it) if it.user == *author => ("rejected", &it.user, "withdrew", &it.comment),
        Some(it) => ("rejected", &it.user, "rejected", &it.comment),
    };

    let namespaces = BTreeSet::from_iter(proposal.changes().map(|it| it.key.namespace_id()));
    let labels = [
        ("alertname", "DiwanConfigProposal"),
        ("severity", "info"),
        ("proposal", &id.to_string()),
        ("state", state),
        ("author", author),
        ("namespace", &Vec::from_iter(namespaces).join(",")),
    ];
    let mut alarm = Alarm::new(&labels, &format!("{user} {verb} a change of {subject}"));
    // A chat shortens long lines, so the link comes first.
    let description = format!("{console_url}#/proposals/{id} {remark}");
    alarm
        .annotations
        .insert("description".to_owned(), description.trim_end().to_owned());
    alarm
}

pub(super) async fn send_announcement(
    announcer: Arc<SetOnce<Announcer>>,
    host: Host<Configs>,
    announcement: Announcement,
) {
    let Announcer {
        metrics,
        console_url,
    } = announcer.wait().await;
    let enqueue = || async {
        let approvals = host.state().lock().approvals().clone();
        if let Some(proposal) = approvals.proposals.get(&announcement.proposal)
            && approvals.unannounced.contains(&announcement)
            && metrics.is_enabled.load(Relaxed)
        {
            let starting = || SubmitError::NotDone("the metrics store is starting".to_owned());
            let notifier = metrics.notifier.get().ok_or_else(starting)?;
            notifier
                .notify(describe_announcement(announcement, proposal, console_url))
                .await?;
        }
        Ok::<(), SubmitError>(())
    };

    if let Err(error) = deliver_with_retries(enqueue, |_| true).await {
        tracing::warn!(proposal = announcement.proposal, %error, "cannot notify the receivers of a proposal");
    }
    // If this fails, the next leader repeats the announcement.
    let _ = deliver_with_retries(
        || host.submit(Command::Announced(announcement)).map_ok(drop),
        |_| true,
    )
    .await;
}
