//! Storage format of a member's hard state.
//!
//! The write-ahead log stores a term and an opaque vote per group. The other fields are in a second
//! record of the same batch, under a companion group ID, so both records are written atomically.
//! Earlier releases ignore that group, which keeps a rollback possible during a rolling upgrade.
//!
//! The second record is a sequence of fields. Each has a tag byte and 16 bytes of data.

use std::collections::BTreeMap;

use diwan_storage_raft::{ClusterId, HardState, Identity, LogId, PeerId};
use diwan_storage_wal::{Batch, GroupId, RecoveredGroup};

use crate::store::StoreError;

const PROVISIONAL_ID: u8 = 1;
const FINAL_ID: u8 = 2;
const DISPLACED_BY: u8 = 3;
const RECOVERING_TO: u8 = 4;

/// Returns the ID under which the second record of `group` is stored.
pub fn companion_group_id(group: GroupId) -> GroupId {
    GroupId(!group.0)
}

pub(crate) fn write_hard_state(batch: &mut Batch, group: GroupId, state: &HardState) {
    let vote = state.vote.as_ref().map(PeerId::to_string);
    batch.set_hard_state(group, state.term, vote.unwrap_or_default().as_bytes());

    let identity = match state.identity {
        Identity::Unassigned => None,
        Identity::Provisional(id) => Some((PROVISIONAL_ID, id.to_bytes())),
        Identity::Final(id) => Some((FINAL_ID, id.to_bytes())),
    };
    let displaced_by = state.displaced_by.map(|id| (DISPLACED_BY, id.to_bytes()));
    let recovering_to = state.recovering_to.map(|last| {
        let number = u128::from(last.term) << 64 | u128::from(last.index);
        (RECOVERING_TO, number.to_be_bytes())
    });

    let mut fields = Vec::new();
    for (tag, data) in [identity, displaced_by, recovering_to].iter().flatten() {
        fields.push(*tag);
        fields.extend_from_slice(data);
    }
    batch.set_hard_state(companion_group_id(group), state.term, &fields);
}

pub(crate) fn read_hard_state(
    groups: &BTreeMap<GroupId, RecoveredGroup>,
    group: GroupId,
) -> Result<HardState, StoreError> {
    let record = |group| groups.get(&group)?.hard_state.as_ref();

    let mut state = HardState::default();
    if let Some(main_record) = record(group) {
        state.term = main_record.term;
        state.vote = parse_vote(&main_record.vote)?;
    }

    let Some(companion_record) = record(companion_group_id(group)) else {
        return Ok(state);
    };

    for [tag, data @ ..] in companion_record.vote.as_chunks::<17>().0 {
        let id = ClusterId::from_bytes(*data);
        let number = u128::from_be_bytes(*data);
        match *tag {
            // If an earlier release advanced the term, it may have followed another first leader.
            PROVISIONAL_ID if companion_record.term == state.term => {
                state.identity = Identity::Provisional(id);
            }
            FINAL_ID => state.identity = Identity::Final(id),
            DISPLACED_BY => state.displaced_by = Some(id),
            RECOVERING_TO => {
                state.recovering_to = Some(LogId {
                    term: (number >> 64) as u64,
                    index: number as u64,
                });
            }
            _ => {}
        }
    }

    Ok(state)
}

fn parse_vote(vote: &[u8]) -> Result<Option<PeerId>, StoreError> {
    if vote.is_empty() {
        return Ok(None);
    }
    let text = String::from_utf8_lossy(vote);
    text.parse()
        .map(Some)
        .map_err(|_| StoreError::Vote(text.into_owned()))
}
