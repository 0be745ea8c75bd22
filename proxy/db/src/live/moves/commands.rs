//! The commands of `diwan db move`.

use std::time::Duration;

use diwan_core_random::random;
use diwan_wire_admin::db::{MoveFinished, MovePlan, MoveRequest, MoveStatus, MoveSwitched};
use tokio::sync::oneshot;

use super::complete_status;
use super::supervisor::{Action, Order};
use super::term::no_move;
use crate::config::{ConfigFile, database_definition, read_files, routing_rules, rules_text};
use crate::live::members::Member;
use crate::live::shared_config::read_version;
use crate::live::stored::StoredConfig;
use crate::live::{AppliedConfig, ChangeError, LiveConfig};
use crate::moves::mysql::{STATE_TABLE, quote_name};
use crate::moves::plan::Survey;
use crate::moves::{MoveError, MoveRecord, Side};
use crate::{DataSource, Settings, Severity, SharedLogs, StartError};

const DEFAULT_ROWS_PER_SECOND: u64 = 20_000;
const DEADLINE_MS: std::ops::RangeInclusive<u64> = 100..=600_000;

fn refuse<T>(text: impl Into<String>) -> Result<T, MoveError> {
    Err(MoveError::Refused(text.into()))
}

fn read_new_settings(request: &MoveRequest) -> Result<Settings, ChangeError> {
    let to_file = |(name, text): &(String, String)| ConfigFile::from_text(name, text);
    let files: Vec<ConfigFile> = request.files.iter().map(to_file).collect();
    read_files(&files).map_err(|diagnostics| {
        let errors = diagnostics
            .iter()
            .filter(|found| found.severity == Severity::Error);
        ChangeError::Invalid(
            errors
                .map(ToString::to_string)
                .collect::<Vec<_>>()
                .join("; "),
        )
    })
}

/// Returns the name of the only logical database that the new settings define differently.
fn changed_database(current: &Settings, new: &Settings) -> Result<String, MoveError> {
    let mut changed = Vec::new();
    for database in &new.databases {
        let name = &database.name;
        if current.databases.iter().all(|known| known.name != *name) {
            return refuse(format!(
                "the proxy does not serve a database named {name}: set databaseName to the name \
                 that clients use"
            ));
        }
        if database_definition(&current.files, name) != database_definition(&new.files, name) {
            changed.push(name.as_str());
        }
    }

    match changed[..] {
        [name] => Ok(name.to_owned()),
        [] => refuse("the new configuration has the same data sources and rules as the proxy"),
        _ => refuse(format!(
            "the new configuration changes {}, but a move has one database: omit the other files",
            changed.join(" and ")
        )),
    }
}

/// Returns the record of a new move, or that of the current one with new addresses and passwords.
fn draft_record(stored: &StoredConfig, new: &Settings) -> Result<MoveRecord, MoveError> {
    let Some(mut record) = stored.moving.clone() else {
        let database = changed_database(&stored.settings()?, new)?;
        return Ok(MoveRecord {
            inactive_definition: database_definition(&new.files, &database),
            database,
            active: Side::Old,
            tables: Vec::new(),
            run: random(),
            rows_per_second_max: DEFAULT_ROWS_PER_SECOND,
        });
    };

    // Both sides can have the same rules, on different servers.
    let name = record.database.clone();
    let mut switched = stored.clone();
    switched.exchange_definition(&mut record.clone())?;
    let [active, inactive] = [stored.settings()?, switched.settings()?];
    let has_rules_of = |side: &Settings| routing_rules(side, &name) == routing_rules(new, &name);
    let is_in_use =
        |source: &DataSource| sources_of(&active, &name).any(|used| used.has_location_of(source));

    if has_rules_of(&inactive) && !(has_rules_of(&active) && sources_of(new, &name).all(is_in_use))
    {
        record.inactive_definition = database_definition(&new.files, &name);
    } else if !has_rules_of(&active) {
        return refuse(format!(
            "a move of {name} with other rules is in progress: end it with `diwan db move finish`"
        ));
    }
    Ok(record)
}

