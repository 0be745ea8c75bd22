//! Interpreter for scenario commands, which drives a group of members and prints their behavior.
#![allow(clippy::unwrap_used, clippy::disallowed_types, reason = "a test")]

use std::collections::{BTreeMap, BTreeSet};
use std::fmt::Write as _;

use diwan_storage_raft::{
    Body, Config, Configuration, Entry, Event, Fetch, HardState, LogId, LogState, Outgoing,
    Payload, PeerId, Purpose, Raft, Role, SnapshotMeta, Start, Time,
};

/// A member and its simulated disk.
struct Member {
    id: PeerId,
    raft: Option<Raft>,
    incarnation: u64,
    initial: Configuration,
    /// Settings that differ from the defaults, as `name=value`.
    options: Vec<String>,
    /// Rate of the member's clock in thousandths of simulated time. `ahead_ms` is its offset.
    clock_permille: u64,
    ahead_ms: u64,
    hard_state: HardState,
    compacted: LogId,
    entries: BTreeMap<u64, Entry>,
    snapshot: Option<SnapshotMeta>,
    /// Whether writes are held until the `sync` command.
    holds_writes: bool,
    /// Whether the disk is full. Entries are then held, but terms and votes are written.
    is_full: bool,
    held_writes: Vec<diwan_storage_raft::Write>,
    /// Whether snapshot fetches are held until the `finish_fetch` command.
    holds_fetch: bool,
    fetch: Option<Fetch>,
}

#[derive(Default)]
pub(crate) struct TestCluster {
    /// Enabled seeded bugs.
    #[cfg(feature = "seeded-bugs")]
    pub(crate) bugs: diwan_storage_raft::seeded_bugs::Bugs,
    /// First invariant violation found by the external checks.
    pub(crate) violation: Option<String>,
    /// Each applied entry by index, with the member that applied it first.
    applied: BTreeMap<u64, (u16, Entry)>,
    /// Members of other groups, which are exempt from the checks.
    foreign_members: BTreeSet<u16>,
    /// Leader of each term.
    leaders: BTreeMap<u64, u16>,
    now_ms: u64,
    members: BTreeMap<u16, Member>,
    /// Messages in flight, each with its sender.
    in_flight: Vec<(u16, Outgoing)>,
    cut_links: BTreeSet<(u16, u16)>,
    /// Number of messages sent since the last `traffic` command.
    messages_sent: usize,
    quiet: bool,
    /// Whether messages are printed as they arrive.
    prints_messages: bool,
}

fn peer_id(name: u16) -> PeerId {
    PeerId::new("m", name)
}

fn parse_member_names(words: &str) -> Vec<u16> {
    words
        .split(',')
        .filter(|word| !word.is_empty())
        .map(|word| word.parse().unwrap())
        .collect()
}

fn parse_configuration(voters: &str, learners: &str) -> Configuration {
    let peers = |words: &str| parse_member_names(words).into_iter().map(peer_id).collect();
    Configuration {
        learners: peers(learners),
        ..Configuration::of(peers(voters))
    }
}

impl TestCluster {
    /// Executes a command and returns its output.
    pub(crate) fn run_command(&mut self, command: &str) -> String {
        let words: Vec<&str> = command.split_whitespace().collect();
        let mut out = String::new();
        let number = |index| number_at(&words, index);

        match words[0] {
            "group" | "learner" | "other" | "spare" | "priority" | "clock" => {
                self.run_setup_command(&words)
            }
            "campaign" | "propose" | "read" | "handover" | "change" | "reset" | "transfer"
            | "snapshot" => self.run_raft_command(&words, &mut out),
            "cut" | "heal" | "lose" | "nodes" => self.run_network_command(&words),
            "hold" | "full" | "room" | "sync" | "delay" | "fetched" | "crash" | "start" => {
                self.run_host_command(&words, &mut out)
            }
            "run" => self.advance_time(words[1].parse().unwrap(), &mut out),

            // Check that the group has a leader by now.
            "led" => {
                let is_leader = |member: &Member| {
                    let raft = member.raft.as_ref();
                    raft.is_some_and(|raft| raft.role() == Role::Leader)
                };
                if !self.members.values().any(is_leader) {
                    self.record_violation("no leader was elected".into());
                }
            }

            "quiet" => self.quiet = true,
            "loud" => self.quiet = false,
            "show" => self.prints_messages = true,
            "hide" => self.prints_messages = false,
            "status" => self.print_status(&mut out),

            "traffic" => {
                writeln!(
                    out,
                    "{} messages since the last look",
                    std::mem::take(&mut self.messages_sent)
                )
                .unwrap();
            }
            "progress" => self.print_progress(number(1), &mut out),
            other => panic!("no command {other}"),
        }

        self.process_all_members(&mut out);
        if self.quiet && !matches!(words[0], "status" | "progress") {
            String::new()
        } else {
            out
        }
    }

