use tokio::sync::mpsc;

use super::*;
use crate::api::clients::ServerRequest;

const TIMEOUT: Duration = Duration::from_secs(120);
const QUEUES: Queues = Queues {
    read: 4,
    write: 4,
    perm: 6,
};

/// A directory with a virtual clock and the open connections of its brokers.
struct Fixture {
    directory: BrokerDirectory,
    now: Instant,
    connections: BTreeMap<String, (Arc<ClientLink>, mpsc::Receiver<ServerRequest>)>,
}

impl Fixture {
    fn new() -> Self {
        Self {
            directory: BrokerDirectory::default(),
            now: Instant::now(),
            connections: BTreeMap::new(),
        }
    }

    fn link(&mut self, address: &str) -> Arc<ClientLink> {
        let id = self.connections.len() as u64;
        let connection = self.connections.entry(address.into()).or_insert_with(|| {
            let (pushes, receiver) = mpsc::channel(1);
            let peer = ([127, 0, 0, 1], 1).into();
            (Arc::new(ClientLink { id, peer, pushes }), receiver)
        });
        connection.0.clone()
    }

    /// Registers `CLUSTER NAME ID ADDRESS EPOCH [MEMBER...]`.
    fn register(&mut self, line: &str, topics: &[&str]) -> Result<bool, RegistrationError> {
        let words: Vec<String> = line.split(' ').map(str::to_owned).collect();
        let registration = Registration {
            cluster: words[0].clone(),
            name: words[1].clone(),
            id: words[2].parse().unwrap(),
            address: words[3].clone(),
            replication_address: String::new(),
            members: words[5..].to_vec(),
            timeout: TIMEOUT,
            link: self.link(&words[3]),
        };

        let mut table = TopicTable::default();
        table.version.state_version = words[4].parse().unwrap();
        table.topics = topics
            .iter()
            .map(|name| (name.to_string(), QUEUES))
            .collect();
        self.directory.register(registration, table, self.now)
    }

    fn addresses(&self, topic: &str) -> Vec<String> {
        let brokers = self.directory.route(topic).brokers.into_iter();
        let addresses = brokers.flat_map(|broker| broker.addresses);
        addresses
            .map(|(id, address)| format!("{id}={address}"))
            .collect()
    }
}

#[test]
fn only_members_of_a_group_may_use_its_name() {
    let rocketmq = ["c b 0 one 1", "c b 1 two 1"];
    let diwan = ["c b 0 one 0 one two three", "c b 2 two 0 one two three"];
    for (group, claim, is_accepted) in [
        (rocketmq, "c b 0 other 1", false),
        (rocketmq, "c b 1 other 1", false),
        (rocketmq, "d b 2 other 1", false),
        (rocketmq, "c b 2 other 0 other", false),
        (rocketmq, "c b 0 two 0", false),
        (rocketmq, "c renamed 0 one 1", false),
        (rocketmq, "c b 2 three 0", true),
        (rocketmq, "c b 0 two 1", true),
        (rocketmq, "c b 0 three 2", true),
        (diwan, "c b 0 other 9", false),
        (diwan, "c b 1 other 0 other another", false),
        (diwan, "c b 0 three 0 three", true),
        (diwan, "c b 3 four 0 one four", true),
    ] {
        let mut fixture = Fixture::new();
        for member in group {
            fixture.register(member, &["t"]).unwrap();
        }

        let before = fixture.addresses("t");
        let result = fixture.register(claim, &["t"]);
        assert_eq!(result.is_ok(), is_accepted, "{claim}: {result:?}");
        assert_eq!(fixture.addresses("t") != before, is_accepted, "{claim}");
    }
}

#[test]
fn a_group_keeps_its_queues_until_its_last_member_is_removed() {
    let mut fixture = Fixture::new();
    // Only the master, which has ID 0, defines the group's topics.
    fixture.register("c b 0 one 0", &["t"]).unwrap();
    fixture.register("c b 1 two 0", &["stale"]).unwrap();
    assert!(fixture.addresses("stale").is_empty());

    // The master's connection closes. The topic stays routable through the other member.
    fixture.connections.get_mut("one").unwrap().1.close();
    assert_eq!(
        fixture.directory.remove_expired(fixture.now)[0].1,
        "b one as ID 0"
    );
    assert_eq!(fixture.addresses("t"), ["1=two"]);

    // That member takes over ID 0, and a registration without topics keeps the queues.
    assert_eq!(fixture.register("c b 0 two 0", &[]), Ok(true));
    assert_eq!(fixture.register("c b 0 two 0", &[]), Ok(false));
    assert_eq!(fixture.addresses("t"), ["0=two"]);

    // Only a broker's own connection can unregister it or renew its registration. When the last
    // member expires, the queues are removed.
    let own_link = fixture.link("two");
    let other_link = fixture.link("other");
    fixture
        .directory
        .unregister("two", &other_link)
        .unwrap_err();
    fixture
        .directory
        .renew_registrations(&own_link, fixture.now + TIMEOUT);
    fixture
        .directory
        .renew_registrations(&other_link, fixture.now + TIMEOUT * 2);
    assert!(
        fixture
            .directory
            .remove_expired(fixture.now + TIMEOUT * 2)
            .is_empty()
    );
    assert_eq!(
        fixture
            .directory
            .remove_expired(fixture.now + TIMEOUT * 3)
            .len(),
        1
    );
    assert!(fixture.addresses("t").is_empty());
}

#[test]
fn partial_registration_keeps_other_topics_until_they_time_out() {
    let mut fixture = Fixture::new();
    fixture.register("c b 0 one 0", &["old", "t"]).unwrap();
    fixture.register("c b 0 one 0", &["new"]).unwrap();
    assert_eq!(fixture.directory.topic_names("b"), ["new", "old", "t"]);
    fixture.now += TOPIC_TIMEOUT;
    fixture.register("c b 0 one 0", &["new", "t"]).unwrap();
    assert_eq!(fixture.directory.topic_names("b"), ["new", "t"]);
}

#[test]
fn brokers_and_topics_are_limited() {
    let mut fixture = Fixture::new();
    let names: Vec<String> = (0..=TOPICS_MAX).map(|name| format!("{name:06}")).collect();
    let names: Vec<&str> = names.iter().map(String::as_str).collect();
    let full = RegistrationError::Full(TOPICS_MAX, "topics");
    assert_eq!(fixture.register("c b 0 one 0", &names), Err(full));

    for number in 0..MEMBERS_MAX {
        let line = format!("c b{number} 0 at{number} 0");
        fixture.register(&line, &[]).unwrap();
    }

    let full = RegistrationError::Full(MEMBERS_MAX, "brokers");
    assert_eq!(fixture.register("c b 0 one 0", &[]), Err(full));
    fixture.register("c b0 0 at0 0", &["t"]).unwrap();
}
