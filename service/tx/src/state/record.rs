//! Serialized form of a transaction, for snapshots and the archive.

use diwan_wire_seata::{BranchStatus, BranchType, GlobalStatus};
use prost::Message;

use super::global::{Branch, ConnectionId, Global, Origin};
use super::pool::InternPool;

/// Serialized form of a global transaction.
#[derive(Clone, PartialEq, Message)]
pub(super) struct GlobalRecord {
    #[prost(sint64, tag = "1")]
    id: i64,
    #[prost(string, tag = "2")]
    xid: String,
    #[prost(string, tag = "3")]
    application: String,
    #[prost(string, tag = "4")]
    group: String,
    #[prost(string, tag = "5")]
    name: String,
    #[prost(uint32, tag = "6")]
    timeout_ms: u32,
    #[prost(uint64, tag = "7")]
    begun_us: u64,
    #[prost(uint32, tag = "8")]
    status: u32,
    #[prost(message, repeated, tag = "9")]
    branches: Vec<BranchRecord>,
    #[prost(uint32, tag = "10")]
    tries: u32,
    #[prost(uint64, tag = "11")]
    due_us: u64,
    #[prost(uint32, tag = "12")]
    saga_call: u32,
    #[prost(string, tag = "13")]
    last_error: String,
    #[prost(bool, tag = "14")]
    settled: bool,
    #[prost(message, optional, tag = "15")]
    finished_branches: Option<FinishedBranches>,
    /// Absent if it equals `begun_us`, as it does in all records of earlier releases.
    #[prost(uint64, optional, tag = "16")]
    begun_ms: Option<u64>,
    /// The date of the end. Only the archive has it.
    #[prost(uint64, optional, tag = "17")]
    ended_ms: Option<u64>,
    #[prost(bool, tag = "18")]
    is_overridden: bool,
}

#[derive(Clone, PartialEq, Message)]
struct FinishedBranches {
    #[prost(message, repeated, tag = "1")]
    branches: Vec<BranchRecord>,
}

#[derive(Clone, PartialEq, Message)]
struct BranchRecord {
    #[prost(sint64, tag = "1")]
    id: i64,
    #[prost(uint32, tag = "2")]
    branch_type: u32,
    #[prost(string, tag = "3")]
    resource: String,
    #[prost(string, tag = "4")]
    client: String,
    #[prost(string, tag = "5")]
    lock_key: String,
    #[prost(string, tag = "6")]
    application_data: String,
    #[prost(uint32, tag = "7")]
    status: u32,
    #[prost(uint32, tag = "8")]
    call: u32,
    #[prost(string, tag = "9")]
    node: String,
    #[prost(uint64, tag = "10")]
    connection: u64,
    #[prost(uint32, optional, tag = "11")]
    failure: Option<u32>,
    #[prost(string, tag = "12")]
    last_response: String,
}

/// Interned values that transactions share.
#[derive(Debug, Default)]
pub(super) struct Pools {
    pub(super) origins: InternPool<Origin>,
    /// Resource IDs, client IDs and node names.
    pub(super) names: InternPool<str>,
}

impl Global {
    /// Encodes an ended transaction for the archive.
    pub(super) fn to_bytes(&self, ended_ms: u64) -> Vec<u8> {
        let mut record = GlobalRecord::from(self);
        record.ended_ms = Some(ended_ms);
        record.encode_to_vec()
    }

    /// Decodes an archived transaction and the date of its end, which earlier releases did not store.
    pub fn from_bytes(bytes: &[u8]) -> Option<(Self, Option<u64>)> {
        let record = GlobalRecord::decode(bytes).ok()?;
        let ended_ms = record.ended_ms;
        Some((record.into_state(&mut Pools::default())?, ended_ms))
    }
}