    /// Executes a command that adds members or changes their settings.
    fn run_setup_command(&mut self, words: &[&str]) {
        let number = |index| number_at(words, index);
        match words[0] {
            "group" => {
                for name in parse_member_names(words[1]) {
                    self.add_member(name, parse_configuration(words[1], ""), &words[2..]);
                }
            }

            "learner" => {
                let name = number(1);
                let voters: Vec<_> = self.members.keys().map(u16::to_string).collect();
                let initial = parse_configuration(&voters.join(","), words[1]);
                for member in self.members.values_mut() {
                    member.initial = initial.clone();
                }

                self.add_member(name, initial, &words[2..]);
                for name in self.members.keys().copied().collect::<Vec<_>>() {
                    self.start_member(name);
                }
            }

            "other" => {
                self.foreign_members.insert(number(1));
                self.add_member(number(1), parse_configuration(words[1], ""), &words[2..]);
            }

            "spare" => self.add_member(number(1), Configuration::default(), &words[2..]),
            "priority" => self.set_priority(number(1), words[2]),
            "clock" => self.member(number(1)).clock_permille = words[2].parse().unwrap(),
            other => unreachable!("{other}"),
        }
    }

    /// Executes a command that calls the Raft API of one member.
    fn run_raft_command(&mut self, words: &[&str], out: &mut String) {
        let number = |index| number_at(words, index);
        match words[0] {
            "campaign" => {
                // Advance the member's clock so that its election timer expires.
                self.member(number(1)).ahead_ms += 2500;
                let now_ms = self.now_ms;
                let now = self.member(number(1)).local_time(now_ms);
                self.raft(number(1)).advance(now);
            }

            "propose" => match self.raft(number(1)).propose(words[2].to_owned().into()) {
                Ok(id) => writeln!(out, "{} proposed as {}", words[2], format_log_id(id)).unwrap(),
                Err(error) => writeln!(out, "{error}").unwrap(),
            },
            "read" => self.raft(number(1)).read_index(words[2].parse().unwrap()),
            "handover" => self.raft(number(1)).hand_over(),

            "change" => {
                let mut target = parse_configuration(words[2], words.get(3).copied().unwrap_or(""));
                // Use the members' full IDs, which include their priorities.
                for peer in &mut target.peers {
                    if let Some(member) = self.members.get(&peer.port()) {
                        *peer = member.id.clone();
                    }
                }

                if let Err(error) = self.raft(number(1)).change_members(target) {
                    writeln!(out, "{error}").unwrap();
                }
            }

            "reset" => {
                self.raft(number(1))
                    .reset_peers(parse_configuration(words[2], ""))
                    .unwrap();
            }

            "transfer" => {
                if let Err(error) = self.raft(number(1)).transfer_leader(&peer_id(number(2))) {
                    writeln!(out, "{error}").unwrap();
                }
            }

            "snapshot" => {
                let member = self.member(number(1));
                let raft = member.raft.as_mut().unwrap();
                let index = raft.applied_index();
                member.snapshot = raft.snapshot_meta(index);
                raft.compact(index, 0);
                writeln!(out, "{} snapshot at {index}", number(1)).unwrap();
            }
            other => unreachable!("{other}"),
        }
    }

    /// Executes a command that changes the network between the members.
    fn run_network_command(&mut self, words: &[&str]) {
        match words[0] {
            "cut" => {
                for a in parse_member_names(words[1]) {
                    for b in parse_member_names(words[2]) {
                        self.cut_links.insert((a, b));
                        if words.get(3) != Some(&"oneway") {
                            self.cut_links.insert((b, a));
                        }
                    }
                }
            }

            "heal" => self.cut_links.clear(),
            "lose" => self.in_flight.clear(),

            // Set whether all nodes respond to each other's pings.
            "nodes" => {
                for raft in self
                    .members
                    .values_mut()
                    .filter_map(|member| member.raft.as_mut())
                {
                    raft.set_nodes_responding(words[1] == "answer");
                }
            }
            other => unreachable!("{other}"),
        }
    }

