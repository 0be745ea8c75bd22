//! The configuration in the log store, which proxies replace by compare-and-swap.
//!
//! It uses a log without blocks. The log's snapshot record is the [`ConfigVersion`] as JSON, and
//! its only snapshot chunk is the [`StoredConfig`] configuration.

use std::time::Duration;

use diwan_core_random::random;
use diwan_service_db_decisions::CONFIGURATION_LOG;
use diwan_storage_external_protocol::{Failure, Head, Reply, Request, VALUE_BYTES_MAX};
use serde::{Deserialize, Serialize};
use tokio::time::sleep;

use super::ChangeError;
use super::gate::Hold;
use super::record::{parse_record, read_record};
use super::stored::StoredConfig;
use crate::SharedLogs;

/// Maximum number of attempts to publish while other proxies do the same.
const ATTEMPTS_MAX: u64 = 20;

/// The state that all proxies must apply.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub(super) struct ConfigVersion {
    /// A number that increases with every change, including DDL.
    pub(super) epoch: u64,
    /// The epoch in which the configuration was stored, or 0 if there is none.
    pub(super) configuration: u64,
    /// The tables that must not be written, because their rows are being verified.
    pub(super) suspended: Vec<String>,
    /// ID of the proxy that verifies the rows.
    pub(super) suspended_by: Option<String>,
    #[serde(default)]
    pub(super) mover: Option<MoverRole>,
    /// The order to hold new transactions for the switch of a move.
    #[serde(default)]
    pub(super) hold: Option<Hold>,
}

/// The proxy that runs the move, or has run the last one.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub(super) struct MoverRole {
    pub(super) proxy_id: String,
    /// The epoch in which the proxy took the role.
    pub(super) term: u64,
}

impl ConfigVersion {
    pub(super) fn term(&self) -> Option<u64> {
        self.mover.as_ref().map(|mover| mover.term)
    }

    /// Returns whether the only change since `former` is a new mover or a new hold. Neither changes
    /// a table.
    pub(super) fn has_schema_of(&self, former: &Self) -> bool {
        self.epoch == former.epoch + 1
            && (self.mover != former.mover || self.hold.is_some() && former.hold.is_none())
    }
}

/// A step from one [`ConfigVersion`] to the next.
#[derive(Clone, Copy)]
pub(super) enum Transition<'a> {
    /// Makes all proxies read the schema.
    Schema,
    Suspend {
        proxy_id: &'a str,
        tables: &'a [String],
    },
    /// Ends a proxy's suspension, if it still exists.
    Resume {
        proxy_id: &'a str,
    },
    /// Replaces the configuration, unless it or the suspension has changed since `base`.
    Configure {
        base: &'a ConfigVersion,
        stored: &'a StoredConfig,
    },
    /// Starts a new term of the mover.
    Lead {
        proxy_id: &'a str,
    },
    Hold(&'a Hold),
    /// Ends the hold of this or an earlier term.
    Release {
        term: u64,
    },
    /// Replaces the configuration of epoch `configuration` for a mover, and ends its hold.
    Move {
        term: u64,
        configuration: u64,
        stored: &'a StoredConfig,
    },
    /// Stores a proxy's configuration again, after the store has been restored from a backup.
    Repair {
        epoch: u64,
        stored: &'a StoredConfig,
    },
}

impl<'a> Transition<'a> {
    pub(super) fn stored(self) -> Option<&'a StoredConfig> {
        match self {
            Self::Configure { stored, .. }
            | Self::Move { stored, .. }
            | Self::Repair { stored, .. } => Some(stored),
            _ => None,
        }
    }

    pub(super) fn apply(self, current: &ConfigVersion) -> Result<ConfigVersion, ChangeError> {
        let mut next = ConfigVersion {
            epoch: current.epoch + 1,
            ..current.clone()
        };
        let configured = |epoch| ConfigVersion {
            epoch,
            configuration: epoch,
            mover: current.mover.clone(),
            ..ConfigVersion::default()
        };
        let is_current = |term| current.term() == Some(term);

        match self {
            Self::Suspend { proxy_id, tables } if current.suspended_by.is_none() => {
                next.suspended = tables.to_vec();
                next.suspended_by = Some(proxy_id.to_owned());
            }
            Self::Resume { proxy_id } if current.suspended_by.as_deref() == Some(proxy_id) => {
                next.suspended.clear();
                next.suspended_by = None;
            }
            Self::Schema | Self::Resume { .. } => {}
            Self::Configure { base, .. }
                if base.configuration == current.configuration
                    && base.suspended_by == current.suspended_by
                    && current.hold.is_none() =>
            {
                next = configured(next.epoch);
            }
            Self::Lead { proxy_id } => {
                next.mover = Some(MoverRole {
                    proxy_id: proxy_id.to_owned(),
                    term: next.epoch,
                });
            }
            Self::Hold(hold) if is_current(hold.term) => next.hold = Some(hold.clone()),
            Self::Release { term } if is_current(term) => next.hold = None,
            Self::Move {
                term,
                configuration,
                ..
            } if is_current(term)
                && configuration == current.configuration
                && current.suspended_by.is_none() =>
            {
                next = configured(next.epoch);
            }
            Self::Repair { epoch, .. } if epoch > current.epoch => next = configured(epoch + 1),
            _ => return Err(ChangeError::Concurrent),
        }
        Ok(next)
    }
}

pub(super) async fn read_head(logs: &SharedLogs, log: &str) -> Result<Head, Failure> {
    match logs.call(log, Request::Look).await? {
        Reply::Head(head) => Ok(head),
        _ => Err(Failure::Foreign(log.to_owned())),
    }
}

