//! Kill test for Raft: three or five real members run under load on disks that lose unsynced
//! writes.
//!
//! The test kills members with SIGKILL, pauses them, restarts them in turn, fails the power of all
//! of them, and fills their disks. With `--partitions`, it also cuts links in one or both
//! directions. Clients put unique values and read them with linearizable gets. The resulting
//! history must be linearizable.
//!
//! ```text
//! diwan-kills --store target/debug/kv --disk disk.so --place DIR [--kills 30] [--members 3] [--seed S] [--lies]
//! ```

mod client;
mod history;
mod member;

use std::net::SocketAddrV4;
use std::path::PathBuf;
use std::process::ExitCode;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, AtomicU16, Ordering};
use std::thread;
use std::time::{Duration, Instant};

use clap::Parser;
use diwan_kills::network::Network;
use diwan_kills::rewind::{Losses, Share};
use diwan_sim::{Action, Random};

use crate::client::{Client, RequestResult};
use crate::history::{History, bytes_of, value_of};
use crate::member::{Member, Program};

/// Kills members of a Raft group and checks linearizability. The exit code is 1 for a violation,
/// and 2 if the run was inconclusive.
#[derive(Parser)]
struct Arguments {
    /// Path of the `kv` binary.
    #[arg(long)]
    store: PathBuf,
    /// Path of the library built from disk.c.
    #[arg(long)]
    disk: PathBuf,
    /// Directory for the members' data.
    #[arg(long)]
    place: PathBuf,
    /// Port of the first member. The others use the following ports.
    #[arg(long, default_value_t = 24900)]
    port: u16,
    /// Number of processes to kill.
    #[arg(long, default_value_t = 30)]
    kills: u32,
    /// Number of members.
    #[arg(long, default_value_t = 3)]
    members: usize,
    /// Random seed. The default is derived from the clock.
    #[arg(long)]
    seed: Option<u64>,
    /// Make fdatasync a no-op once the group is running. The test must then find a violation.
    #[arg(long)]
    lies: bool,
    /// Lose all unsynced writes instead of a random subset.
    #[arg(long)]
    lose_all: bool,
    /// Inject only simultaneous power failures of all members.
    #[arg(long)]
    power_only: bool,
    /// Also inject network partitions. This process must run in its own network namespace.
    #[arg(long)]
    partitions: bool,
    /// Size of a log segment, in bytes.
    #[arg(long, default_value_t = 1 << 20)]
    segment_bytes: u32,
    /// URL of an external log store for the members' log.
    #[arg(long)]
    log: Option<String>,
    /// Executable that kills and restarts the external log store.
    #[arg(long, requires = "log")]
    engine: Option<PathBuf>,
}

const CLIENTS: u64 = 8;
/// Maximum time from the end of a fault until a put succeeds.
const RECOVERY: Duration = Duration::from_secs(20);

/// State shared by the client threads and the fault injector.
struct Shared {
    history: History,
    addresses: Vec<SocketAddrV4>,
    ports: Vec<u16>,
    leader: AtomicU16,
    stop: AtomicBool,
}