    /// Executes a command that affects a member's disk, its snapshot download or its process.
    fn run_host_command(&mut self, words: &[&str], out: &mut String) {
        let number = |index| number_at(words, index);
        match words[0] {
            "hold" => self.member(number(1)).holds_writes = true,
            "full" => self.member(number(1)).is_full = true,

            "room" => {
                self.member(number(1)).is_full = false;
                self.raft(number(1)).disk_full(false);
                let member = self.member(number(1));
                for write in std::mem::take(&mut member.held_writes) {
                    member.persist(write);
                }
            }

            "sync" => {
                // Complete all held writes, or only the given number.
                let member = self.member(number(1));
                let count = words.get(2).map(|count| count.parse().unwrap());
                member.holds_writes = count.is_some();
                let count = count.unwrap_or(member.held_writes.len());
                for write in member.held_writes.drain(..count).collect::<Vec<_>>() {
                    member.persist(write);
                }
            }

            "delay" => self.member(number(1)).holds_fetch = true,
            "fetched" => {
                let member = self.member(number(1));
                member.holds_fetch = false;
                if let Some(fetch) = member.fetch.take() {
                    member.finish_fetch(&fetch, words.get(2).copied(), out);
                }
            }

            "crash" => {
                let member = self.member(number(1));
                member.raft = None;
                member.fetch = None;
                member.held_writes.clear();
                self.in_flight.retain(|(from, _)| *from != number(1));
            }
            "start" => self.start_member(number(1)),
            other => unreachable!("{other}"),
        }
    }

    fn record_violation(&mut self, description: String) {
        self.violation.get_or_insert(description);
    }

    /// Checks election safety and state machine safety.
    fn check_safety(&mut self, name: u16, events: &[Event], apply: &[Entry]) {
        if self.foreign_members.contains(&name) {
            return;
        }

        for event in events {
            if let Event::Role {
                role: Role::Leader,
                term,
                ..
            } = event
            {
                let first_member = *self.leaders.entry(*term).or_insert(name);
                if first_member != name {
                    self.record_violation(format!(
                        "{first_member} and {name} both lead term {term}"
                    ));
                }
            }
        }

        for entry in apply {
            let applied_entry = (name, entry.clone());
            let (first_member, earlier_entry) =
                self.applied.entry(entry.id.index).or_insert(applied_entry);
            if earlier_entry != entry {
                let first_member = *first_member;
                let earlier_entry = format_log_id(earlier_entry.id);
                let applied_entry = format_log_id(entry.id);
                self.record_violation(format!(
                    "{name} applies {applied_entry} where {first_member} applied {earlier_entry}"
                ));
            }
        }
    }

    fn add_member(&mut self, name: u16, initial: Configuration, options: &[&str]) {
        let member = Member {
            id: peer_id(name),
            raft: None,
            incarnation: 0,
            initial,
            options: options.iter().map(|word| (*word).to_owned()).collect(),
            clock_permille: 1000,
            ahead_ms: 0,
            hard_state: HardState::default(),
            compacted: LogId::default(),
            entries: BTreeMap::new(),
            snapshot: None,
            holds_writes: false,
            is_full: false,
            held_writes: Vec::new(),
            holds_fetch: false,
            fetch: None,
        };

        self.members.insert(name, member);
        self.start_member(name);
    }

    fn set_priority(&mut self, name: u16, level: &str) {
        let prioritized_id: PeerId = format!("m:{name}::{level}").parse().unwrap();
        for member in self.members.values_mut() {
            for voter in member
                .initial
                .peers
                .iter_mut()
                .filter(|voter| **voter == prioritized_id)
            {
                *voter = prioritized_id.clone();
            }
        }

        self.member(name).id = prioritized_id;
        for name in self.members.keys().copied().collect::<Vec<_>>() {
            self.start_member(name);
        }
    }

    fn member(&mut self, name: u16) -> &mut Member {
        self.members.get_mut(&name).unwrap()
    }

    fn raft(&mut self, name: u16) -> &mut Raft {
        self.member(name).raft.as_mut().expect("it is up")
    }

