//! The comparison of the old brokers' metadata with each target broker, and the resulting writes.

use diwan_rocketmq::codes::request;

use super::broker::{Broker, Group, Topic};
use super::metadata::{DELAY_LEVELS, MESSAGE_TYPE, Metadata, READ_WRITE, is_same_group};
use crate::Error;
use crate::report::{Finding, Report, State, Step};

pub(super) struct Write<'a> {
    target: &'a Broker,
    change: Change<'a>,
}

enum Change<'a> {
    Topic(&'a str, Topic),
    Group(&'a Group),
    /// Gives a group the first offset of these queues.
    ///
    /// Without an offset, a consumer that is offline during the cutover could start at the end of
    /// the new queues, and retention would not wait for it.
    Subscribe {
        group: &'a str,
        topic: &'a str,
        queues: Vec<u32>,
    },
}

/// Returns the differences between the source and the targets, in the order of their writes.
pub(super) async fn compare<'a>(
    source: &'a Metadata,
    targets: &'a [Broker],
    overwrite: bool,
) -> Result<Vec<Step<Write<'a>>>, Error> {
    let mut steps = Vec::new();
    for target in targets {
        let mut add = |kind, name: &str, state: State, change| {
            let write = state
                .needs_copy(overwrite)
                .then_some(Write { target, change });
            let name = match targets.len() {
                1 => name.to_owned(),
                _ => format!("{name} on {}", target.name),
            };
            let finding = Finding::new(kind, &name, state);
            steps.push(Step { finding, write });
        };
        let topics = target.topics().await?.configs;
        for (name, wanted) in &source.topics {
            let mut wanted = wanted.clone();
            let state = match topics.get(name) {
                None => State::Missing,
                Some(known) if covers(known, &wanted) => continue,
                Some(known) => {
                    // Fewer read queues would hide the messages of the others.
                    wanted.read_queue_nums = wanted.read_queue_nums.max(known.read_queue_nums);
                    State::ChangedOnTarget
                }
            };
            add("topic", name, state, Change::Topic(name, wanted));
        }
        let groups = target.groups().await?.configs;
        for (name, wanted) in &source.groups {
            let state = match groups.get(name) {
                None => State::Missing,
                Some(known) if is_same_group(known, wanted) => continue,
                Some(_) => State::ChangedOnTarget,
            };
            add("group", name, state, Change::Group(wanted));
        }
        let offsets = target.offsets().await?;
        for subscription @ (group, topic) in &source.subscriptions {
            let config = topics.get(topic).or(source.topics.get(topic));
            let committed = offsets.get(subscription);
            let queues = 0..config.map_or(0, |config| config.read_queue_nums);
            let queues = queues.filter(|queue| committed.is_none_or(|it| !it.contains_key(queue)));
            let queues: Vec<u32> = queues.collect();
            if !queues.is_empty() {
                let change = Change::Subscribe {
                    group,
                    topic,
                    queues,
                };
                let name = format!("{group}/{topic}");
                add("subscription", &name, State::Missing, change);
            }
        }
        steps.extend(compare_delay_levels(source, target).await?);
    }
    Ok(steps)
}

fn covers(known: &Topic, wanted: &Topic) -> bool {
    let kind = wanted.attributes.get(MESSAGE_TYPE);
    known.read_queue_nums >= wanted.read_queue_nums
        && known.write_queue_nums == wanted.write_queue_nums
        && (known.perm & READ_WRITE, known.order) == (wanted.perm, wanted.order)
        && (kind.is_none() || kind == known.attributes.get(MESSAGE_TYPE))
}

/// Returns the delay of each level in seconds, or `None` for a malformed level. Diwan reports each
/// delay in its largest unit, so equal tables may be spelled differently.
fn delays_s(levels: &str) -> Vec<Option<u64>> {
    const UNITS: [(char, u64); 4] = [('s', 1), ('m', 60), ('h', 3_600), ('d', 86_400)];
    let delay_s = |level: &str| {
        UNITS.iter().find_map(|(unit, unit_s)| {
            let number: u32 = level.strip_suffix(*unit)?.parse().ok()?;
            Some(u64::from(number) * unit_s)
        })
    };
    levels.split_whitespace().map(delay_s).collect()
}

/// Reports a different table of delay levels, with which messages would get other delays.
async fn compare_delay_levels<W>(
    source: &Metadata,
    target: &Broker,
) -> Result<Option<Step<W>>, Error> {
    let known = target.settings().await?.remove(DELAY_LEVELS);
    let known = known.unwrap_or_default();
    let mut wanted = source
        .settings
        .values()
        .filter_map(|it| it.get(DELAY_LEVELS));
    let wanted = wanted.find(|it| delays_s(it) != delays_s(&known));
    let key = if target.is_diwan {
        "mq.delay_levels"
    } else {
        DELAY_LEVELS
    };
    Ok(wanted.map(|wanted| {
        let state = State::Failed(format!("set {key} = {wanted:?} on the target"));
        Step {
            finding: Finding::new("setting", &DELAY_LEVELS, state),
            write: None,
        }
    }))
}

pub(super) async fn apply(steps: Vec<Step<Write<'_>>>, report: &mut Report) -> Result<(), Error> {
    for Step { finding, write } in steps {
        if let Some(Write { target, change }) = write {
            report.print(finding.after(change.apply(target).await)?);
        }
    }
    Ok(())
}

impl Change<'_> {
    async fn apply(self, target: &Broker) -> Result<(), Error> {
        match self {
            Self::Topic(name, topic) => {
                let kind = topic.attributes.get(MESSAGE_TYPE);
                let attributes =
                    kind.map_or(String::new(), |kind| format!("+{MESSAGE_TYPE}={kind}"));
                let fields = [
                    ("topic", &name as _),
                    ("defaultTopic", &"TBW102" as _),
                    ("readQueueNums", &topic.read_queue_nums as _),
                    ("writeQueueNums", &topic.write_queue_nums as _),
                    ("perm", &topic.perm as _),
                    ("topicFilterType", &"SINGLE_TAG" as _),
                    ("topicSysFlag", &0 as _),
                    ("order", &topic.order as _),
                    ("attributes", &attributes as _),
                ];
                target
                    .body(request::UPDATE_AND_CREATE_TOPIC, &fields)
                    .await?;
            }
            Self::Group(group) => {
                let body = serde_json::json!(group).to_string();
                let code = request::UPDATE_AND_CREATE_SUBSCRIPTIONGROUP;
                target.request(code, &[], body.as_bytes()).await?;
            }
            Self::Subscribe {
                group,
                topic,
                queues,
            } => {
                for queue in queues {
                    let (first, _) = target.bounds(topic, queue).await?;
                    let fields = [
                        ("consumerGroup", &group as _),
                        ("topic", &topic as _),
                        ("queueId", &queue as _),
                        ("commitOffset", &first as _),
                    ];
                    target
                        .body(request::UPDATE_CONSUMER_OFFSET, &fields)
                        .await?;
                }
            }
        }
        Ok(())
    }
}

#[cfg(test)]
mod tests {
    use super::delays_s;

    #[test]
    fn delay_levels_are_compared_by_duration() {
        assert_eq!(delays_s("1s  60s 24h"), delays_s("1s 1m 1d"));
        assert_ne!(delays_s("1s 1m"), delays_s("1s 1h"));
        assert_ne!(delays_s("1s"), delays_s("1s 1"));
    }
}
