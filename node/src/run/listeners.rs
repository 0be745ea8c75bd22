//! The ports that the node serves itself: the admin API, the console and the probes.

use diwan_core_net::{Binding, Listener};
use tokio::net::TcpListener;

use crate::admin;
use crate::admin::probe;
use crate::admin::state::Admin;
use crate::console::{self, TlsListener};
use crate::error::{ServeError, io_error};
use crate::ports::conflicts;
use crate::ports::console_link::ConsoleLink;
use crate::ports::protection;
use crate::settings::ProbeAccess;
use crate::settings::Settings;

/// The node's own ports, which are bound but not served yet.
pub(super) struct NodeListeners {
    admin: TcpListener,
    console: Option<TlsListener>,
    probe: Option<(Listener, ProbeAccess)>,
    bindings: Vec<Binding>,
}

impl NodeListeners {
    /// Binds the ports. Also returns the link that other ports give out for the console.
    pub(super) async fn bind(settings: &mut Settings) -> Result<(Self, ConsoleLink), ServeError> {
        let admin = conflicts::bind_admin_port(settings)?;
        let admin = TcpListener::from_std(admin).map_err(io_error("admin API"))?;

        // The admin API and the console have accept loops of their own.
        let transport = settings.transport.clone();
        protection::start_protection(&transport);
        let mut bindings = vec![transport.policy("admin").register(settings.admin)];
        if let Some(console) = &settings.console {
            bindings.push(transport.policy("console.listen").register(console.address));
        }

        let probe = match settings.probe.take() {
            None => None,
            Some((address, access)) => {
                let listener = transport
                    .listen("probe.listen", address)
                    .map_err(io_error(format!("probe port at {address} (probe.listen)")))?;
                Some((listener, access))
            }
        };

        let console_link = ConsoleLink::new(settings);
        let console = match settings.console.take() {
            None => None,
            Some(port) => Some(TlsListener::bind(port, &transport.policy("console.listen")).await?),
        };

        let listeners = Self {
            admin,
            console,
            probe,
            bindings,
        };
        Ok((listeners, console_link))
    }

    /// Starts to accept connections. The ports are listed as open while the result is kept.
    pub(super) fn serve(self, admin: &Admin) -> Vec<Binding> {
        let routes = || admin::router(admin.clone(), console::file_routes());
        diwan_core_cold::spawn(admin::serve_loopback_port(self.admin, routes()));
        if let Some(listener) = self.console {
            diwan_core_cold::spawn(console::serve_console(
                listener,
                routes(),
                admin.users.clone(),
            ));
        }
        if let Some((listener, access)) = self.probe {
            diwan_core_cold::spawn(probe::serve_probe_port(listener, admin.clone(), access));
        }

        self.bindings
    }
}