    /// Starts or restarts a member from what its simulated disk holds.
    fn start_member(&mut self, name: u16) {
        let now_ms = self.now_ms;
        #[cfg(feature = "seeded-bugs")]
        let bugs = self.bugs;

        let member = self.member(name);
        member.incarnation += 1;
        let mut config = Config::new(member.id.clone(), member.initial.clone());
        config.seed = u64::from(name) * 1000 + member.incarnation;
        config.clock_drift_permille = 10;
        #[cfg(feature = "seeded-bugs")]
        {
            config.bugs = bugs;
        }

        for option in &member.options {
            apply_option(&mut config, option);
        }

        // Rebuild the log's summary, as the host does during recovery.
        let mut log = LogState {
            compacted: member.compacted,
            last: member.compacted.index,
            ..LogState::default()
        };
        log.configurations.extend(
            member
                .snapshot
                .iter()
                .map(|meta| (meta.last.index, meta.configuration.clone())),
        );

        for entry in member.entries.values() {
            log.last = entry.id.index;
            if log
                .terms
                .last()
                .is_none_or(|(_, term)| *term != entry.id.term)
            {
                log.terms.push((entry.id.index, entry.id.term));
            }
            if let Payload::Configuration(configuration) = &entry.payload {
                log.configurations
                    .push((entry.id.index, Configuration::clone(configuration)));
            }
        }

        let start = Start {
            hard_state: member.hard_state.clone(),
            log,
            snapshot: member.snapshot.clone(),
        };
        let now = member.local_time(now_ms);
        member.raft = Some(Raft::new(config, start, now));
    }

    /// Advances time in steps of 10 ms. Each message takes one step to arrive.
    fn advance_time(&mut self, ms: u64, out: &mut String) {
        for _ in 0..ms / 10 {
            self.now_ms += 10;

            for (from, message) in std::mem::take(&mut self.in_flight) {
                let to = message.to.port();
                if self.cut_links.contains(&(from, to)) {
                    continue;
                }
                if let Some(raft) = self
                    .members
                    .get_mut(&to)
                    .and_then(|member| member.raft.as_mut())
                {
                    if self.prints_messages {
                        let now_ms = self.now_ms;
                        let text = describe_message(&message.body);
                        writeln!(out, "{now_ms:>6} {from}->{to} {text}").unwrap();
                    }

                    if let Err(error) = raft.step(&peer_id(from), message.token, message.body)
                        && self.prints_messages
                    {
                        writeln!(out, "       {to} refuses: {error}").unwrap();
                    }
                }
            }

            let now_ms = self.now_ms;
            for member in self.members.values_mut() {
                let now = member.local_time(now_ms);
                if let Some(raft) = &mut member.raft {
                    raft.advance(now);
                }
            }

            self.process_all_members(out);
        }
    }

    fn process_all_members(&mut self, out: &mut String) {
        for name in self.members.keys().copied().collect::<Vec<_>>() {
            self.process_ready(name, out);
        }
    }

    /// Acts as the host of one member: handles its output until there is none, and prints what
    /// happens to `out`.
    fn process_ready(&mut self, name: u16, out: &mut String) {
        let now_ms = self.now_ms;
        loop {
            let member = self.members.get_mut(&name).unwrap();
            let Some(raft) = &mut member.raft else { return };
            let ready = raft.ready();
            if ready.is_empty() {
                return;
            }

            print_ready(&ready, &format!("{now_ms:>6} {name}"), out);

            if let Some(last) = ready.apply.last() {
                raft.applied(last.id.index);
            }

            for read in &ready.read_back {
                let entries = member
                    .entries
                    .range(read.low..=read.high)
                    .map(|(_, entry)| entry.clone())
                    .collect();
                raft.entries_read(&read.purpose.clone(), entries);
                if read.purpose != Purpose::Apply {
                    writeln!(
                        out,
                        "{now_ms:>6} {name} reads {}..={} back",
                        read.low, read.high
                    )
                    .unwrap();
                }
            }

            for peer in &ready.offers {
                match &member.snapshot {
                    Some(meta) => {
                        writeln!(
                            out,
                            "{now_ms:>6} {name} offers {} its snapshot at {}",
                            peer.port(),
                            meta.last.index
                        )
                        .unwrap();
                        raft.offer_snapshot(peer, meta.clone(), "remote://m:1/1".into());
                    }
                    None => raft.snapshot_refused(peer),
                }
            }

            if let Some(fetch) = ready.fetch {
                if member.holds_fetch {
                    member.fetch = Some(fetch)
                } else {
                    let mut text = String::new();
                    member.finish_fetch(&fetch, None, &mut text);
                    for line in text.lines() {
                        writeln!(out, "{now_ms:>6} {line}").unwrap();
                    }
                }
            }

            if let Some(write) = ready.write {
                member.submit_write(write);
            }

            self.check_safety(name, &ready.events, &ready.apply);
            self.messages_sent += ready.messages.len();
            self.in_flight
                .extend(ready.messages.into_iter().map(|message| (name, message)));
        }
    }

