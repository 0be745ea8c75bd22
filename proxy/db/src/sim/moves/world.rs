//! The servers, the log store and the reference table of a simulated move.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use diwan_core_document::parse;
use diwan_core_random::SplitMix64;
use diwan_proxy_sharding::{Rules, Schema};
use diwan_wire_mysql::{read_text_row, write_text_row};
use parking_lot::Mutex;

use crate::moves::{BySide, Column, MoveRecord, MovedTable, Node, Side, Table, ValueKind};

pub(super) const TABLE: &str = "item";
pub(super) const IDS: u64 = 60;
const COLUMNS: [&str; 4] = ["id", "owner", "code", "amount"];
const SHARDS: BySide<u64> = BySide { old: 2, new: 3 };

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Faults {
    Random,
    /// The mover stops before or after one operation of its first switch.
    InSwitch {
        operation: u64,
        is_pause: bool,
    },
}

/// A guarantee that the simulated servers withhold, to show that the simulation needs it.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum SeededBug {
    ReadsWithoutLocks,
    KeepsFormerConnections,
    RenamesWithoutWaiting,
}

/// A row. The old rules shard it by `id`, and the new ones by `owner`. `code` is unique.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) struct Item {
    pub(super) id: u64,
    pub(super) owner: u64,
    pub(super) code: u64,
    pub(super) amount: u64,
}

pub(super) fn encode(numbers: &[u64]) -> Vec<u8> {
    let texts: Vec<String> = numbers.iter().map(u64::to_string).collect();
    let values: Vec<_> = texts.iter().map(|text| Some(text.as_bytes())).collect();
    write_text_row(&values)
}

pub(super) fn decode(row: &[u8]) -> Vec<u64> {
    let number = |value: Option<&[u8]>| str::from_utf8(value.unwrap()).unwrap().parse().unwrap();
    read_text_row(row)
        .unwrap()
        .into_iter()
        .map(number)
        .collect()
}

impl Item {
    pub(super) fn to_row(self) -> Bytes {
        encode(&[self.id, self.owner, self.code, self.amount]).into()
    }

    pub(super) fn from_row(row: &[u8]) -> Self {
        let [id, owner, code, amount] = decode(row)[..] else {
            panic!("{row:?}")
        };
        Self {
            id,
            owner,
            code,
            amount,
        }
    }

    pub(super) fn shard(self, side: Side) -> usize {
        let key = BySide {
            old: self.id,
            new: self.owner,
        };
        (key[side] % SHARDS[side]) as usize
    }
}

/// The part of a server that a replica has.
#[derive(Clone, Default)]
pub(super) struct Data {
    pub(super) name: String,
    pub(super) rows: BTreeMap<u64, Item>,
    pub(super) checkpoint: Option<String>,
}

#[derive(Default)]
pub(super) struct Server {
    pub(super) data: Data,
    /// The data of a replica that lags, while the side is inactive.
    pub(super) replica: Option<Data>,
    /// Number of failovers.
    pub(super) identity: u64,
    /// The ID and the owner of each changed row.
    pub(super) log: Vec<[u64; 2]>,
    pub(super) purged: usize,
    pub(super) locked_ids: BTreeSet<u64>,
    /// Number of transactions that hold the table's metadata lock.
    pub(super) table_users: u64,
    /// Number of the mover's connection that is alive.
    pub(super) connection: u64,
}

pub(super) struct State {
    pub(super) servers: BySide<Vec<Server>>,
    pub(super) reference: BTreeMap<u64, Item>,
    /// The rows that open transactions change.
    pub(super) busy_ids: BTreeSet<u64>,
    /// Number of open transactions that came through a proxy.
    pub(super) open_transactions: u64,
    pub(super) record: MoveRecord,
    pub(super) term: u64,
    pub(super) is_held: bool,
    pub(super) faults: Option<Faults>,
    pub(super) bug: Option<SeededBug>,
    /// Number of operations since the first switch started.
    pub(super) switch_operations: Option<u64>,
    pub(super) needs_mover: bool,
    pub(super) has_clients: bool,
    pub(super) report: Report,
    pub(super) violation: Option<String>,
    random: SplitMix64,
}

#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub(super) struct Report {
    pub(super) transactions: u64,
    pub(super) attempts: u64,
    pub(super) switches: u64,
    pub(super) was_interrupted: bool,
}

pub(super) type World = Arc<Mutex<State>>;

pub(super) fn shard_name(index: usize) -> String {
    format!("ds_{index}")
}

fn nodes() -> BySide<Vec<Node>> {
    let node = |index| Node {
        shard: shard_name(index),
        table: TABLE.into(),
        is_shared: false,
    };
    SHARDS.map(|count| (0..*count as usize).map(node).collect())
}

