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
use diwan_kills::BoxError;
use diwan_kills::network::Network;
use diwan_kills::rewind::{LossShare, Losses};
use diwan_sim_cluster::{Action, Random};

use crate::client::{Client, RequestResult};
use crate::history::{History, decode_value, encode_value};
use crate::member::{LaunchSettings, Member};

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
const RECOVERY_TIMEOUT: Duration = Duration::from_secs(20);

/// State shared by the client threads and the fault injector.
struct TestState {
    history: History,
    addresses: Vec<SocketAddrV4>,
    ports: Vec<u16>,
    leader: AtomicU16,
    stop: AtomicBool,
}

fn main() -> ExitCode {
    let arguments = Arguments::parse();
    let seed = diwan_kills::seed_or_random(arguments.seed);
    println!("seed {seed}");

    let mut group = match RaftGroup::start(&arguments, seed) {
        Ok(group) => group,
        Err(reason) => {
            eprintln!("{reason}");
            // Exit code 2 means that the run proved nothing, and 1 that it found a failure.
            return ExitCode::from(2);
        }
    };

    let clients: Vec<_> = (0..CLIENTS)
        .map(|number| {
            let shared = group.shared.clone();
            // Each client gets its own seed.
            let random = Random::new(seed ^ (number + 1) << 32);
            thread::spawn(move || run_client(&shared, random))
        })
        .collect();

    let outcome = group.inject_faults(arguments.kills, arguments.lies);
    group.shared.stop.store(true, Ordering::Relaxed);
    for client in clients {
        // A client that panicked has already printed its message.
        let _ = client.join();
    }

    // A linearizability violation takes precedence over any other error.
    let outcome = match (outcome, group.shared.history.first_violation()) {
        (_, Some(violation)) => Err(violation.into()),
        (Ok(()), None) => group.check_final_history(),
        (Err(reason), None) => Err(reason),
    };

    let history = group.shared.history.counts();
    let losses = group.losses;
    let faults = group.faults;
    println!("{faults:?}\n{losses:?}\n{history:?}");

    // With an external log store, members write nothing to their own disks.
    let had_no_disk_fault = arguments.log.is_none()
        && (losses.sectors_lost == 0 || faults.full_disks > 10 && faults.full_disks_effective == 0);
    let is_inconclusive = had_no_disk_fault || history.puts == 0 || history.gets == 0;

    match outcome {
        Ok(()) if is_inconclusive => {
            println!(
                "inconclusive: the run had no effective disk fault or no successful operation"
            );
            ExitCode::from(2)
        }
        Ok(()) => {
            println!(
                "seed {seed}: {} kills, {} of {} unsynced sectors lost, {} acknowledged puts, {} gets: nothing lost",
                faults.kills, losses.sectors_lost, losses.sectors, history.puts, history.gets
            );
            ExitCode::SUCCESS
        }
        Err(reason) => {
            println!(
                "{reason}\nseed {seed}: BROKEN after {} kills: {}",
                faults.kills,
                reason.to_string().lines().next().unwrap_or_default()
            );
            ExitCode::FAILURE
        }
    }
}

/// Runs one client, which sends sequential requests until `stop` is set.
fn run_client(shared: &TestState, mut random: Random) {
    let mut client = Client::new(&shared.addresses);
    while !shared.stop.load(Ordering::Relaxed) {
        let key = shared.history.pick_key(&mut random);
        if random.chance(2, 5) {
            // Gets go to any member.
            let port = *random.pick(&shared.ports);
            let called = shared.history.now_ns();
            get_and_record(shared, &mut client, port, key, called);
        } else {
            put_and_record(shared, &mut client, &mut random, key);
        }
    }
}

fn key_name(key: u64) -> String {
    format!("key-{key:012}")
}