    /// Prints a leader's replication progress for each follower.
    fn print_progress(&self, name: u16, out: &mut String) {
        let raft = self.members[&name].raft.as_ref().unwrap();
        for peer in raft.status().peers {
            let port = peer.peer.port();
            let matched = peer.matched;
            let inflight = peer.inflight;
            writeln!(
                out,
                "{port} {} holds {matched}, {inflight} on the way",
                peer.state
            )
            .unwrap();
        }
    }

    fn print_status(&self, out: &mut String) {
        for (name, member) in &self.members {
            let Some(raft) = &member.raft else {
                writeln!(out, "{name} is down").unwrap();
                continue;
            };

            let status = raft.status();
            let leader = status
                .leader
                .map_or_else(|| "-".to_owned(), |leader| leader.port().to_string());
            let configuration = status.configuration.to_string().replace("m:", "");

            writeln!(
                out,
                "{name} {:?} term {} leader {leader} last {} stable {} committed {} of [{configuration}]{}",
                status.role,
                status.term,
                format_log_id(status.last),
                status.stable,
                status.committed,
                if status.quiesced { " silent" } else { "" }
            )
            .unwrap();
        }
    }
}

/// Applies an option, which is either `lease` or a number written as `name=value`.
fn apply_option(config: &mut Config, option: &str) {
    let Some((name, value)) = option.split_once('=') else {
        assert_eq!(option, "lease");
        config.lease_reads = true;
        return;
    };

    let value: usize = value.parse().unwrap();
    match name {
        "bytes" => config.message_bytes_max = value,
        "cache" => config.cache_bytes_max = value,
        "delay" => config.commit_delay = std::time::Duration::from_millis(value as u64),
        "entries" => config.message_entries_max = value,
        "inflight" => config.inflight_messages_max = value,
        "margin" => config.catch_up_margin = value as u64,
        "reads" => config.reads_max = value,
        "seed" => config.seed += value as u64 * 10_000,
        "timeout" => {
            let timeout = std::time::Duration::from_millis(value as u64);
            *config = config.clone().with_election_timeout(timeout);
        }
        "uncommitted" => config.uncommitted_bytes_max = value,
        other => panic!("no option {other}"),
    }
}

/// Describes a message in the words that the scenario files expect.
fn describe_message(body: &Body) -> String {
    let yes_or_no = |flag: bool| if flag { "yes" } else { "no" };

    match body {
        Body::VoteRequest(vote) => {
            let kind = if vote.pre_vote { "pre-vote" } else { "vote" };
            format!(
                "asks for a {kind} in term {}, log ends at {}",
                vote.term,
                format_log_id(vote.last)
            )
        }

        Body::VoteResponse { term, granted } => format!("{}, term {term}", yes_or_no(*granted)),
        Body::AppendRequest(append) => {
            let kind = match (append.heartbeat, append.entries.len()) {
                (true, _) => "heartbeat".to_owned(),
                (_, 0) => "probe".to_owned(),
                (_, 1) => "1 entry".to_owned(),
                (_, count) => format!("{count} entries"),
            };
            format!(
                "{kind} after {}, committed {}",
                format_log_id(append.prev),
                append.committed
            )
        }

        Body::AppendResponse(response) => {
            let last = response
                .last_index
                .map(|last| format!(", last {last}"))
                .unwrap_or_default();
            format!(
                "{}, term {}{last}",
                yes_or_no(response.success),
                response.term
            )
        }

        Body::InstallRequest(install) => {
            format!("snapshot at {}", format_log_id(install.meta.last))
        }
        Body::InstallResponse { success, .. } => format!("snapshot: {}", yes_or_no(*success)),
        Body::TimeoutNowRequest { term } => format!("TimeoutNow, term {term}"),
        Body::TimeoutNowResponse { success, .. } => format!("stands: {}", yes_or_no(*success)),
        Body::ReadIndexRequest { .. } => "up to where may be read?".to_owned(),
        Body::ReadIndexResponse { index, success } => {
            format!("read at {index}: {}", yes_or_no(*success))
        }
        Body::Error { message, .. } => format!("error: {message}"),
    }
}

