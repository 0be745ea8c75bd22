//! The facts about a role that the node needs before it has read any settings.

use axum::http::Method;
use axum::http::request::Parts;
use bytes::Bytes;
use diwan_core_http::server::Syntax;

use crate::settings::{ConfigError, Keys};
use crate::{PortKind, Role};

/// Reads a role's table from the whole settings file.
type ReadSettings = fn(&str) -> Result<Box<dyn Role>, ConfigError>;

/// Describes a role. Build one with `..RoleDescriptor::new(..)` to omit the fields that do not
/// apply.
#[derive(Debug)]
pub struct RoleDescriptor {
    /// The name of the role's settings table. Its admin routes are under `/NAME/v1/`.
    pub name: &'static str,
    /// Name of the role in messages, without an article: "the scheduler is disabled".
    pub title: &'static str,
    /// The command-line option that turns the role off, and the option's help.
    pub off: (&'static str, &'static str),
    pub keys: Keys,
    pub read: ReadSettings,
    /// Keys whose values are never printed.
    pub secrets: &'static [&'static str],
    /// Keys that must have the same value on all members: retention, logins and names. For a key
    /// that ends in `_file`, the content of the file is compared.
    pub shared: &'static [&'static str],
    /// The defaults that `security.strict` changes.
    pub strict_defaults: &'static [(&'static str, bool)],
    /// Keys that make the role accept the users of the `config` log.
    pub shared_logins: &'static [&'static str],
    /// Keys that name a file with the role's own users.
    pub own_logins: &'static [&'static str],
    pub ports: &'static [PortKind],
    /// Returns the body limit and syntax of an HTTP request to one of the role's routes, if they
    /// are not the defaults. Roles can share a port, so the path must identify the role.
    pub body_rules: fn(&Parts) -> Option<(usize, Syntax)>,
    /// The body limit of the role's admin routes. It must fit the largest object that the role
    /// accepts, after JSON has escaped it.
    pub admin_body_bytes_max: usize,
    /// Returns true if a request to one of the role's HTTP ports belongs in the audit log. The
    /// arguments are its method and its path.
    pub is_audited: fn(&Method, &str) -> bool,
    /// All logs that the role can have.
    pub logs: &'static [&'static str],
    /// Whether the role reads its data from log entries, which an external log store does not keep.
    pub keeps_entries: bool,
    /// Whether the role was added after the first release. If so, a node is ready without the
    /// role's logs, because the other members of a cluster that is being upgraded do not have them.
    pub came_later: bool,
    /// Encodes the command that marks a log as possibly incomplete, after a restore or
    /// `reset-peers`. The argument is the wall time in milliseconds. A role needs this if it must
    /// not repeat or contradict what it did in the lost entries.
    pub after_restore: Option<fn(u64) -> Bytes>,
}

impl RoleDescriptor {
    /// Describes a role without ports or logs.
    pub const fn new(name: &'static str, keys: Keys, read: ReadSettings) -> Self {
        Self {
            name,
            title: name,
            off: ("", ""),
            keys,
            read,
            secrets: &[],
            shared: &[],
            strict_defaults: &[],
            shared_logins: &[],
            own_logins: &[],
            ports: &[],
            body_rules: |_| None,
            admin_body_bytes_max: 64 << 10,
            is_audited: |_, _| false,
            logs: &[],
            keeps_entries: false,
            came_later: true,
            after_restore: None,
        }
    }
}
