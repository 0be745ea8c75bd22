//! The warnings, certificate reloads and metrics of the ports' TLS and allow lists.

use std::sync::atomic::{AtomicU64, Ordering::Relaxed};

use diwan_core_metrics::Readings;
use diwan_wire_admin::security::Tls;

use crate::access::certificate::reload_on_change;
use crate::settings::transport::{Port, Transport};

/// Logs the warnings of strict mode, and starts watching the certificate files.
pub(crate) fn start_protection(transport: &Transport) {
    for port in &*transport.warnings {
        let fix = port.fix.as_deref().unwrap_or_default();
        tracing::warn!(key = port.key, address = %port.address, "the port is not encrypted: {fix}");
    }
    if let Some(certificate) = transport.certificate.clone() {
        let paths = certificate.paths();
        diwan_core_cold::spawn(reload_on_change(paths, move || certificate.reload()));
    }
}

/// Adds the connection counters of the ports that have TLS or an allow list.
pub(crate) fn read_metrics(transport: &Transport, readings: &Readings) {
    let is_measured = |port: &&Port| {
        let is_open_console =
            port.kind.key == "console.listen" && !port.policy.addresses().is_empty();
        port.kind.is_for_clients() || is_open_console
    };

    for port in transport.ports.iter().filter(is_measured) {
        let counters = port.policy.counters();
        let add = |name, help, label, counter: &AtomicU64| {
            let labels = [("port", port.kind.key), label];
            readings.add(name, help, &labels, counter.load(Relaxed) as f64);
        };

        let add_rejections = |reason, counter| {
            let help = "Connections rejected by a port's allow list or TLS settings";
            add(
                "diwan_port_rejections_total",
                help,
                ("reason", reason),
                counter,
            );
        };
        let add_connections = |transport, counter| {
            let help = "Connections accepted by a port that offers TLS";
            add(
                "diwan_port_connections_total",
                help,
                ("transport", transport),
                counter,
            );
        };

        if !port.allow.is_empty() {
            add_rejections("allow_list", &counters.rejected_address);
        }
        if port.policy.proxies().proxy_protocol.is_some() {
            add_rejections("proxy_header", &counters.rejected_proxy_header);
        }
        if port.policy.proxies().forwarded_for.is_some() {
            add_rejections("forwarded_for", &counters.rejected_forwarded_for);
        }
        if port.tls != Tls::Off {
            add_rejections("plaintext", &counters.rejected_plaintext);
            add_rejections("handshake", &counters.rejected_handshake);
            add_connections("tls", &counters.tls);
            add_connections("plaintext", &counters.plaintext);
        }
    }
}
