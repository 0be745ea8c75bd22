//! Default ports that another program has, most often the original that a role stands in for.

use std::io::ErrorKind;
use std::net::{IpAddr, SocketAddr, TcpListener};

use toml::Value;

use super::ServeError;
use super::settings::Settings;
use crate::settings::help::meaning;

/// Where to look for a free port behind the administration's default one.
const NEXT_PORTS: u16 = 20;

/// Where the roles that are on want to listen: each port with its key, and who connects there.
pub(crate) fn of_roles(settings: &Settings) -> Vec<(String, SocketAddr, &'static str)> {
    let mut all = Vec::new();
    let on = settings.roles.iter().filter(|(_, config)| config.is_some());
    for (role, _) in on {
        let defaults = (role.keys.defaults)();
        let set = settings.table.get(role.name).and_then(Value::as_table);
        let value = |key: &str| set.and_then(|set| set.get(key)).or(defaults.get(key));
        // An address to which clients are sent is none where this node listens.
        let ports = role.keys.names.iter().filter(|key| **key != "advertise");
        for key in ports {
            let addr = value(key).and_then(Value::as_str).map(str::parse);
            if let Some(Ok(addr)) = addr {
                let full = format!("{}.{key}", role.name);
                all.push((full, addr, meaning(role.name, key)));
            }
        }
    }
    all
}

/// A slip of the pen in `--host` is found before a new data directory belongs to that name.
pub(crate) fn check_own_address(settings: &Settings) -> Result<(), ServeError> {
    let host = settings.node.host().trim_matches(['[', ']']);
    let ip = host.parse::<IpAddr>().ok();
    match ip
        .filter(|_| settings.listen.is_none())
        .map(|ip| TcpListener::bind((ip, 0)))
    {
        Some(Err(error)) if error.kind() == ErrorKind::AddrNotAvailable => {
            let what = format!("{host} is no address of this machine (--host, --node)");
            Err(super::io(what)(error))
        }
        _ => Ok(()),
    }
}

/// Listens for the administration: if another program has its default port, at the next free one.
pub(crate) fn administration(settings: &mut Settings) -> Result<TcpListener, ServeError> {
    let wanted = settings.admin;
    let more = if settings.given.contains("admin") {
        0
    } else {
        NEXT_PORTS
    };
    let mut bound = TcpListener::bind(wanted);
    let own = of_roles(settings).into_iter().map(|(_, addr, _)| addr);
    let own = own.chain(settings.probe.as_ref().map(|(addr, _)| *addr));
    let own: Vec<u16> = own.map(|addr| addr.port()).collect();
    let next = (1..=more).map(|next| wanted.port().saturating_add(next));
    for port in next.filter(|port| !own.contains(port)) {
        if !matches!(&bound, Err(error) if error.kind() == ErrorKind::AddrInUse) {
            break;
        }
        settings.admin.set_port(port);
        bound = TcpListener::bind(settings.admin);
    }
    let listener = bound.map_err(super::io(format!("administration at {wanted}")))?;
    listener
        .set_nonblocking(true)
        .map_err(super::io("administration"))?;
    if settings.admin != wanted {
        let at = settings.admin;
        tracing::warn!(%wanted, %at, key = "admin", "administration and console are at the next free port, for the default one is taken");
    }
    Ok(listener)
}

/// Turns off each role whose default port is in use, so that a node can start next to the product
/// that it replaces. Returns the keys of those ports. An explicit address that is in use fails the
/// start instead.
pub(crate) fn yield_taken(settings: &mut Settings) -> Vec<&'static str> {
    let mut keys = Vec::new();
    let Settings { given, roles, .. } = settings;
    for (role, config) in roles {
        let ports = config.iter().flat_map(|config| config.required_ports());
        let mut defaults = ports.filter(|(key, _)| !given.contains(*key));
        let taken = defaults.find(|(_, addr)| {
            TcpListener::bind(addr).is_err_and(|error| error.kind() == ErrorKind::AddrInUse)
        });
        if let Some((key, addr)) = taken {
            tracing::warn!(%addr, key, "this node is not {}, for its default port is taken; set another address, or stop who has it", role.title);
            *config = None;
            keys.push(key);
        }
    }
    keys
}
