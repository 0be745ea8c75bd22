//! Assignment of queues to the members of a consumer group. Source:
//! apache/rocketmq:client/src/main/java/org/apache/rocketmq/client/consumer/rebalance/AllocateMessageQueueAveragely.java

use std::ops::Range;

/// Returns the range of the `count` queues that is assigned to `member`, which is empty for a
/// non-member.
///
/// Queues are divided evenly, and the first members get one extra each. `members` must be sorted by
/// name, and all members must order the queues identically.
pub fn assigned_queues<S: AsRef<str>>(members: &[S], member: &str, count: usize) -> Range<usize> {
    let index = members.iter().position(|name| name.as_ref() == member);
    let Some(index) = index else {
        return 0..0;
    };
    let per_member = count / members.len();
    let remainder = count % members.len();
    let first = index * per_member + index.min(remainder);
    first..first + per_member + usize::from(index < remainder)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn each_queue_is_assigned_to_exactly_one_member() {
        let members = ["a", "b", "c"];
        for count in 0..12 {
            let shares = members
                .iter()
                .flat_map(|name| assigned_queues(&members, name, count));
            assert_eq!(shares.collect::<Vec<_>>(), (0..count).collect::<Vec<_>>());
        }
        assert_eq!(assigned_queues(&members, "b", 4), 2..3);
        assert_eq!(assigned_queues(&members, "d", 4), 0..0);
    }
}