fn main() -> ExitCode {
    let arguments = Arguments::parse();
    let seed = diwan_kills::seed(arguments.seed);
    println!("seed {seed}");
    let mut group = match Group::begin(&arguments, seed) {
        Ok(group) => group,
        Err(why) => {
            eprintln!("{why}");
            return ExitCode::from(2);
        }
    };
    let clients: Vec<_> = (0..CLIENTS)
        .map(|number| {
            let shared = group.shared.clone();
            let random = Random::new(seed ^ (number + 1) << 32);
            thread::spawn(move || work(&shared, random))
        })
        .collect();
    let outcome = group.live_through(arguments.kills, arguments.lies);
    group.shared.stop.store(true, Ordering::Relaxed);
    for client in clients {
        // A client that panicked has already printed its message.
        let _ = client.join();
    }
    // A linearizability violation takes precedence over any other error.
    let outcome = match (outcome, group.shared.history.violation()) {
        (_, Some(broken)) => Err(broken),
        (Ok(()), None) => group.check(),
        (Err(why), None) => Err(why),
    };
    let (history, losses, faults) = (group.shared.history.counts(), group.losses, group.faults);
    println!("{faults:?}\n{losses:?}\n{history:?}");
    match outcome {
        Ok(())
            // With an external log store, members write nothing to their own disks.
            if arguments.log.is_none()
                && (losses.sectors_lost == 0
                    || faults.full_disks > 10 && faults.full_disks_felt == 0)
                || history.puts == 0
                || history.gets == 0 =>
        {
            println!("inconclusive: the run had no effective disk fault or no successful operation");
            ExitCode::from(2)
        }
        Ok(()) => {
            println!(
                "seed {seed}: {} kills, {} of {} unsynced sectors lost, {} acknowledged puts, {} gets: nothing lost",
                faults.kills, losses.sectors_lost, losses.sectors, history.puts, history.gets
            );
            ExitCode::SUCCESS
        }
        Err(why) => {
            println!(
                "{why}\nseed {seed}: BROKEN after {} kills: {}",
                faults.kills,
                why.lines().next().unwrap_or_default()
            );
            ExitCode::FAILURE
        }
    }
}

/// Runs one client, which sends sequential requests until `stop` is set.
fn work(shared: &Shared, mut random: Random) {
    let mut client = Client::new(&shared.addresses);
    while !shared.stop.load(Ordering::Relaxed) {
        let key = shared.history.key(&mut random);
        if random.chance(2, 5) {
            // Gets go to any member.
            let port = *random.pick(&shared.ports);
            let called = shared.history.now();
            get(shared, &mut client, port, key, called);
        } else {
            put(shared, &mut client, &mut random, key);
        }
    }
}

fn name(key: u64) -> String {
    format!("key-{key:012}")
}

fn put(shared: &Shared, client: &mut Client, random: &mut Random, key: u64) {
    let value = shared.history.value();
    let bytes = bytes_of(value);
    while !shared.stop.load(Ordering::Relaxed) {
        let port = shared.leader.load(Ordering::Relaxed);
        let called = shared.history.now();
        let answer = client.put(port, &name(key), &bytes);
        let returned = shared.history.now();
        match answer {
            RequestResult::Done(_) => {
                return shared
                    .history
                    .record(key, Action::Put(value), called, Some(returned));
            }
            RequestResult::Unknown => {
                look_elsewhere(shared, random, port);
                return shared.history.record(key, Action::Put(value), called, None);
            }
            RequestResult::NotDone(Some(leader)) if shared.ports.contains(&leader) => {
                shared.leader.store(leader, Ordering::Relaxed);
            }
            RequestResult::NotDone(_) => look_elsewhere(shared, random, port),
        }
        thread::sleep(Duration::from_millis(5));
    }
}

fn look_elsewhere(shared: &Shared, random: &mut Random, from: u16) {
    let other = *random.pick(&shared.ports);
    let _ = shared
        .leader
        .compare_exchange(from, other, Ordering::Relaxed, Ordering::Relaxed);
}

/// Sends a get and records it. Returns true if it succeeded.
fn get(shared: &Shared, client: &mut Client, port: u16, key: u64, called: u64) -> bool {
    let RequestResult::Done(found) = client.get(port, &name(key)) else {
        thread::sleep(Duration::from_millis(5));
        return false;
    };
    let returned = shared.history.now();
    let value = match found {
        None => 0,
        // A corrupt value is recorded as one that no client has put, which fails the check.
        Some(bytes) => value_of(&bytes).unwrap_or(u64::MAX),
    };
    shared
        .history
        .record(key, Action::Get(value), called, Some(returned));
    true
}

/// Numbers of injected faults, by kind.
#[derive(Clone, Copy, Debug, Default)]
struct Faults {
    kills: u32,
    freezes: u32,
    power_failures: u32,
    rolling_restarts: u32,
    partitions: u32,
    one_way_partitions: u32,
    full_disks: u32,
    full_disks_felt: u32,
    engine_kills: u32,
}