fn sources_of<'s>(settings: &'s Settings, database: &str) -> impl Iterator<Item = &'s DataSource> {
    let databases = settings
        .databases
        .iter()
        .filter(move |other| other.name == database);
    databases
        .flat_map(|database| &database.sources)
        .map(|(_, index)| &settings.sources[*index])
}

/// Reports the parts of the new configuration that a move does not apply, and the other logical
/// databases that it affects.
fn compare_settings(current: &Settings, new: &Settings, plan: &mut MovePlan) {
    let name = &plan.database;
    let differs =
        |tag| rules_text(&current.files, name, &[tag]) != rules_text(&new.files, name, &[tag]);
    if differs("ENCRYPT") {
        let text = "the !ENCRYPT rule differs: change it before or after the move";
        plan.problems.push(text.into());
    }
    if differs("MASK") || current.users != new.users || current.transactions != new.transactions {
        let text =
            "the move keeps the current users, masks and transaction type; a reload changes them";
        plan.warnings.push(text.into());
    }

    let is_moved =
        |source: &DataSource| sources_of(current, name).any(|moved| moved.has_location_of(source));
    for other in current.databases.iter().filter(|other| other.name != *name) {
        if sources_of(current, &other.name).any(is_moved) {
            let other = &other.name;
            plan.warnings.push(format!(
                "{other} has the same data source, and will lose the moved tables"
            ));
        }
    }
}

/// Returns the status in the latest report of the mover's proxy.
async fn reported_status(logs: &SharedLogs) -> Result<Option<MoveStatus>, ChangeError> {
    let version = read_version(logs).await?;
    let Some(mover) = version.mover else {
        return Ok(None);
    };

    let mut members = Member::list(logs).await?.into_iter();
    let Some(Member { report, .. }) = members.find(|member| member.proxy_id == mover.proxy_id)
    else {
        return Ok(None);
    };
    let is_current = report.epoch >= version.configuration.max(mover.term);
    Ok(report.move_status.filter(|_| is_current))
}

impl LiveConfig {
    /// Returns the newest configuration.
    pub(super) async fn current_config(&self) -> Result<AppliedConfig, StartError> {
        if let Some(logs) = &self.options.logs {
            self.catch_up(logs).await?;
        }
        Ok(self.applied.lock().await.clone())
    }

    pub(super) async fn require_move_support(&self) -> Result<(), MoveError> {
        let Some(logs) = &self.options.logs else {
            return match self.options.data {
                Some(_) => Ok(()),
                None => Err(ChangeError::NoStore.into()),
            };
        };

        let members = Member::list(logs).await.map_err(ChangeError::from)?;
        match members.iter().find(|member| !member.report.supports_moves) {
            None => Ok(()),
            Some(member) => refuse(format!(
                "the proxy {} has an earlier release, or is still starting",
                member.report.name
            )),
        }
    }

    /// Returns the plan, the configuration on which it is based, and the record that starts it.
    async fn survey_move(
        &self,
        request: &MoveRequest,
    ) -> Result<(MovePlan, StoredConfig, MoveRecord), MoveError> {
        self.require_move_support().await?;
        let new = read_new_settings(request)?;
        let stored = self.current_config().await?.stored;
        let mut record = draft_record(&stored, &new)?;

        let sides = stored.sides(&record)?;
        let mut survey = Survey::run(&record.database, &sides, stored.moving.as_ref()).await?;
        let cluster = self.cluster();
        let statements = cluster.statistics.snapshot(usize::MAX);
        survey.forecast(&statements.shapes).await;

        let mut plan = survey.plan;
        let tables = survey.tables;
        compare_settings(&cluster.settings, &new, &mut plan);

        // A checkpoint refers to the tables by their indexes.
        if request.copies_again || record.tables != tables {
            record.run = random();
        }
        record.tables = tables;
        if let Some(rate) = request.rows_per_second_max {
            record.rows_per_second_max = rate.max(1);
        }
        Ok((plan, stored, record))
    }