pub(super) async fn read_version(logs: &SharedLogs) -> Result<ConfigVersion, ChangeError> {
    read_record(logs, CONFIGURATION_LOG).await
}

pub(super) async fn read_configuration(
    logs: &SharedLogs,
    version: &ConfigVersion,
) -> Result<StoredConfig, ChangeError> {
    let request = Request::GetPiece {
        snapshot: version.configuration,
        piece: 0,
    };
    match logs.call(CONFIGURATION_LOG, request).await? {
        Reply::Piece(Some(data)) => Ok(serde_json::from_slice(&data)?),
        _ => Err(ChangeError::Concurrent),
    }
}

/// Applies a transition atomically, and returns the new version.
pub(super) async fn publish_transition(
    logs: &SharedLogs,
    transition: Transition<'_>,
) -> Result<ConfigVersion, ChangeError> {
    for attempt in 1..=ATTEMPTS_MAX {
        if let Some(version) = try_publish(logs, transition).await? {
            return Ok(version);
        }
        sleep(Duration::from_millis(random() % (20 * attempt))).await;
    }
    Err(ChangeError::Concurrent)
}

/// Makes one attempt to apply `transition` to the shared configuration log, and returns the new
/// version.
///
/// Returns `None` if another proxy has taken over the log, and nothing was changed.
async fn try_publish(
    logs: &SharedLogs,
    transition: Transition<'_>,
) -> Result<Option<ConfigVersion>, ChangeError> {
    let call = |request| logs.call(CONFIGURATION_LOG, request);
    // Take over the log. The new term makes the writes of the previous owner fail.
    let seen = read_head(logs, CONFIGURATION_LOG).await?.seen;
    let Reply::Taken { term } = call(Request::Take {
        seen,
        owner: "proxy".into(),
    })
    .await?
    else {
        return Ok(None);
    };

    // The previous owner could publish until the takeover, so the version is read only now.
    let head = read_head(logs, CONFIGURATION_LOG).await?;
    let version = transition.apply(&parse_record(&head)?)?;

    // Store the new configuration first. It takes effect only when the version refers to it.
    if let Some(stored) = transition.stored() {
        let data = serde_json::to_vec(stored)?;
        if data.len() > VALUE_BYTES_MAX {
            return Err(ChangeError::Invalid(format!(
                "it is larger than {VALUE_BYTES_MAX} bytes"
            )));
        }

        let request = Request::PutPiece {
            term,
            snapshot: version.configuration,
            piece: 0,
            data: data.into(),
        };
        if call(request).await? != Reply::Done {
            return Ok(None);
        }
    }

    // Sealing replaces the version, and so is the commit point of the change.
    let request = Request::Seal {
        term,
        over: head.snapshot,
        snapshot: serde_json::to_string(&version)?,
    };
    if call(request).await.map_err(ChangeError::InDoubt)? != Reply::Done {
        return Ok(None);
    }

    if transition.stored().is_some() {
        // After a failure, the next change deletes the old configurations.
        let _ = call(Request::Clean {
            term,
            keep: version.configuration,
            below: 0,
        })
        .await;
    }
    Ok(Some(version))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn configure_fails_if_the_suspension_has_changed() {
        let stored = &StoredConfig::default();
        let tables = &["item".to_owned()];
        let suspend = |proxy_id| Transition::Suspend { proxy_id, tables };
        let initial = ConfigVersion::default();
        let suspended = suspend("a").apply(&initial).unwrap();
        let configure = Transition::Configure {
            base: &suspended,
            stored,
        };

        assert!(suspend("b").apply(&suspended).is_err());
        assert!(
            Transition::Configure {
                base: &initial,
                stored
            }
            .apply(&suspended)
            .is_err()
        );

        let after_ddl = Transition::Schema.apply(&suspended).unwrap();
        let configured = configure.apply(&after_ddl).unwrap();
        assert_eq!(
            configured,
            ConfigVersion {
                epoch: 3,
                configuration: 3,
                ..ConfigVersion::default()
            }
        );
        assert!(configure.apply(&configured).is_err());

        let resumed = Transition::Resume { proxy_id: "a" }
            .apply(&suspended)
            .unwrap();
        assert!(configure.apply(&resumed).is_err());
    }

    #[test]
    fn only_the_mover_of_the_current_term_can_switch() {
        let stored = &StoredConfig::default();
        let lead = |version| Transition::Lead { proxy_id: "a" }.apply(version).unwrap();
        let switch = |term| Transition::Move {
            term,
            configuration: 0,
            stored,
        };
        let hold = &Hold {
            term: 1,
            database: "shop".into(),
            deadline_ms: 5000,
            kills_sessions: false,
        };

        let initial = ConfigVersion::default();
        let held = Transition::Hold(hold).apply(&lead(&initial)).unwrap();
        let reload = Transition::Configure {
            base: &held,
            stored,
        };
        assert!(reload.apply(&held).is_err());
        assert_eq!(switch(1).apply(&held).unwrap().hold, None);

        let taken_over = lead(&held);
        assert_eq!(taken_over.hold.as_ref(), Some(hold));
        assert!(switch(1).apply(&taken_over).is_err());
        assert!(Transition::Release { term: 1 }.apply(&taken_over).is_err());
        assert!(Transition::Release { term: 3 }.apply(&taken_over).is_ok());
    }

    #[test]
    fn repair_applies_only_to_a_store_with_an_older_epoch() {
        let repair = Transition::Repair {
            epoch: 7,
            stored: &StoredConfig::default(),
        };
        let repaired = repair.apply(&ConfigVersion::default()).unwrap();

        assert_eq!(repaired.configuration, 8);
        assert!(repair.apply(&repaired).is_err());
    }
}