struct Group {
    members: Vec<Member>,
    program: Program,
    shared: Arc<Shared>,
    network: Network,
    random: Random,
    lose_all: bool,
    power_only: bool,
    engine: Option<PathBuf>,
    losses: Losses,
    faults: Faults,
}

impl Group {
    fn begin(arguments: &Arguments, seed: u64) -> Result<Group, String> {
        let absolute = |path: &PathBuf| {
            path.canonicalize()
                .map_err(|error| format!("{}: {error}", path.display()))
        };
        let place = absolute(&arguments.place)?;
        let ports: Vec<u16> = (0..arguments.members)
            .map(|number| arguments.port + number as u16)
            .collect();
        let network = if arguments.partitions {
            Network::of_namespaces(&ports)?
        } else {
            Network::loopback(&ports)
        };
        let addresses = network.addresses().to_vec();
        let peers: Vec<String> = addresses.iter().map(ToString::to_string).collect();
        let member = |(number, address): (usize, &SocketAddrV4)| {
            let place = place.join(address.port().to_string());
            Member::new(place, *address, network.namespace(number))
        };
        let members: Result<Vec<Member>, _> = addresses.iter().enumerate().map(member).collect();
        let mut group = Group {
            members: members.map_err(|error| error.to_string())?,
            program: Program {
                path: absolute(&arguments.store)?,
                disk: absolute(&arguments.disk)?,
                lies: place.join("lies"),
                segment_bytes: arguments.segment_bytes,
                peers: peers.join(","),
                log: arguments.log.clone(),
            },
            shared: Arc::new(Shared {
                history: History::new(),
                addresses,
                leader: AtomicU16::new(ports[0]),
                ports,
                stop: AtomicBool::new(false),
            }),
            network,
            random: Random::new(seed),
            lose_all: arguments.lose_all,
            power_only: arguments.power_only,
            engine: arguments.engine.clone(),
            losses: Losses::default(),
            faults: Faults::default(),
        };
        for member in &mut group.members {
            member.start(&group.program)?;
        }
        if group.network.can_cut() {
            group.network.prove()?;
        }
        Ok(group)
    }

    fn live_through(&mut self, kills: u32, lies: bool) -> Result<(), String> {
        self.await_put()?;
        if lies {
            // Let the log create its spare segments first. A node would report a segment with an
            // unsynced header as corrupt.
            thread::sleep(Duration::from_secs(4));
            std::fs::write(&self.program.lies, "").map_err(|error| error.to_string())?;
        }
        let mut told = 0;
        // A short run may kill only members whose writes are all synced. Continue until a write has
        // been lost.
        while self.faults.kills < kills
            || self.losses.sectors_lost == 0
                && self.faults.kills < 10 * kills
                && self.program.log.is_none()
        {
            if self.faults.kills >= told + 50 {
                told = self.faults.kills;
                println!("{told} of {kills} kills");
            }
            self.rest(50, 800);
            match self.random.below(14) {
                _ if self.power_only => self.power_fails()?,
                0..=2 => {
                    let victim = self.anyone();
                    self.kill_and_restart(&[victim])?;
                }
                3 | 4 => {
                    let leader = self.leader();
                    self.kill_and_restart(&[leader])?;
                }
                5 => self.power_fails()?,
                6 => {
                    let frozen = self.anyone();
                    self.freeze(frozen);
                }
                7 => {
                    let leader = self.leader();
                    self.freeze(leader);
                }
                8 => self.kill_beside_a_frozen_one()?,
                9 => self.restart_all_in_turn()?,
                10 | 11 if self.network.can_cut() => self.partition()?,
                10 | 11 if self.engine.is_some() => self.kill_engine()?,
                _ => self.fill_disks()?,
            }
            for member in &mut self.members {
                if let Some(status) = member.ended() {
                    return Err(format!(
                        "the member on {} exited unexpectedly ({status}): {}",
                        member.address,
                        member.last_words()
                    ));
                }
            }
            self.await_put()?;
        }
        Ok(())
    }

    fn anyone(&mut self) -> usize {
        self.random.below(self.members.len() as u64) as usize
    }