/// Returns the number at `index` of a command's words, or 0 if the command is shorter.
fn number_at(words: &[&str], index: usize) -> u16 {
    words.get(index).map_or(0, |word| word.parse().unwrap())
}

/// Prints a member's events, applied commands and finished reads, each after `prefix`.
fn print_ready(ready: &diwan_storage_raft::Ready, prefix: &str, out: &mut String) {
    for event in &ready.events {
        if let Some(line) = describe_event(event) {
            writeln!(out, "{prefix} {line}").unwrap();
        }
    }

    for entry in &ready.apply {
        if let Payload::Data(data) = &entry.payload {
            let id = format_log_id(entry.id);
            writeln!(
                out,
                "{prefix} applies {id} {}",
                String::from_utf8_lossy(data)
            )
            .unwrap();
        }
    }

    for read in &ready.reads {
        let context = read.context;
        match &read.index {
            Ok(index) => writeln!(out, "{prefix} read {context} may be served at {index}").unwrap(),
            Err(error) => writeln!(out, "{prefix} read {context} fails: {error}").unwrap(),
        }
    }
}

impl Member {
    fn finish_fetch(&mut self, fetch: &Fetch, failure: Option<&str>, out: &mut String) {
        let name = self.id.port();
        let meta = fetch.request.meta.clone();
        let raft = self.raft.as_mut().unwrap();
        if failure.is_some() {
            writeln!(out, "{name} gets no snapshot at {}", meta.last.index).unwrap();
            raft.snapshot_failed(fetch.token, "it broke");
        } else if raft.begin_install(fetch.token) {
            writeln!(out, "{name} installs a snapshot at {}", meta.last.index).unwrap();
            self.snapshot = Some(meta.clone());
            raft.snapshot_installed(fetch.token, meta);
        } else {
            let index = meta.last.index;
            writeln!(out, "{name} needs the snapshot at {index} no more").unwrap();
        }
    }

    fn local_time(&self, now_ms: u64) -> Time {
        Time(now_ms * self.clock_permille + self.ahead_ms * 1000)
    }

    fn submit_write(&mut self, mut write: diwan_storage_raft::Write) {
        if self.is_full && !(write.append.is_empty() && self.held_writes.is_empty()) {
            if let Some(hard_state) = write.hard_state.take() {
                self.hard_state = hard_state;
            }
            let sequence = write.sequence;
            self.held_writes.push(write);
            let raft = self.raft.as_mut().unwrap();
            raft.hard_state_persisted(sequence);
            raft.disk_full(true);
        } else if self.holds_writes {
            self.held_writes.push(write);
        } else {
            self.persist(write);
        }
    }

    fn persist(&mut self, write: diwan_storage_raft::Write) {
        let sequence = write.sequence;

        if let Some(hard_state) = write.hard_state {
            self.hard_state = hard_state;
        }
        if let Some(reset) = write.reset {
            self.compacted = reset;
            self.entries.clear();
        }

        if let Some(first_member) = write.append.first() {
            self.entries.split_off(&first_member.id.index);
        }
        self.entries.extend(
            write
                .append
                .into_iter()
                .map(|entry| (entry.id.index, entry)),
        );

        if let Some(compact) = write.compact {
            self.compacted = compact;
            self.entries = self.entries.split_off(&(compact.index + 1));
        }

        self.raft.as_mut().unwrap().persisted(sequence);
    }
}

fn format_log_id(id: LogId) -> String {
    format!("{}.{}", id.term, id.index)
}

fn describe_event(event: &Event) -> Option<String> {
    Some(match event {
        Event::Role { role, term, leader } => match leader {
            Some(leader) => format!("is {role:?} in term {term} under {}", leader.port()),
            None => format!("is {role:?} in term {term}"),
        },
        Event::Leading { term, index } => format!("leads term {term}, all before {index} is known"),
        Event::Configuration {
            index,
            configuration,
        } => {
            format!(
                "learns at {index}: [{}]",
                configuration.to_string().replace("m:", "")
            )
        }
        Event::ChangeEnded(Ok(())) => "change of members done".into(),
        Event::ChangeEnded(Err(error)) => format!("change of members: {error}"),
        Event::TransferFailed(to) => format!("{} did not take over", to.port()),
    })
}
