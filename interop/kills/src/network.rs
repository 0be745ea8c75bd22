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

use crate::BoxError;

/// The members' addresses and the links that are currently cut.
pub struct Network {
    addresses: Vec<SocketAddrV4>,
    /// One process per member that keeps its namespace alive. Each exits when its standard input
    /// closes.
    namespace_holders: Vec<Child>,
    cut_links: Vec<(usize, usize)>,
}

impl Network {
    /// Creates a network with all members on the loopback interface.
    pub fn loopback(ports: &[u16]) -> Network {
        let address = |port: &u16| SocketAddrV4::new(Ipv4Addr::LOCALHOST, *port);
        Network {
            addresses: ports.iter().map(address).collect(),
            namespace_holders: Vec::new(),
            cut_links: Vec::new(),
        }
    }

    /// Creates a namespace for each member. This process must already run in its own network
    /// namespace.
    ///
    /// # Errors
    ///
    /// Fails if the process lacks the privileges or a tool is missing.
    pub fn with_namespaces(ports: &[u16]) -> Result<Network, BoxError> {
        let subnet_address = |index: usize, host: u8| Ipv4Addr::new(10, 77, index as u8, host);
        let mut network = Network::loopback(ports);
        run_ip("link set lo up")?;
        std::fs::write("/proc/sys/net/ipv4/ip_forward", "1")
            .map_err(|error| format!("ip_forward: {error}"))?;

        for (index, address) in network.addresses.iter_mut().enumerate() {
            address.set_ip(subnet_address(index, 2));
            // The child holds the namespace open for as long as its standard input is open.
            let mut holder = Command::new("unshare")
                .args(["--net", "sh", "-c", "echo; exec cat"])
                .stdin(Stdio::piped())
                .stdout(Stdio::piped())
                .spawn()
                .map_err(|error| format!("unshare: {error}"))?;

            // The child prints a line once it has entered its namespace.
            let mut ready = [0];
            let output = holder
                .stdout
                .as_mut()
                .map(|output| output.read_exact(&mut ready));
            let id = holder.id();
            network.namespace_holders.push(holder);
            if !matches!(output, Some(Ok(()))) {
                return Err("unshare could not create a network namespace for a member".into());
            }

            // Connect the namespace to this one, which routes between the members' subnets.
            let router = subnet_address(index, 1);
            let member_ip = subnet_address(index, 2);
            run_ip(&format!(
                "link add m{index} type veth peer name eth0 netns {id}"
            ))?;
            run_ip(&format!("addr add {router}/24 dev m{index}"))?;
            run_ip(&format!("link set m{index} up"))?;

            let run_in_namespace = |command: &str| {
                let namespace = format!("--net=/proc/{id}/ns/net");
                let mut nsenter = Command::new("nsenter");
                run_checked(nsenter.args([&namespace, "ip"]).args(command.split(' ')))
            };
            run_in_namespace("link set lo up")?;
            run_in_namespace(&format!("addr add {member_ip}/24 dev eth0"))?;
            run_in_namespace("link set eth0 up")?;
            run_in_namespace(&format!("route add default via {router}"))?;
        }
        Ok(network)
    }

    /// Returns the address of each member.
    pub fn addresses(&self) -> &[SocketAddrV4] {
        &self.addresses
    }

    /// Returns the path of a member's namespace, if it has one.
    pub fn namespace(&self, index: usize) -> Option<PathBuf> {
        let holder = self.namespace_holders.get(index)?;
        Some(format!("/proc/{}/ns/net", holder.id()).into())
    }

    /// Returns true if links can be cut.
    pub fn can_cut(&self) -> bool {
        !self.namespace_holders.is_empty()
    }

    /// Verifies that cutting and healing a link works in each direction. The first two members must
    /// be running.
    pub fn verify_cuts(&mut self) -> Result<(), BoxError> {
        let reaches = |network: &Network| {
            let (Some(namespace), target) = (network.namespace(0), network.addresses[1]) else {
                return false;
            };
            let host = target.ip();
            let port = target.port();
            Command::new("nsenter")
                .arg(format!("--net={}", namespace.display()))
                .args(["timeout", "0.3", "bash", "-c"])
                .arg(format!("exec 3<>/dev/tcp/{host}/{port}"))
                .stderr(Stdio::null())
                .status()
                .is_ok_and(|status| status.success())
        };

        // The members may still be starting.
        let before = (0..50).any(|_| {
            let is_reachable = reaches(self);
            if !is_reachable {
                std::thread::sleep(Duration::from_millis(100));
            }
            is_reachable
        });

        self.cut(0, 1)?;
        let with_outbound_cut = reaches(self);
        self.heal()?;
        self.cut(1, 0)?;
        let with_inbound_cut = reaches(self);
        self.heal()?;

        match (before, with_outbound_cut, with_inbound_cut, reaches(self)) {
            (true, false, false, true) => Ok(()),
            observed => Err(format!(
                "partitions do not work; reachable (before, cut outbound, cut inbound, healed): {observed:?}"
            ).into()),
        }
    }

    /// Drops all packets from `from` to `to`.
    pub fn cut(&mut self, from: usize, to: usize) -> Result<(), BoxError> {
        if from != to && !self.cut_links.contains(&(from, to)) {
            self.change_blackhole_rule("add", from, to)?;
            self.cut_links.push((from, to));
        }
        Ok(())
    }

    /// Restores all links.
    pub fn heal(&mut self) -> Result<(), BoxError> {
        for (from, to) in std::mem::take(&mut self.cut_links) {
            self.change_blackhole_rule("del", from, to)?;
        }
        Ok(())
    }

    fn change_blackhole_rule(&self, action: &str, from: usize, to: usize) -> Result<(), BoxError> {
        let from = self.addresses[from].ip();
        let to = self.addresses[to].ip();
        run_ip(&format!("rule {action} from {from} to {to} blackhole"))
    }
}

impl Drop for Network {
    fn drop(&mut self) {
        for holder in &mut self.namespace_holders {
            drop(holder.stdin.take());
            let _ = holder.wait();
        }
    }
}

fn run_ip(command: &str) -> Result<(), BoxError> {
    run_checked(Command::new("ip").args(command.split(' ')))
}

fn run_checked(command: &mut Command) -> Result<(), BoxError> {
    let output = command
        .output()
        .map_err(|error| format!("{command:?}: {error}"))?;
    if output.status.success() {
        Ok(())
    } else {
        let stderr = String::from_utf8_lossy(&output.stderr);
        Err(format!("{command:?}: {}", stderr.trim()).into())
    }
}