    fn leader(&self) -> usize {
        let port = self.shared.leader.load(Ordering::Relaxed);
        self.shared
            .ports
            .iter()
            .position(|known| *known == port)
            .unwrap_or(0)
    }

    fn rest(&mut self, low_ms: u64, high_ms: u64) {
        thread::sleep(Duration::from_millis(self.random.between(low_ms, high_ms)));
    }

    fn kill(&mut self, victims: &[usize]) -> Result<(), String> {
        for victim in victims {
            self.members[*victim].kill();
        }
        for victim in victims {
            self.faults.kills += 1;
            self.lose(*victim)?;
        }
        Ok(())
    }

    fn lose(&mut self, victim: usize) -> Result<(), String> {
        let share = if self.lose_all {
            Share::Everything
        } else {
            Share::any(&mut self.random)
        };
        let lost = self.members[victim].lose(share, &mut self.random)?;
        self.losses.add(lost);
        Ok(())
    }

    fn kill_and_restart(&mut self, victims: &[usize]) -> Result<(), String> {
        self.kill(victims)?;
        self.rest(0, 1000);
        for victim in victims {
            self.members[*victim].start(&self.program)?;
        }
        Ok(())
    }

    fn power_fails(&mut self) -> Result<(), String> {
        self.faults.power_failures += 1;
        let all: Vec<usize> = (0..self.members.len()).collect();
        self.kill_and_restart(&all)
    }

    /// Pauses a member, sometimes for longer than the election timeout.
    fn freeze(&mut self, victim: usize) {
        self.faults.freezes += 1;
        self.members[victim].freeze();
        self.rest(100, 1500);
        self.members[victim].thaw();
    }

    /// Kills and restarts one member while another is paused. A group of three has no majority in
    /// the meantime.
    fn kill_beside_a_frozen_one(&mut self) -> Result<(), String> {
        self.faults.freezes += 1;
        let frozen = self.anyone();
        let killed = (frozen + 1) % self.members.len();
        self.members[frozen].freeze();
        self.rest(50, 500);
        let result = self.kill_and_restart(&[killed]);
        self.rest(50, 500);
        self.members[frozen].thaw();
        result
    }

    /// Cuts some links for a while, and sometimes kills a member during the partition.
    fn partition(&mut self) -> Result<(), String> {
        let count = self.members.len();
        let one = if self.random.chance(1, 2) {
            self.leader()
        } else {
            self.anyone()
        };
        let others: Vec<usize> = (0..count).filter(|other| *other != one).collect();
        let (out, back) = match self.random.below(4) {
            0 => (true, false),
            1 => (false, true),
            _ => (true, true),
        };
        // Cut the member off from all others or only from some. In a partial partition, the
        // remaining members reach both sides.
        let all = self.random.chance(2, 3);
        for other in others {
            if !all && self.random.chance(1, 2) {
                continue;
            }
            if out {
                self.network.cut(one, other)?;
            }
            if back {
                self.network.cut(other, one)?;
            }
        }
        self.faults.partitions += 1;
        self.faults.one_way_partitions += u32::from(out != back);
        self.rest(200, 3000);
        if self.random.chance(1, 3) {
            let victim = self.anyone();
            self.kill_and_restart(&[victim])?;
        }
        self.network.heal()
    }

    fn kill_engine(&mut self) -> Result<(), String> {
        let Some(engine) = &self.engine else {
            return Ok(());
        };
        self.faults.engine_kills += 1;
        let status = std::process::Command::new(engine).status();
        if status.map_err(|error| error.to_string())?.success() {
            Ok(())
        } else {
            Err(format!("{} failed", engine.display()))
        }
    }

    /// Fills one disk or all disks for a while.
    fn fill_disks(&mut self) -> Result<(), String> {
        let victims: Vec<usize> = match self.random.below(3) {
            0 => (0..self.members.len()).collect(),
            1 => vec![self.leader()],
            _ => vec![self.anyone()],
        };
        let error = |error: std::io::Error| error.to_string();
        for victim in &victims {
            self.faults.full_disks += 1;
            let bytes = if self.random.chance(1, 2) {
                0
            } else {
                self.random.below(3 << 20)
            };
            self.members[*victim].fill(bytes).map_err(error)?;
        }
        self.rest(300, 3000);
        let killed = self.random.chance(1, 4);
        if killed {
            self.kill(&victims)?;
        }
        for victim in &victims {
            let felt = self.members[*victim].empty().map_err(error)?;
            self.faults.full_disks_felt += u32::from(felt);
            if killed {
                self.members[*victim].start(&self.program)?;
            }
        }
        self.await_life(victims)
    }

