//! Assignment of queues to the members of a consumer group. Source:
//! apache/rocketmq:client/src/main/java/org/apache/rocketmq/client/consumer/rebalance/AllocateMessageQueueAveragely.java

use std::ops::Range;

/// Returns the range of the `count` queues that is assigned to `member`, which is empty for a
/// non-member.
///
/// Queues are divided evenly, and the first members get one extra each. `members` must be sorted by
/// name, and all members must order the queues identically.
pub fn share<S: AsRef<str>>(members: &[S], member: &str, count: usize) -> Range<usize> {
    let place = members.iter().position(|one| one.as_ref() == member);
    let Some(place) = place else {
        return 0..0;
    };
    let (each, more) = (count / members.len(), count % members.len());
    let first = place * each + place.min(more);
    first..first + each + usize::from(place < more)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn each_queue_is_one_members() {
        let members = ["a", "b", "c"];
        for count in 0..12 {
            let shares = members.iter().flat_map(|one| share(&members, one, count));
            assert_eq!(shares.collect::<Vec<_>>(), (0..count).collect::<Vec<_>>());
        }
        assert_eq!(share(&members, "b", 4), 2..3);
        assert_eq!(share(&members, "d", 4), 0..0);
    }
}