impl From<&Global> for GlobalRecord {
    fn from(global: &Global) -> Self {
        let finished = &global.finished_branches;
        Self {
            id: global.id,
            xid: global.xid(),
            application: global.origin.application.clone(),
            group: global.origin.group.clone(),
            name: global.origin.name.clone(),
            timeout_ms: global.timeout_ms,
            begun_us: global.begun_us,
            begun_ms: Some(global.begun_ms).filter(|ms| *ms != global.begun_us / 1_000),
            ended_ms: None,
            status: global.status.byte().into(),
            branches: global.branches.iter().map(BranchRecord::from).collect(),
            tries: global.failed_rounds,
            due_us: global.due_us,
            saga_call: global.saga_call.into(),
            last_error: global.last_error.to_string(),
            settled: global.settled,
            is_overridden: global.is_overridden,
            finished_branches: (!finished.is_empty()).then(|| FinishedBranches {
                branches: finished.iter().map(BranchRecord::from).collect(),
            }),
        }
    }
}

impl From<&Branch> for BranchRecord {
    fn from(branch: &Branch) -> Self {
        let connection = branch.connection.as_ref();
        Self {
            id: branch.id,
            branch_type: branch.branch_type.byte().into(),
            resource: branch.resource.to_string(),
            client: branch.client.to_string(),
            lock_key: branch.lock_key.to_string(),
            application_data: branch.application_data.to_string(),
            status: branch.status.byte().into(),
            call: branch.call.into(),
            node: connection.map_or_else(String::new, |id| id.node.to_string()),
            connection: connection.map_or(0, |id| id.number),
            failure: branch.failure.map(|status| status.byte().into()),
            last_response: branch.last_response.to_string(),
        }
    }
}

impl GlobalRecord {
    /// Converts the record to a transaction. Returns `None` if its XID does not end with its ID.
    pub(super) fn into_state(self, pools: &mut Pools) -> Option<Global> {
        let status = u8::try_from(self.status).ok();
        let origin = Origin {
            label: self.xid.strip_suffix(&self.id.to_string())?.to_owned(),
            application: self.application,
            group: self.group,
            name: self.name,
        };

        let mut convert_branches = |branches: Vec<BranchRecord>| -> Vec<Branch> {
            let branches = branches.into_iter();
            branches
                .map(|branch| branch.into_state(&mut pools.names))
                .collect()
        };

        Some(Global {
            id: self.id,
            timeout_ms: self.timeout_ms,
            begun_us: self.begun_us,
            begun_ms: self.begun_ms.unwrap_or(self.begun_us / 1_000),
            status: status
                .and_then(GlobalStatus::from_byte)
                .unwrap_or(GlobalStatus::UnKnown),
            branches: convert_branches(self.branches),
            finished_branches: convert_branches(
                self.finished_branches.unwrap_or_default().branches,
            ),
            failed_rounds: self.tries,
            due_us: self.due_us,
            saga_call: u8::try_from(self.saga_call).unwrap_or_default(),
            last_error: self.last_error.into(),
            settled: self.settled,
            is_overridden: self.is_overridden,
            origin: pools.origins.intern(origin),
        })
    }
}

impl BranchRecord {
    fn into_state(self, names: &mut InternPool<str>) -> Branch {
        let branch_type = u8::try_from(self.branch_type).ok();
        let status = u8::try_from(self.status).ok();
        Branch {
            id: self.id,
            branch_type: branch_type
                .and_then(BranchType::from_byte)
                .unwrap_or(BranchType::At),
            resource: names.intern(self.resource),
            client: names.intern(self.client),
            connection: (self.connection != 0).then(|| ConnectionId {
                node: names.intern(self.node),
                number: self.connection,
            }),
            lock_key: self.lock_key.into(),
            application_data: self.application_data.into(),
            status: status
                .and_then(BranchStatus::from_byte)
                .unwrap_or(BranchStatus::Unknown),
            call: u8::try_from(self.call).unwrap_or_default(),
            failure: self
                .failure
                .and_then(|status| BranchStatus::from_byte(status.try_into().ok()?)),
            last_response: self.last_response.into(),
        }
    }
}
