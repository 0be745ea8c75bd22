//! Removal of selected dead letters.

use std::collections::BTreeSet;
use std::sync::Arc;

use diwan_storage_service_host::Output;

use super::broker::Broker;
use super::command::{CommandResult, SendBack};
use super::position::{Name, Position, PositionTarget, dead_letter_topic};

/// The number of a group's oldest dead letters that can be selected. It limits how long one command
/// blocks the log.
const SELECTABLE_MAX: usize = 100_000;

impl Broker {
    /// Removes dead letters, and optionally turns them into retries that are due now. The result
    /// has one element for each removed letter.
    ///
    /// A queue has no gaps, so the older letters move to higher offsets. A consumer of the
    /// dead-letter topic may therefore see a letter twice, but it misses none.
    pub(super) fn remove_dead_letters(
        &mut self,
        group: &Name,
        positions: &[Position],
        resends: bool,
        now_ms: u64,
        output: &mut Output<Self>,
    ) -> CommandResult {
        let name = dead_letter_topic(group);
        let mut selected = BTreeSet::from_iter(positions);
        let mut removed = Vec::new();
        let mut kept = Vec::new();
        let Some(queue) = self.topic(&name).and_then(|topic| topic.queue(0)) else {
            return CommandResult::Each(Vec::new());
        };

        // Split the start of the queue into removed and kept letters, until all selected ones are
        // found.
        let first = queue.first_offset();
        let mut moved_count = 0;
        for (_, record) in queue.unsealed_from(0).take(SELECTABLE_MAX) {
            if selected.is_empty() {
                break;
            } else if selected.remove(&record.place) {
                removed.push(record);
                moved_count = kept.len();
            } else {
                kept.push((record, self.origin_entry_index(record.place)));
            }
        }

        // Only the letters before the last removed one have to move.
        kept.truncate(moved_count);

        // A resent letter refers to its source message. It is due at once, whatever its attempts.
        for record in removed.iter().filter(|_| resends) {
            let copy = match record.place.target() {
                PositionTarget::Copy(number) => self.copy_by_number(number),
                PositionTarget::Entry { .. } => None,
            };
            let back = SendBack {
                group: group.clone(),
                place: copy.map_or(record.place, |copy| copy.of),
                tag: record.tag,
                id: record.id,
                after_ms: Some(0),
                level: 0,
                times_max: u32::MAX,
                bytes: record.bytes,
                from: None,
            };
            self.create_retry_or_dead_letter(back, 1, now_ms, output);
        }

        // Gather the removed letters at the start of the queue, where trimming releases them.
        let reordered = removed.iter().map(|record| (*record, u64::MAX)).chain(kept);
        if let Some(topic) = self.topics.get_mut(&name) {
            let queue = &mut Arc::make_mut(topic).queues[0];
            for (offset, (record, oldest)) in (first..).zip(reordered) {
                queue.replace(offset, record, oldest);
            }
        }

        self.trim_queue(&name, 0, first + removed.len() as u64);
        CommandResult::Each(vec![Ok(()); removed.len()])
    }
}
