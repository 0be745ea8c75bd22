//! Keeps a caller from reaching the routes of one TLS context with the handshake of another.

use std::cell::RefCell;

use diwan_core_net::{PeerCertificates, TlsContext, TlsContexts};

use crate::config::{Listener, Snapshot};
use crate::failure::{Cause, Failure};
use crate::route::{Router, split_port};

/// The status that makes a client open a separate connection for an authority (RFC 9110, 15.5.20).
const MISDIRECTED: u16 = 421;

/// The caller of a TLS connection.
pub(super) struct TlsCaller {
    certificates: PeerCertificates,
    /// The configuration's ID and the authority of the last admitted request.
    admitted: RefCell<Option<(u64, String)>>,
}

impl TlsCaller {
    pub(super) fn new(certificates: PeerCertificates) -> Self {
        Self {
            certificates,
            admitted: RefCell::default(),
        }
    }

    /// Fails unless the caller satisfies the current client policy of `authority`.
    pub(super) fn check(
        &self,
        snapshot: &Snapshot,
        listener: &Listener,
        authority: &str,
    ) -> Result<(), Failure> {
        let Some(tls) = &listener.tls else {
            return Ok(());
        };
        let mut admitted = self.admitted.borrow_mut();
        if admitted
            .as_ref()
            .is_some_and(|(id, last_authority)| *id == snapshot.id && last_authority == authority)
        {
            return Ok(());
        }

        let admits = |context: &TlsContext| context.admits(&self.certificates);
        let router = listener.router(snapshot);
        let owners = router
            .map(|router| route_owners(&tls.contexts, router, authority))
            .unwrap_or_default();
        let is_admitted = tls
            .contexts
            .named(split_port(authority).0)
            .is_none_or(admits)
            && (owners.is_empty() || owners.into_iter().any(admits));
        if !is_admitted {
            let message =
                format!("{authority} requires another client certificate than this connection has");
            return Err(Failure::new(Cause::Status(MISDIRECTED), message));
        }

        *admitted = Some((snapshot.id, authority.to_owned()));
        Ok(())
    }
}

/// Returns the contexts whose names lead to the same virtual host as `authority`, which may be an
/// alias that no certificate names. A virtual host without such names belongs to the first context.
fn route_owners<'c>(
    contexts: &'c TlsContexts,
    router: &Router,
    authority: &str,
) -> Vec<&'c TlsContext> {
    let Some(host) = router.virtual_host_for_authority(authority) else {
        return Vec::new();
    };

    let names = contexts
        .as_slice()
        .iter()
        .flat_map(TlsContext::names)
        .filter(|name| {
            router
                .virtual_host_for_authority(name)
                .is_some_and(|named_host| std::ptr::eq(named_host, host))
        });
    let domains = host.domains.iter().map(|domain| split_port(domain).0);

    let mut owners: Vec<_> = names
        .chain(domains)
        .filter_map(|name| contexts.named(name))
        .collect();
    if owners.is_empty() {
        owners.extend(contexts.as_slice().first());
    }
    owners
}