pub(super) fn describe_table() -> Table {
    let mut schema = Schema::default();
    for name in COLUMNS {
        schema.add(
            "",
            &[TABLE, name, "bigint"].map(|text| Some(text.as_bytes())),
        );
    }
    let router = |key: &str, count: u64| {
        let rule = format!(
            "tables: {{{TABLE}: {{actualDataNodes: 'ds_${{0..{}}}.{TABLE}', databaseStrategy: \
             {{standard: {{shardingColumn: {key}, shardingAlgorithmName: by_key}}}}}}}}\n\
             shardingAlgorithms: {{by_key: {{type: MOD, props: {{sharding-count: {count}}}}}}}",
            count - 1
        );
        let rule = parse(&format!("!SHARDING\n{rule}"), true).unwrap();
        let (rules, _) = Rules::read(&[&rule], &["ds_0", "ds_1", "ds_2"][..count as usize]);
        Some(rules.row_router(TABLE, &schema).unwrap())
    };

    let column = |(position, name): (usize, &&str)| Column {
        name: (*name).to_owned(),
        kind: ValueKind::Decimal,
        position,
    };
    Table {
        name: TABLE.into(),
        columns: COLUMNS.iter().enumerate().map(column).collect(),
        compared_columns: Vec::new(),
        primary_key_columns: 1,
        key_columns: 2,
        has_key_counter: true,
        nodes: nodes(),
        routers: BySide {
            old: router("id", SHARDS.old),
            new: router("owner", SHARDS.new),
        },
        rows: IDS,
    }
}

impl State {
    pub(super) fn new(seed: u64, faults: Faults, bug: Option<SeededBug>) -> Self {
        let nodes = nodes();
        let mut servers =
            nodes.map(|nodes| nodes.iter().map(|_| Server::default()).collect::<Vec<_>>());
        for server in &mut servers.old {
            server.data.name = TABLE.into();
        }
        for server in &mut servers.new {
            server.data.name = nodes.new[0].parked_name(Side::New);
        }

        let mut reference = BTreeMap::new();
        for id in (0..IDS).filter(|id| id % 5 != 0) {
            let item = Item {
                id,
                owner: id / 2,
                code: id,
                amount: 0,
            };
            reference.insert(id, item);
            servers.old[item.shard(Side::Old)]
                .data
                .rows
                .insert(id, item);
        }

        Self {
            servers,
            reference,
            busy_ids: BTreeSet::new(),
            open_transactions: 0,
            record: MoveRecord {
                database: "shop".into(),
                active: Side::Old,
                inactive_definition: String::new(),
                tables: vec![MovedTable {
                    name: TABLE.into(),
                    nodes,
                }],
                run: 1,
                rows_per_second_max: 200,
            },
            term: 0,
            is_held: false,
            faults: Some(faults),
            bug,
            switch_operations: None,
            needs_mover: true,
            has_clients: true,
            report: Report::default(),
            violation: None,
            random: SplitMix64::new(seed),
        }
    }

    pub(super) fn below(&mut self, limit: u64) -> u64 {
        self.random.next_u64() % limit
    }

    pub(super) fn delay(&mut self, limit_ms: u64) -> Duration {
        Duration::from_millis(self.below(limit_ms))
    }

    /// Returns true once in `count` times, while random faults are on.
    pub(super) fn has_fault(&mut self, count: u64) -> bool {
        self.faults == Some(Faults::Random) && self.below(count) == 0
    }

    pub(super) fn fail(&mut self, violation: String) {
        self.violation.get_or_insert(violation);
    }

    /// Requires that a side has each row of the reference once, in its shard, and no other.
    pub(super) fn compare(&mut self, side: Side, moment: &str) {
        for index in 0..self.servers[side].len() {
            let mut expected = self.reference.clone();
            expected.retain(|_, item| item.shard(side) == index);
            let rows = &self.servers[side][index].data.rows;
            if let Some(id) = (0..IDS).find(|id| rows.get(id) != expected.get(id)) {
                let found = rows.get(&id);
                let expected = expected.get(&id);
                self.fail(format!(
                    "{moment}, {side:?} shard {index} has {found:?} for {expected:?}"
                ));
            }
        }
    }

    /// Lets a random server fail over, purge its log, or update its lagging replica.
    pub(super) fn disturb_server(&mut self) {
        let side = [Side::Old, Side::New][self.below(2) as usize];
        let index = self.below(SHARDS[side]) as usize;
        let choice = self.below(4);
        // Losing commits of the side that is or becomes active is beyond any proxy.
        let may_lose_commits = side != self.record.active && !self.is_held;

        let server = &mut self.servers[side][index];
        match choice {
            0 => server.purged = server.log.len(),
            1 => {
                server.identity += 1;
                server.connection += 1;
                server.log.clear();
                server.purged = 0;
                if let Some(replica) = server.replica.take().filter(|_| may_lose_commits) {
                    server.data = replica;
                }
            }
            _ => server.replica = may_lose_commits.then(|| server.data.clone()),
        }
    }
}
