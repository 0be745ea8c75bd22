//! The leader's periodic review of the objects in the tier, and their adoption by an operator.

use std::io;
use std::slice;
use std::time::Duration;

use diwan_service_role::Epoch;
use tokio::time::{Instant, timeout};

use super::{RETRY_INTERVAL, run_blocking};
use crate::api::MessageLog;
use crate::segment::{Adoption, AdoptionScope, ObjectInventory, ReviewFindings};
use crate::state::Broker;

/// The default of `mq.tier_grace_hours`. It covers a week of backups.
pub(crate) const TIER_GRACE_HOURS_DEFAULT: u64 = 7 * 24;

const INTERVAL_MIN: Duration = Duration::from_secs(60);
const INTERVAL_MAX: Duration = Duration::from_secs(3_600);
/// A review lists all objects. The pause after it is this many times as long as the review.
const PAUSE_PER_REVIEW: u32 = 100;
/// The interval at which a follower checks whether it has become the leader.
const FOLLOWER_INTERVAL: Duration = Duration::from_secs(1);
/// Time after which an adoption starts no further write, so that its request does not time out.
const ADOPTION_TIME_MAX: Duration = Duration::from_secs(3);

impl MessageLog {
    pub(in crate::api) async fn run_tier_reviews(self) {
        while self.0.store.has_tier() {
            let pause = self.review_if_leader().await;
            // The timeout is the regular start of the next review.
            let _ = timeout(pause, self.0.review_requested.notified()).await;
        }
    }

    /// Returns the pause before the next review.
    async fn review_if_leader(&self) -> Duration {
        if !self.is_leader() || !self.catch_up().await {
            let mut usage = self.lock_usage();
            usage.objects = ReviewFindings::default();
            usage.is_review_failing = false;
            return FOLLOWER_INTERVAL;
        }

        let started = Instant::now();
        let result = self.review_objects().await;
        self.lock_usage().is_review_failing = result.is_err();
        let findings = match result {
            Ok(findings) => findings,
            Err(error) => {
                tracing::warn!(%error, "cannot review the objects in mq.tier");
                return RETRY_INTERVAL;
            }
        };

        let previous = std::mem::replace(&mut self.lock_usage().objects, findings);
        if findings.inherited > previous.inherited || findings.endangered > previous.endangered {
            tracing::warn!(
                inherited = findings.inherited,
                scheduled_for_deletion = findings.endangered,
                "another cluster owns objects in mq.tier that this cluster needs, and may delete them. If that cluster no longer exists, run `diwan mq tier adopt`"
            );
        }
        (started.elapsed() * PAUSE_PER_REVIEW).clamp(INTERVAL_MIN, INTERVAL_MAX)
    }

    async fn review_objects(&self) -> io::Result<ReviewFindings> {
        let inventory = self.object_inventory().await?;
        let state = self.frozen_state();
        let now_ms = self.now_ms();
        run_blocking(move || inventory.review(&state, now_ms)).await
    }

    /// Takes ownership of the objects that this log needs, or of all objects in its directory.
    pub(in crate::api) async fn adopt_objects(&self, adopts_all: bool) -> io::Result<Adoption> {
        let state = self.current_state().await?;
        let inventory = self.object_inventory().await?;
        let scope = if adopts_all {
            let due_ms = self.now_ms().saturating_add(self.tier_grace_ms());
            AdoptionScope::All { due_ms }
        } else {
            AdoptionScope::Needed
        };

        let adoption =
            run_blocking(move || inventory.adopt(&state, scope, ADOPTION_TIME_MAX)).await?;
        self.0.review_requested.notify_one();
        Ok(adoption)
    }

    async fn current_state(&self) -> io::Result<Broker> {
        if !self.catch_up().await {
            return Err(io::Error::other("the queue's log has no leader"));
        }
        Ok(self.frozen_state())
    }

    pub(super) async fn log_epoch(&self) -> io::Result<Epoch> {
        let epoch = self.0.log.epoch().await;
        epoch.ok_or_else(|| io::Error::other("the node has stopped"))
    }

    pub(super) async fn object_inventory(&self) -> io::Result<ObjectInventory> {
        self.0.store.inventory(self.log_epoch().await?)
    }

    /// Returns the longest grace period among the members. The default applies to a member that has
    /// not reported the setting, such as one with an earlier release.
    pub(super) fn tier_grace_ms(&self) -> u64 {
        let settings = self.settings();
        let hours_on = |member| {
            let values = settings
                .view
                .setting_values(slice::from_ref(member), "mq.tier_grace_hours");
            values.map_or(TIER_GRACE_HOURS_DEFAULT, |values| values[0])
        };

        let members = settings.members.borrow();
        let hours = members
            .iter()
            .map(hours_on)
            .fold(settings.tier_grace_hours, u64::max);
        hours.saturating_mul(3_600_000)
    }
}