    pub(crate) async fn plan_move(&self, request: &MoveRequest) -> Result<MovePlan, MoveError> {
        Ok(self.survey_move(request).await?.0)
    }

    /// Starts or updates the move, unless the returned plan has problems.
    pub(crate) async fn start_move(&self, request: &MoveRequest) -> Result<MovePlan, MoveError> {
        let (plan, base, record) = self.survey_move(request).await?;
        if plan.problems.is_empty() {
            let edit = |stored: &mut StoredConfig| {
                if (&stored.files, &stored.moving) != (&base.files, &base.moving) {
                    return Err(ChangeError::Concurrent);
                }
                stored.moving = Some(record);
                Ok(())
            };
            self.apply_change(edit).await?;
        }
        Ok(plan)
    }

    /// Returns the status of the move, from the latest report of its proxy if that is another one.
    pub(crate) async fn move_status(&self) -> Result<MoveStatus, MoveError> {
        let record = self.cluster().settings.moving.clone().ok_or_else(no_move)?;
        let status = match (self.own_move_status(), &self.options.logs) {
            (None, Some(logs)) => reported_status(logs).await?,
            (status, _) => status,
        };
        Ok(status.unwrap_or_else(|| complete_status(&record, MoveStatus::default())))
    }

    async fn order(&self, action: Action) -> Result<Duration, MoveError> {
        let (reply, outcome) = oneshot::channel();
        if self.moves.orders.try_send(Order { action, reply }).is_err() {
            return refuse("another command of the move is waiting; try again");
        }
        outcome.await.or_else(|_| refuse("the proxy is stopping"))?
    }

    pub(crate) async fn verify_move(&self) -> Result<MoveStatus, MoveError> {
        self.order(Action::Verify).await?;
        self.move_status().await
    }

    pub(crate) async fn switch_move(
        &self,
        to: Side,
        request: &MoveRequest,
    ) -> Result<MoveSwitched, MoveError> {
        if !DEADLINE_MS.contains(&request.deadline_ms) {
            return refuse("the deadline must be between 100 ms and 10 minutes");
        }

        let record = self.cluster().settings.moving.clone().ok_or_else(no_move)?;
        if (record.active, to) == (Side::Old, Side::New) {
            let definition =
                database_definition(&read_new_settings(request)?.files, &record.database);
            if definition != record.inactive_definition {
                return refuse(
                    "the move has other data sources or rules than these files: run `diwan db \
                     move start` with them first",
                );
            }
        }

        let action = Action::Switch {
            to,
            deadline: Duration::from_millis(request.deadline_ms),
            kills_sessions: request.kills_sessions,
        };
        let pause_ms = self.order(action).await?.as_millis() as u64;
        Ok(MoveSwitched { pause_ms })
    }

    pub(crate) async fn finish_move(
        &self,
        request: &MoveRequest,
    ) -> Result<MoveFinished, MoveError> {
        let stored = self.current_config().await?.stored;
        let record = stored.moving.as_ref().ok_or_else(no_move)?;
        match (record.active, request.cancels) {
            (Side::Old, false) => {
                return refuse("clients use the old tables: switch first, or add --cancel");
            }
            (Side::New, true) => {
                return refuse("clients use the new tables: revert first, or omit --cancel");
            }
            _ => {}
        }

        let active = record.active;
        let sides = stored.sides(record)?;
        self.order(Action::Finish { active }).await?;

        let mut unused_tables = Vec::new();
        for shard in record.shards(active.other()) {
            let nodes = record.own_nodes(active.other(), shard).into_iter();
            let mut names: Vec<String> = nodes
                .map(|node| quote_name(&node.parked_name(active.other())))
                .collect();
            names.push(quote_name(STATE_TABLE));
            let sql = format!(
                "SET foreign_key_checks = 0; DROP TABLE IF EXISTS {};",
                names.join(", ")
            );
            unused_tables.push((sides[active.other()].location(shard), sql));
        }
        Ok(MoveFinished { unused_tables })
    }
}
