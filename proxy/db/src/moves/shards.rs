//! A mover's connections to both sides, and the names of their tables.

use std::collections::BTreeMap;

use futures_util::future::join_all;

use super::shard::{Environment, Shard};
use super::{BySide, MoveError, MoveRecord, Side};

/// The connections of one side, by the name of their shard.
pub(crate) type Connections<S> = BTreeMap<String, S>;

pub(crate) struct Shards<S> {
    pub(crate) record: MoveRecord,
    pub(crate) connections: BySide<Connections<S>>,
}

#[derive(Clone, Copy, PartialEq, Eq)]
pub(super) enum Naming {
    /// The names that the rules use.
    Active,
    Parked,
}

/// Returns the first error. Unlike `try_join_all`, this lets all operations finish, so that their
/// connections stay usable.
pub(super) async fn run_all<T>(
    operations: Vec<impl Future<Output = Result<T, MoveError>>>,
) -> Result<Vec<T>, MoveError> {
    join_all(operations).await.into_iter().collect()
}

/// Gives the tables of one shard the wanted names. A table that does not exist is skipped.
async fn apply_naming(
    connection: &mut impl Shard,
    record: &MoveRecord,
    (side, shard): (Side, &str),
    naming: Naming,
) -> Result<(), MoveError> {
    let existing = connection.table_names().await?;
    let exists = |name: &str| {
        existing
            .iter()
            .any(|other| other.eq_ignore_ascii_case(name))
    };

    let mut renames = Vec::new();
    for node in record.own_nodes(side, shard) {
        let active = node.table.clone();
        let parked = node.parked_name(side);
        match (naming, exists(&active), exists(&parked)) {
            (Naming::Active, false, true) => renames.push((parked, active)),
            (Naming::Parked, true, false) => renames.push((active, parked)),
            (Naming::Active, true, true) => {
                return Err(MoveError::Refused(format!(
                    "a client has created the {} table {node}, although its rows are in {parked}: \
                     drop it on its server",
                    side.name()
                )));
            }
            _ => {}
        }
    }

    if !renames.is_empty() {
        connection.rename(&renames).await?;
    }
    Ok(())
}

impl<S: Shard> Shards<S> {
    /// Takes over both sides from any former mover, and undoes a switch that it has not committed.
    pub(crate) async fn open(
        environment: &impl Environment<Shard = S>,
        record: MoveRecord,
    ) -> Result<Self, MoveError> {
        let mut shards = Self::open_active_side(environment, record).await?;
        let inactive = shards.record.active.other();
        shards
            .take_over(environment, inactive, Naming::Parked)
            .await?;
        Ok(shards)
    }

    /// Like [`Self::open`], but for the side that clients use. They do not wait for the other one.
    pub(crate) async fn open_active_side(
        environment: &impl Environment<Shard = S>,
        record: MoveRecord,
    ) -> Result<Self, MoveError> {
        let active = record.active;
        let mut shards = Self {
            record,
            connections: BySide::with_active(active, BTreeMap::new(), BTreeMap::new()),
        };

        let outcome = shards.take_over(environment, active, Naming::Active).await;
        environment.release_transactions().await?;
        outcome.map(|()| shards)
    }

    async fn take_over(
        &mut self,
        environment: &impl Environment<Shard = S>,
        side: Side,
        naming: Naming,
    ) -> Result<(), MoveError> {
        let record = &self.record;
        let mut operations = Vec::new();
        for shard in record.shards(side) {
            operations.push(async move {
                let mut connection = environment.connect(side, shard).await?;
                // The mover of a later term closes this connection before it does anything else.
                // If that has already happened, the term shows it.
                environment.confirm_term().await?;
                apply_naming(&mut connection, record, (side, shard), naming).await?;
                Ok((shard.to_owned(), connection))
            });
        }

        let connections = run_all(operations).await?;
        self.connections[side].extend(connections);
        Ok(())
    }

    /// Gives all tables of one side the wanted names.
    pub(super) async fn apply_naming(
        &mut self,
        side: Side,
        naming: Naming,
    ) -> Result<(), MoveError> {
        let mut operations = Vec::new();
        for (shard, connection) in &mut self.connections[side] {
            let place = (side, shard.as_str());
            operations.push(apply_naming(connection, &self.record, place, naming));
        }
        run_all(operations).await.map(drop)
    }

    pub(crate) fn connection(&mut self, side: Side, shard: &str) -> &mut S {
        self.connections[side]
            .get_mut(shard)
            .expect("each shard of a moved table has a connection")
    }
}
