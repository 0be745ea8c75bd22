//! What somebody at a terminal is told about a node that has started.

use std::collections::BTreeSet;
use std::fmt::Write as _;
use std::net::SocketAddr;

use super::ports;
use super::settings::Settings;

/// Where everything is.
pub(crate) struct Summary {
    /// Somebody reads it.
    is_wanted: bool,
    node: String,
    data: String,
    admin: SocketAddr,
    /// Each with its key and who connects there.
    ports: Vec<(String, SocketAddr, &'static str)>,
    kept_local: Vec<(String, String)>,
}

impl Summary {
    pub(crate) fn new(settings: &Settings, is_wanted: bool) -> Self {
        Self {
            is_wanted,
            node: settings.node.to_string(),
            data: settings.data.display().to_string(),
            admin: settings.admin,
            ports: Vec::from_iter(settings.console.iter().map(|port| {
                let who = "people of other machines: the console, by https";
                ("console.listen".to_owned(), port.at, who)
            })),
            kept_local: settings.kept_local.clone(),
        }
    }

    /// The ports of the roles that the node is to have.
    pub(crate) fn add_ports(&mut self, settings: &Settings) {
        self.ports.extend(ports::of_roles(settings));
    }

    /// Prints it without the ports that were taken.
    pub(crate) fn print(&self, taken: &BTreeSet<&'static str>, is_ready: bool) {
        if self.is_wanted {
            // A closed standard output must not stop the node.
            let _ = std::io::Write::write_all(
                &mut std::io::stdout(),
                self.text(taken, is_ready).as_bytes(),
            );
        }
    }

    fn text(&self, taken: &BTreeSet<&'static str>, is_ready: bool) -> String {
        let Self { node, admin, .. } = self;
        let data = std::path::absolute(&self.data);
        let data = data.map_or_else(|_| self.data.clone(), |path| path.display().to_string());
        let mut text = if is_ready {
            format!("Diwan {node} is ready.\n")
        } else {
            format!(
                "Diwan {node} runs, and waits for the other members. If it is to join a cluster, say there: diwan cluster add {node}\n"
            )
        };
        let _ = write!(text, "\n  data     {data}\n  console  http://{admin}/\n\n");
        let listening = self
            .ports
            .iter()
            .filter(|(key, ..)| !taken.contains(&**key));
        let own = (node.clone(), "the other nodes of a cluster", "node");
        let others = listening.map(|(key, addr, who)| (addr.to_string(), *who, &**key));
        let rows: Vec<_> = std::iter::once(own).chain(others).collect();
        let width = |of: fn(&(String, &str, &str)) -> usize| rows.iter().map(of).max();
        let first = width(|(addr, ..)| addr.len()).unwrap_or(0);
        let second = width(|(_, who, _)| who.chars().count()).unwrap_or(0);
        for (addr, who, key) in &rows {
            let _ = writeln!(text, "  {addr:<first$}  {who:<second$}  {key}");
        }
        if !self.kept_local.is_empty() {
            text += "\nOnly this machine reaches these, for nobody has to log in there yet:\n";
            for (key, guard) in &self.kept_local {
                let _ = writeln!(text, "  {key} needs {guard}");
            }
        }
        text += "\nCtrl-c stops it, and loses nothing. `diwan server --print-config` shows what can be changed.\n";
        text
    }
}
