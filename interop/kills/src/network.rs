//! The network between members.
//!
//! On the loopback interface, no link can be cut. With network namespaces, each member has its own
//! namespace and this process is the router. A blackhole rule for a source and a destination
//! silently drops the packets in one direction.

use std::io::Read as _;
use std::net::{Ipv4Addr, SocketAddrV4};
use std::path::PathBuf;
use std::process::{Child, Command, Stdio};
use std::time::Duration;

/// The members' addresses and the links that are currently cut.
pub struct Network {
    addresses: Vec<SocketAddrV4>,
    /// One process per member that keeps its namespace alive. Each exits when its standard input
    /// closes.
    keepers: Vec<Child>,
    cut: Vec<(usize, usize)>,
}

impl Network {
    /// Creates a network with all members on the loopback interface.
    pub fn loopback(ports: &[u16]) -> Network {
        let address = |port: &u16| SocketAddrV4::new(Ipv4Addr::LOCALHOST, *port);
        Network {
            addresses: ports.iter().map(address).collect(),
            keepers: Vec::new(),
            cut: Vec::new(),
        }
    }

    /// Creates a namespace for each member. This process must already run in its own network
    /// namespace.
    ///
    /// # Errors
    ///
    /// Fails if the process lacks the privileges or a tool is missing.
    pub fn of_namespaces(ports: &[u16]) -> Result<Network, String> {
        let member = |place: usize, end: u8| Ipv4Addr::new(10, 77, place as u8, end);
        let mut network = Network::loopback(ports);
        ip("link set lo up")?;
        std::fs::write("/proc/sys/net/ipv4/ip_forward", "1")
            .map_err(|error| format!("ip_forward: {error}"))?;
        for (place, address) in network.addresses.iter_mut().enumerate() {
            address.set_ip(member(place, 2));
            let mut keeper = Command::new("unshare")
                .args(["--net", "sh", "-c", "echo; exec cat"])
                .stdin(Stdio::piped())
                .stdout(Stdio::piped())
                .spawn()
                .map_err(|error| format!("unshare: {error}"))?;
            // The child prints a line once it has entered its namespace.
            let mut ready = [0];
            let output = keeper.stdout.as_mut();
            let output = output.map(|output| output.read_exact(&mut ready));
            let id = keeper.id();
            network.keepers.push(keeper);
            if !matches!(output, Some(Ok(()))) {
                return Err("unshare could not create a network namespace for a member".to_owned());
            }
            let (router, own) = (member(place, 1), member(place, 2));
            ip(&format!(
                "link add m{place} type veth peer name eth0 netns {id}"
            ))?;
            ip(&format!("addr add {router}/24 dev m{place}"))?;
            ip(&format!("link set m{place} up"))?;
            let inside = |command: &str| {
                let namespace = format!("--net=/proc/{id}/ns/net");
                let mut nsenter = Command::new("nsenter");
                run(nsenter.args([&namespace, "ip"]).args(command.split(' ')))
            };
            inside("link set lo up")?;
            inside(&format!("addr add {own}/24 dev eth0"))?;
            inside("link set eth0 up")?;
            inside(&format!("route add default via {router}"))?;
        }
        Ok(network)
    }

    /// Returns the address of each member.
    pub fn addresses(&self) -> &[SocketAddrV4] {
        &self.addresses
    }

    /// Returns the path of a member's namespace, if it has one.
    pub fn namespace(&self, place: usize) -> Option<PathBuf> {
        let keeper = self.keepers.get(place)?;
        Some(format!("/proc/{}/ns/net", keeper.id()).into())
    }

    /// Returns true if links can be cut.
    pub fn can_cut(&self) -> bool {
        !self.keepers.is_empty()
    }

    /// Verifies that cutting and healing a link works in each direction. The first two members must
    /// be running.
    pub fn prove(&mut self) -> Result<(), String> {
        let reaches = |network: &Network| {
            let (Some(own), other) = (network.namespace(0), network.addresses[1]) else {
                return false;
            };
            let (host, port) = (other.ip(), other.port());
            Command::new("nsenter")
                .arg(format!("--net={}", own.display()))
                .args(["timeout", "0.3", "bash", "-c"])
                .arg(format!("exec 3<>/dev/tcp/{host}/{port}"))
                .stderr(Stdio::null())
                .status()
                .is_ok_and(|status| status.success())
        };
        // The members may still be starting.
        let before = (0..50).any(|_| {
            let is_there = reaches(self);
            if !is_there {
                std::thread::sleep(Duration::from_millis(100));
            }
            is_there
        });
        self.cut(0, 1)?;
        let there = reaches(self);
        self.heal()?;
        self.cut(1, 0)?;
        let back = reaches(self);
        self.heal()?;
        match (before, there, back, reaches(self)) {
            (true, false, false, true) => Ok(()),
            seen => Err(format!(
                "partitions do not work; reachable (before, cut outbound, cut inbound, healed): {seen:?}"
            )),
        }
    }

    /// Drops all packets from `from` to `to`.
    pub fn cut(&mut self, from: usize, to: usize) -> Result<(), String> {
        if from != to && !self.cut.contains(&(from, to)) {
            self.rule("add", from, to)?;
            self.cut.push((from, to));
        }
        Ok(())
    }

    /// Restores all links.
    pub fn heal(&mut self) -> Result<(), String> {
        for (from, to) in std::mem::take(&mut self.cut) {
            self.rule("del", from, to)?;
        }
        Ok(())
    }

    fn rule(&self, what: &str, from: usize, to: usize) -> Result<(), String> {
        let (from, to) = (self.addresses[from].ip(), self.addresses[to].ip());
        ip(&format!("rule {what} from {from} to {to} blackhole"))
    }
}

impl Drop for Network {
    fn drop(&mut self) {
        for keeper in &mut self.keepers {
            drop(keeper.stdin.take());
            let _ = keeper.wait();
        }
    }
}

fn ip(command: &str) -> Result<(), String> {
    run(Command::new("ip").args(command.split(' ')))
}

fn run(command: &mut Command) -> Result<(), String> {
    let output = command
        .output()
        .map_err(|error| format!("{command:?}: {error}"))?;
    if output.status.success() {
        Ok(())
    } else {
        let why = String::from_utf8_lossy(&output.stderr);
        Err(format!("{command:?}: {}", why.trim()))
    }
}