fn put_and_record(shared: &TestState, client: &mut Client, random: &mut Random, key: u64) {
    let value = shared.history.next_unique_value();
    let bytes = encode_value(value);
    while !shared.stop.load(Ordering::Relaxed) {
        let port = shared.leader.load(Ordering::Relaxed);
        let called = shared.history.now_ns();
        let result = client.put(port, &key_name(key), &bytes);
        let returned = shared.history.now_ns();

        match result {
            RequestResult::Done(_) => {
                return shared
                    .history
                    .record(key, Action::Put(value), called, Some(returned));
            }
            RequestResult::Unknown => {
                guess_another_leader(shared, random, port);
                return shared.history.record(key, Action::Put(value), called, None);
            }
            RequestResult::NotDone(Some(leader)) if shared.ports.contains(&leader) => {
                shared.leader.store(leader, Ordering::Relaxed);
            }
            RequestResult::NotDone(_) => guess_another_leader(shared, random, port),
        }
        thread::sleep(Duration::from_millis(5));
    }
}

fn guess_another_leader(shared: &TestState, random: &mut Random, failed_port: u16) {
    let new_port = *random.pick(&shared.ports);
    let _ =
        shared
            .leader
            .compare_exchange(failed_port, new_port, Ordering::Relaxed, Ordering::Relaxed);
}

/// Sends a get and records it. Returns true if it succeeded.
fn get_and_record(
    shared: &TestState,
    client: &mut Client,
    port: u16,
    key: u64,
    called: u64,
) -> bool {
    let RequestResult::Done(stored) = client.get(port, &key_name(key)) else {
        thread::sleep(Duration::from_millis(5));
        return false;
    };

    let returned = shared.history.now_ns();
    let value = match stored {
        None => 0,
        // A corrupt value is recorded as one that no client has put, which fails the check.
        Some(bytes) => decode_value(&bytes).unwrap_or(u64::MAX),
    };
    shared
        .history
        .record(key, Action::Get(value), called, Some(returned));
    true
}

/// Numbers of injected faults, by kind.
#[derive(Clone, Copy, Debug, Default)]
struct FaultCounts {
    kills: u32,
    freezes: u32,
    power_failures: u32,
    rolling_restarts: u32,
    partitions: u32,
    one_way_partitions: u32,
    full_disks: u32,
    full_disks_effective: u32,
    engine_kills: u32,
}

struct RaftGroup {
    members: Vec<Member>,
    program: LaunchSettings,
    shared: Arc<TestState>,
    network: Network,
    random: Random,
    lose_all: bool,
    power_only: bool,
    engine: Option<PathBuf>,
    losses: Losses,
    faults: FaultCounts,
}