    /// Waits until all members in `victims` serve reads again. Fails if any member has exited.
    fn await_life(&mut self, mut victims: Vec<usize>) -> Result<(), String> {
        let (key, began) = (name(u64::MAX >> 32), Instant::now());
        let mut client = Client::new(&self.shared.addresses);
        while let Some(awaited) = victims.last() {
            let port = self.members[*awaited].address.port();
            if let RequestResult::Done(_) = client.get(port, &key) {
                victims.pop();
                continue;
            }
            for victim in 0..self.members.len() {
                self.must_run(victim)?;
            }
            if began.elapsed() > RECOVERY {
                return Err(format!(
                    "the member on port {port} did not respond within {RECOVERY:?} after its \
                     disk was freed\n{}",
                    self.last_words()
                ));
            }
            thread::sleep(Duration::from_millis(20));
        }
        Ok(())
    }

    /// Fails if the member has exited, because a full disk must not stop it.
    fn must_run(&mut self, victim: usize) -> Result<(), String> {
        let member = &mut self.members[victim];
        match member.ended() {
            None => Ok(()),
            Some(status) => Err(format!(
                "the member on {} exited while its disk was full ({status}): {}",
                member.address,
                member.last_words()
            )),
        }
    }

    /// Returns the last lines of every member's log.
    fn last_words(&self) -> String {
        let words = |member: &Member| format!("{}:\n    {}", member.address, member.last_words());
        let words: Vec<String> = self.members.iter().map(words).collect();
        words.join("\n")
    }

    fn restart_all_in_turn(&mut self) -> Result<(), String> {
        self.faults.rolling_restarts += 1;
        for place in 0..self.members.len() {
            self.members[place].stop()?;
            self.lose(place)?;
            self.members[place].start(&self.program)?;
            self.rest(0, 400);
        }
        Ok(())
    }

    /// Waits until one more put is acknowledged.
    fn await_put(&self) -> Result<(), String> {
        let (before, began) = (self.shared.history.counts().puts, Instant::now());
        while self.shared.history.counts().puts == before {
            if began.elapsed() > RECOVERY {
                return Err(format!(
                    "no put was acknowledged within {RECOVERY:?}\n{}",
                    self.last_words()
                ));
            }
            thread::sleep(Duration::from_millis(5));
        }
        Ok(())
    }

    /// Reads every key once more, and then checks that the history is linearizable.
    fn check(&self) -> Result<(), String> {
        let keys = self.shared.history.keys();
        let asked: Vec<Result<(), String>> = thread::scope(|scope| {
            let readers: Vec<_> = keys
                .chunks(keys.len().div_ceil(CLIENTS as usize).max(1))
                .map(|keys| scope.spawn(|| read_all(&self.shared, keys)))
                .collect();
            let panicked = |_| Err("a reader panicked".to_owned());
            readers
                .into_iter()
                .map(|reader| reader.join().unwrap_or_else(panicked))
                .collect()
        });
        asked.into_iter().collect::<Result<(), String>>()?;
        self.shared.history.violation().map_or(Ok(()), Err)
    }
}

fn read_all(shared: &Shared, keys: &[u64]) -> Result<(), String> {
    let mut client = Client::new(&shared.addresses);
    for (place, key) in keys.iter().enumerate() {
        let began = Instant::now();
        let mut attempt = place;
        while !get(
            shared,
            &mut client,
            shared.ports[attempt % shared.ports.len()],
            *key,
            shared.history.now(),
        ) {
            attempt += 1;
            if began.elapsed() > RECOVERY {
                return Err(format!("key {key} cannot be read within {RECOVERY:?}"));
            }
        }
    }
    Ok(())
}
