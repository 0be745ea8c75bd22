//! Handling of default ports that are already in use, usually by the product that a role replaces.

use std::io::ErrorKind;
use std::net::{IpAddr, TcpListener};

use crate::error::ServeError;
use crate::settings::Settings;
use crate::settings::enabled_role_ports;

/// Number of following ports to try if the admin API's default port is in use.
const FALLBACK_PORT_COUNT: u16 = 20;

/// Checks that the IP address of the node port belongs to this host.
///
/// This catches a typo in `--host` before the data directory records the wrong node name.
pub(crate) fn check_own_address(settings: &Settings) -> Result<(), ServeError> {
    let (ip, source) = match settings.listen {
        Some(listen) => (listen.ip(), "bind, listen"),
        None => match settings
            .node
            .host()
            .trim_matches(['[', ']'])
            .parse::<IpAddr>()
        {
            Ok(ip) => (ip, "--host, --node"),
            Err(_) => return Ok(()),
        },
    };

    match TcpListener::bind((ip, 0)) {
        Err(error) if error.kind() == ErrorKind::AddrNotAvailable => {
            let what = format!("{ip} is not an address of this host ({source})");
            Err(crate::error::io_error(what)(error))
        }
        _ => Ok(()),
    }
}

/// Binds the admin API's port. If the default port is in use, binds the next free port.
pub(crate) fn bind_admin_port(settings: &mut Settings) -> Result<TcpListener, ServeError> {
    let wanted = settings.admin;
    let fallback_count = if settings.explicit_keys.contains("admin") {
        0
    } else {
        FALLBACK_PORT_COUNT
    };
    let mut bound = TcpListener::bind(wanted);

    let reserved_ports = enabled_role_ports(settings)
        .into_iter()
        .map(|(_, addr, _)| addr);
    let reserved_ports = reserved_ports.chain(settings.probe.as_ref().map(|(addr, _)| *addr));
    let reserved_ports: Vec<u16> = reserved_ports.map(|addr| addr.port()).collect();

    let next = (1..=fallback_count).map(|next| wanted.port().saturating_add(next));
    for port in next.filter(|port| !reserved_ports.contains(port)) {
        if !matches!(&bound, Err(error) if error.kind() == ErrorKind::AddrInUse) {
            break;
        }
        settings.admin.set_port(port);
        bound = TcpListener::bind(settings.admin);
    }

    let listener = bound.map_err(crate::error::io_error(format!("admin API at {wanted}")))?;
    listener
        .set_nonblocking(true)
        .map_err(crate::error::io_error("admin API"))?;

    if settings.admin != wanted {
        let at = settings.admin;
        tracing::warn!(%wanted, %at, key = "admin", "the default admin port is in use; the admin API and console use the next free port");
    }
    Ok(listener)
}

/// Disables each role whose default port is in use, and returns the keys of those ports.
///
/// This lets a node start next to the product that it replaces. If an explicitly configured address
/// is in use, startup fails instead.
pub(crate) fn disable_roles_with_ports_in_use(settings: &mut Settings) -> Vec<&'static str> {
    let mut keys = Vec::new();
    let Settings {
        explicit_keys: given,
        roles,
        ..
    } = settings;
    for (role, config) in roles {
        let ports = config.iter().flat_map(|config| config.required_ports());
        let mut defaults = ports.filter(|(key, _)| !given.contains(*key));
        let port_in_use = defaults.find(|(_, addr)| {
            TcpListener::bind(addr).is_err_and(|error| error.kind() == ErrorKind::AddrInUse)
        });
        if let Some((key, addr)) = port_in_use {
            tracing::warn!(%addr, key, "{} disabled: its default port is in use; set another address, or stop the \
                 process that uses the port", role.title);
            *config = None;
            keys.push(key);
        }
    }
    keys
}