impl RaftGroup {
    /// Sets up the network and starts all members.
    fn start(arguments: &Arguments, seed: u64) -> Result<RaftGroup, BoxError> {
        let absolute = |path: &PathBuf| {
            path.canonicalize()
                .map_err(|error| format!("{}: {error}", path.display()))
        };
        let directory = absolute(&arguments.place)?;

        let ports: Vec<u16> = (0..arguments.members)
            .map(|number| arguments.port + number as u16)
            .collect();
        let network = if arguments.partitions {
            Network::with_namespaces(&ports)?
        } else {
            Network::loopback(&ports)
        };

        let addresses = network.addresses().to_vec();
        let peers: Vec<String> = addresses.iter().map(ToString::to_string).collect();
        let member = |(number, address): (usize, &SocketAddrV4)| {
            let directory = directory.join(address.port().to_string());
            Member::new(directory, *address, network.namespace(number))
        };
        let members: Result<Vec<Member>, _> = addresses.iter().enumerate().map(member).collect();

        let mut group = RaftGroup {
            members: members?,
            program: LaunchSettings {
                path: absolute(&arguments.store)?,
                disk: absolute(&arguments.disk)?,
                fake_sync_marker: directory.join("lies"),
                segment_bytes: arguments.segment_bytes,
                peers: peers.join(","),
                log: arguments.log.clone(),
            },
            shared: Arc::new(TestState {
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
            faults: FaultCounts::default(),
        };

        for member in &mut group.members {
            member.start(&group.program)?;
        }
        if group.network.can_cut() {
            group.network.verify_cuts()?;
        }
        Ok(group)
    }

    /// Injects random faults until `kills` processes have been killed, and checks after each that
    /// the group accepts a put again. With `fakes_syncs`, the members' syncs do nothing.
    fn inject_faults(&mut self, kills: u32, fakes_syncs: bool) -> Result<(), BoxError> {
        self.wait_for_put()?;
        if fakes_syncs {
            // Let the log create its spare segments first. A node would report a segment with an
            // unsynced header as corrupt.
            thread::sleep(Duration::from_secs(4));
            std::fs::write(&self.program.fake_sync_marker, "")?;
        }

        let mut reported_kills = 0;
        // A short run may kill only members whose writes are all synced. Continue until a write has
        // been lost.
        while self.faults.kills < kills
            || self.losses.sectors_lost == 0
                && self.faults.kills < 10 * kills
                && self.program.log.is_none()
        {
            if self.faults.kills >= reported_kills + 50 {
                reported_kills = self.faults.kills;
                println!("{reported_kills} of {kills} kills");
            }

            self.sleep_between(50, 800);
            // The width of each range is the fault's weight. Full disks replace an unavailable
            // fault.
            match self.random.below(14) {
                _ if self.power_only => self.fail_power()?,
                0..=2 => {
                    let victim = self.random_member();
                    self.kill_and_restart(&[victim])?;
                }
                3 | 4 => {
                    let leader = self.leader_index();
                    self.kill_and_restart(&[leader])?;
                }
                5 => self.fail_power()?,
                6 => {
                    let frozen = self.random_member();
                    self.pause_member(frozen);
                }
                7 => {
                    let leader = self.leader_index();
                    self.pause_member(leader);
                }
                8 => self.kill_while_another_is_paused()?,
                9 => self.restart_all_in_turn()?,
                10 | 11 if self.network.can_cut() => self.inject_partition()?,
                10 | 11 if self.engine.is_some() => self.kill_external_store()?,
                _ => self.fill_disks()?,
            }

            for member in &mut self.members {
                if let Some(status) = member.exit_status() {
                    return Err(format!(
                        "the member on {} exited unexpectedly ({status}): {}",
                        member.address,
                        member.log_tail()
                    )
                    .into());
                }
            }
            self.wait_for_put()?;
        }
        Ok(())
    }

    fn random_member(&mut self) -> usize {
        self.random.below(self.members.len() as u64) as usize
    }

    fn leader_index(&self) -> usize {
        let port = self.shared.leader.load(Ordering::Relaxed);
        self.shared
            .ports
            .iter()
            .position(|candidate| *candidate == port)
            .unwrap_or(0)
    }

    fn sleep_between(&mut self, low_ms: u64, high_ms: u64) {
        thread::sleep(Duration::from_millis(self.random.between(low_ms, high_ms)));
    }

    fn kill_members(&mut self, victims: &[usize]) -> Result<(), BoxError> {
        for victim in victims {
            self.members[*victim].kill();
        }
        for victim in victims {
            self.faults.kills += 1;
            self.discard_unsynced_writes(*victim)?;
        }
        Ok(())
    }

    fn discard_unsynced_writes(&mut self, victim: usize) -> Result<(), BoxError> {
        let share = if self.lose_all {
            LossShare::Everything
        } else {
            LossShare::random(&mut self.random)
        };
        let lost = self.members[victim].discard_unsynced_writes(share, &mut self.random)?;
        self.losses.add(lost);
        Ok(())
    }

    fn kill_and_restart(&mut self, victims: &[usize]) -> Result<(), BoxError> {
        self.kill_members(victims)?;
        self.sleep_between(0, 1000);
        for victim in victims {
            self.members[*victim].start(&self.program)?;
        }
        Ok(())
    }

    fn fail_power(&mut self) -> Result<(), BoxError> {
        self.faults.power_failures += 1;
        let all_members: Vec<usize> = (0..self.members.len()).collect();
        self.kill_and_restart(&all_members)
    }

    /// Pauses a member, sometimes for longer than the election timeout.
    fn pause_member(&mut self, victim: usize) {
        self.faults.freezes += 1;
        self.members[victim].pause();
        self.sleep_between(100, 1500);
        self.members[victim].resume();
    }

    /// Kills and restarts one member while another is paused. A group of three has no majority in
    /// the meantime.
    fn kill_while_another_is_paused(&mut self) -> Result<(), BoxError> {
        self.faults.freezes += 1;
        let frozen = self.random_member();
        let killed = (frozen + 1) % self.members.len();
        self.members[frozen].pause();
        self.sleep_between(50, 500);
        let result = self.kill_and_restart(&[killed]);
        self.sleep_between(50, 500);
        self.members[frozen].resume();
        result
    }

    /// Cuts some links for a while, and sometimes kills a member during the partition.
    fn inject_partition(&mut self) -> Result<(), BoxError> {
        let count = self.members.len();
        let victim_index = if self.random.chance(1, 2) {
            self.leader_index()
        } else {
            self.random_member()
        };
        let others: Vec<usize> = (0..count).filter(|other| *other != victim_index).collect();

        let (cuts_outbound, cuts_inbound) = match self.random.below(4) {
            0 => (true, false),
            1 => (false, true),
            _ => (true, true),
        };
        // Cut the member off from all others or only from some. In a partial partition, the
        // remaining members reach both sides.
        let cuts_all = self.random.chance(2, 3);
        for other in others {
            if !cuts_all && self.random.chance(1, 2) {
                continue;
            }
            if cuts_outbound {
                self.network.cut(victim_index, other)?;
            }
            if cuts_inbound {
                self.network.cut(other, victim_index)?;
            }
        }

        self.faults.partitions += 1;
        self.faults.one_way_partitions += u32::from(cuts_outbound != cuts_inbound);
        self.sleep_between(200, 3000);
        if self.random.chance(1, 3) {
            let victim = self.random_member();
            self.kill_and_restart(&[victim])?;
        }
        self.network.heal()
    }

    fn kill_external_store(&mut self) -> Result<(), BoxError> {
        let Some(engine) = &self.engine else {
            return Ok(());
        };
        self.faults.engine_kills += 1;
        let status = std::process::Command::new(engine).status();
        if status?.success() {
            Ok(())
        } else {
            Err(format!("{} failed", engine.display()).into())
        }
    }

    /// Fills one disk or all disks for a while.
    fn fill_disks(&mut self) -> Result<(), BoxError> {
        let victims: Vec<usize> = match self.random.below(3) {
            0 => (0..self.members.len()).collect(),
            1 => vec![self.leader_index()],
            _ => vec![self.random_member()],
        };

        let error = |error: std::io::Error| error.to_string();
        for victim in &victims {
            self.faults.full_disks += 1;
            let bytes = if self.random.chance(1, 2) {
                0
            } else {
                self.random.below(3 << 20)
            };
            self.members[*victim]
                .limit_free_space(bytes)
                .map_err(error)?;
        }

        self.sleep_between(300, 3000);
        let killed = self.random.chance(1, 4);
        if killed {
            self.kill_members(&victims)?;
        }

        for victim in &victims {
            let was_effective = self.members[*victim].remove_space_limit().map_err(error)?;
            self.faults.full_disks_effective += u32::from(was_effective);
            if killed {
                self.members[*victim].start(&self.program)?;
            }
        }
        self.wait_until_serving(victims)
    }

    /// Waits until all members in `victims` serve reads again. Fails if any member has exited.
    fn wait_until_serving(&mut self, mut victims: Vec<usize>) -> Result<(), BoxError> {
        let key = key_name(u64::MAX >> 32);
        let started = Instant::now();
        let mut client = Client::new(&self.shared.addresses);
        while let Some(awaited) = victims.last() {
            let port = self.members[*awaited].address.port();
            if let RequestResult::Done(_) = client.get(port, &key) {
                victims.pop();
                continue;
            }

            for victim in 0..self.members.len() {
                self.check_running(victim)?;
            }
            if started.elapsed() > RECOVERY_TIMEOUT {
                return Err(format!(
                    "the member on port {port} did not respond within {RECOVERY_TIMEOUT:?} after its \
                     disk was freed\n{}",
                    self.log_tails()
                ).into());
            }
            thread::sleep(Duration::from_millis(20));
        }
        Ok(())
    }

    /// Fails if the member has exited, because a full disk must not stop it.
    fn check_running(&mut self, victim: usize) -> Result<(), BoxError> {
        let member = &mut self.members[victim];
        match member.exit_status() {
            None => Ok(()),
            Some(status) => Err(format!(
                "the member on {} exited while its disk was full ({status}): {}",
                member.address,
                member.log_tail()
            )
            .into()),
        }
    }

    /// Returns the last lines of every member's log.
    fn log_tails(&self) -> String {
        let tails = |member: &Member| format!("{}:\n    {}", member.address, member.log_tail());
        let tails: Vec<String> = self.members.iter().map(tails).collect();
        tails.join("\n")
    }

    fn restart_all_in_turn(&mut self) -> Result<(), BoxError> {
        self.faults.rolling_restarts += 1;
        for index in 0..self.members.len() {
            self.members[index].stop()?;
            self.discard_unsynced_writes(index)?;
            self.members[index].start(&self.program)?;
            self.sleep_between(0, 400);
        }
        Ok(())
    }

    /// Waits until one more put is acknowledged.
    fn wait_for_put(&self) -> Result<(), BoxError> {
        let puts_before = self.shared.history.counts().puts;
        let started = Instant::now();
        while self.shared.history.counts().puts == puts_before {
            if started.elapsed() > RECOVERY_TIMEOUT {
                return Err(format!(
                    "no put was acknowledged within {RECOVERY_TIMEOUT:?}\n{}",
                    self.log_tails()
                )
                .into());
            }
            thread::sleep(Duration::from_millis(5));
        }
        Ok(())
    }

    /// Reads every key once more, and then checks that the history is linearizable.
    fn check_final_history(&self) -> Result<(), BoxError> {
        let keys = self.shared.history.keys();
        let results: Vec<Result<(), BoxError>> = thread::scope(|scope| {
            let readers: Vec<_> = keys
                .chunks(keys.len().div_ceil(CLIENTS as usize).max(1))
                .map(|keys| scope.spawn(|| read_all_keys(&self.shared, keys)))
                .collect();
            let panicked = |_| Err("a reader panicked".into());
            readers
                .into_iter()
                .map(|reader| reader.join().unwrap_or_else(panicked))
                .collect()
        });

        results.into_iter().collect::<Result<(), BoxError>>()?;
        self.shared
            .history
            .first_violation()
            .map_or(Ok(()), |violation| Err(violation.into()))
    }
}

fn read_all_keys(shared: &TestState, keys: &[u64]) -> Result<(), BoxError> {
    let mut client = Client::new(&shared.addresses);
    for (index, key) in keys.iter().enumerate() {
        let started = Instant::now();
        let mut attempt = index;
        while !get_and_record(
            shared,
            &mut client,
            shared.ports[attempt % shared.ports.len()],
            *key,
            shared.history.now_ns(),
        ) {
            attempt += 1;
            if started.elapsed() > RECOVERY_TIMEOUT {
                return Err(format!("key {key} cannot be read within {RECOVERY_TIMEOUT:?}").into());
            }
        }
    }
    Ok(())
}
