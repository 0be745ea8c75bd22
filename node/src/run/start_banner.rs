//! The start banner, which a node prints when its standard output is a terminal.

use std::collections::BTreeSet;
use std::fmt::Write as _;
use std::net::SocketAddr;

use crate::settings::Settings;
use crate::settings::enabled_role_ports;

/// Contents of the start banner.
pub(crate) struct StartBanner {
    /// Whether to print the banner.
    is_enabled: bool,
    is_dev: bool,
    node: String,
    data: String,
    admin: SocketAddr,
    /// Settings key, address and description of each port.
    ports: Vec<(String, SocketAddr, &'static str)>,
    kept_local: Vec<(String, String)>,
}

impl StartBanner {
    pub(crate) fn new(settings: &Settings, is_enabled: bool) -> Self {
        Self {
            is_enabled,
            is_dev: settings.is_dev,
            node: settings.node.to_string(),
            data: settings.data.display().to_string(),
            admin: settings.admin,
            ports: Vec::from_iter(settings.console.iter().map(|port| {
                let description = "console and admin API (HTTPS)";
                ("console.listen".to_owned(), port.address, description)
            })),
            kept_local: settings.kept_local.clone(),
        }
    }

    /// Adds the ports of the enabled roles.
    pub(crate) fn add_ports(&mut self, settings: &Settings) {
        self.ports.extend(enabled_role_ports(settings));
    }

    /// Prints the banner, omitting the ports in `closed`.
    pub(crate) fn print(&self, closed: &BTreeSet<&'static str>, is_ready: bool) {
        if self.is_enabled {
            // A closed standard output must not stop the node.
            let _ = std::io::Write::write_all(
                &mut std::io::stdout(),
                self.render(closed, is_ready).as_bytes(),
            );
        }
    }

    /// Returns the banner's text. `closed` has the keys of the ports that were not opened, which
    /// are left out.
    fn render(&self, closed: &BTreeSet<&'static str>, is_ready: bool) -> String {
        let Self { node, admin, .. } = self;
        let data = std::path::absolute(&self.data)
            .map_or_else(|_| self.data.clone(), |path| path.display().to_string());

        let mut text = if is_ready {
            format!("Diwan {node} is ready.\n")
        } else {
            format!(
                "Diwan {node} is running and waiting for the other members. To add it to an \
                 existing cluster, run this on a member: diwan cluster add {node}\n"
            )
        };
        let _ = write!(text, "\n  data     {data}\n  console  http://{admin}/\n\n");

        let listening = self
            .ports
            .iter()
            .filter(|(key, ..)| !closed.contains(&**key));
        let node_row = (node.clone(), "Raft and cluster traffic", "node");
        let port_rows =
            listening.map(|(key, addr, description)| (addr.to_string(), *description, &**key));
        let rows: Vec<_> = std::iter::once(node_row).chain(port_rows).collect();

        let width =
            |cell_width: fn(&(String, &str, &str)) -> usize| rows.iter().map(cell_width).max();
        let address_width = width(|(addr, ..)| addr.len()).unwrap_or(0);
        let description_width =
            width(|(_, description, _)| description.chars().count()).unwrap_or(0);
        for (addr, description, key) in &rows {
            let _ = writeln!(
                text,
                "  {addr:<address_width$}  {description:<description_width$}  {key}"
            );
        }

        if !self.kept_local.is_empty() {
            text += "\nThese ports stay on loopback because they have no authentication:\n";
            for (key, guard) in &self.kept_local {
                let _ = writeln!(text, "  {key} needs {guard}");
            }
        }

        let fate_of_data = if self.is_dev {
            "the data is then deleted"
        } else {
            "no data is lost"
        };
        text + &format!(
            "\nPress Ctrl-C to stop; {fate_of_data}. Run `diwan server --print-config` to list all \
             settings.\n"
        )
    }
}
