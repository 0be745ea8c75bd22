//! The file in which a development node lists its addresses, in Java's properties format.

use std::collections::BTreeSet;
use std::fs;
use std::io::{self, ErrorKind};
use std::path::{Path, PathBuf};

use crate::error::{ServeError, io_error};
use crate::settings::Settings;
use crate::settings::enabled_role_ports;

const HEADER: &str = "# The addresses of a Diwan development node.";
const SPRING_TEMPLATE: &str = include_str!("spring.properties");

/// A ports file. It exists only while the node is ready.
pub(super) struct PortsFile {
    path: PathBuf,
    /// The settings key of each listener, and the address at which clients reach it.
    addresses: Vec<(String, String)>,
}

impl PortsFile {
    /// Deletes the file of an earlier node, which would tell a harness that this one is ready.
    pub(super) fn claim(path: &Path, settings: &Settings) -> Result<Self, ServeError> {
        remove_ports_file(path).map_err(describe_error(path))?;

        let mut addresses = vec![
            ("admin".to_owned(), settings.admin.to_string()),
            ("node".to_owned(), settings.node.to_string()),
        ];
        let role_ports = enabled_role_ports(settings).into_iter();
        addresses.extend(
            role_ports.map(|(key, address, _)| (key, settings.advertised.address_of(address))),
        );
        Ok(Self {
            path: path.to_owned(),
            addresses,
        })
    }

    /// Creates the file in one step. It omits the listeners in `closed`.
    pub(super) fn write(&self, closed: &BTreeSet<&str>) -> Result<(), ServeError> {
        let mut open = self.addresses.clone();
        open.retain(|(key, _)| !closed.contains(&**key));

        let mut unfinished = self.path.clone().into_os_string();
        unfinished.push(format!(".{}.tmp", std::process::id()));
        let write = || {
            fs::create_dir_all(self.path.parent().unwrap_or(Path::new("")))?;
            fs::write(&unfinished, render_properties(&open))?;
            fs::rename(&unfinished, &self.path)
        };
        write().map_err(describe_error(&self.path))
    }
}

impl Drop for PortsFile {
    fn drop(&mut self) {
        // A successor may already have written the file.
        let own_line = format!("diwan.pid={}", std::process::id());
        let text = fs::read_to_string(&self.path).unwrap_or_default();
        if text.lines().any(|line| line == own_line) {
            let _ = fs::remove_file(&self.path);
        }
    }
}

fn describe_error(path: &Path) -> impl FnOnce(io::Error) -> ServeError {
    io_error(format!("--ports-file {}", path.display()))
}

/// Deletes `path` if it is empty or a ports file. Any other content is an error.
fn remove_ports_file(path: &Path) -> io::Result<()> {
    let metadata = match fs::metadata(path) {
        Err(error) if error.kind() == ErrorKind::NotFound => return Ok(()),
        result => result?,
    };

    let has_header = || fs::read_to_string(path).is_ok_and(|text| text.starts_with(HEADER));
    if metadata.is_file() && (metadata.len() == 0 || has_header()) {
        fs::remove_file(path)
    } else {
        Err(io::Error::other(
            "it exists and is not a ports file; choose another name",
        ))
    }
}

fn render_properties(addresses: &[(String, String)]) -> String {
    let mut text = format!("{HEADER}\ndiwan.pid={}\n", std::process::id());
    let mut template = SPRING_TEMPLATE.to_owned();
    for (key, address) in addresses {
        text += &format!("diwan.address.{key}={address}\n");

        let (host, port) = address.rsplit_once(':').unwrap_or_default();
        for (suffix, value) in [("", &**address), (".host", host), (".port", port)] {
            template = template.replace(&format!("{{{key}{suffix}}}"), value);
        }
    }

    // A remaining placeholder belongs to a role that is disabled.
    let is_complete =
        |line: &&str| line.contains('=') && !line.starts_with('#') && !line.contains('{');
    text.extend(
        template
            .lines()
            .filter(is_complete)
            .flat_map(|line| [line, "\n"]),
    );
    text
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn every_placeholder_names_a_listener() {
        let settings = Settings::from_text(&Default::default(), "").unwrap();
        let file = PortsFile::claim(Path::new("/nonexistent/ports"), &settings).unwrap();
        let text = render_properties(&file.addresses);

        for line in SPRING_TEMPLATE
            .lines()
            .filter(|line| !line.starts_with('#'))
        {
            let name = line.split('=').next().unwrap();
            assert!(
                line.is_empty() || text.contains(&format!("\n{name}=")),
                "{line}"
            );
        }
        assert!(text.contains("\nspring.cloud.nacos.server-addr=127.0.0.1:8848\n"));
    }

    #[test]
    fn the_properties_of_a_disabled_role_are_omitted() {
        let text = render_properties(&[("mq.name_server".to_owned(), "[::1]:1".to_owned())]);
        assert!(text.contains("\nrocketmq.name-server=[::1]:1\n"));
        assert!(!text.contains("nacos") && !text.contains('{'));
    }
}
