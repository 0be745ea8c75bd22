//! Converts RocketMQ's accounts into the access keys of `mq.users_file`.

mod rules;
mod version_1;
mod version_2;

use std::collections::BTreeMap;
use std::collections::btree_map::Entry;
use std::fs::{self, OpenOptions};
use std::io::{self, ErrorKind, Write as _};
use std::os::unix::fs::OpenOptionsExt as _;
use std::path::{Path, PathBuf};

use diwan_core_terminal::read_text;

use super::RocketMqArguments;
use super::broker::Broker;
use super::metadata::Metadata;
use crate::Error;
use crate::report::{Finding, Report, State};
use rules::{Account, ExistingNames};

pub(crate) use version_1::AclFileError;

const KIND: &str = "access key";

/// The changes to the users file.
#[derive(Default)]
pub(super) struct AccessKeyPlan {
    path: Option<PathBuf>,
    /// The new content of the file: each key's secret and permissions.
    lines: BTreeMap<String, String>,
    changes: Vec<Finding>,
    /// Differences that remain after the changes.
    remaining: Vec<Finding>,
}

/// Reads the accounts of the ACL files and of the brokers, and compares them with the users file.
pub(super) async fn plan_access_keys(
    arguments: &RocketMqArguments,
    brokers: &[Broker],
    source: &Metadata,
) -> Result<AccessKeyPlan, Error> {
    let mut plan = AccessKeyPlan {
        path: arguments.users_file.clone(),
        ..AccessKeyPlan::default()
    };

    let mut accounts = Vec::new();
    for path in &arguments.acl_files {
        let file = version_1::parse_acl_file(&read_text(path)?)
            .map_err(|error| Error::AclFile(path.clone(), error))?;
        if file.has_global_addresses {
            let omission = "globalWhiteRemoteAddresses; those clients need an access key";
            plan.add_remaining("file", &path.display(), State::Omitted(omission.to_owned()));
        }
        accounts.extend(file.accounts);
    }

    // ACL 1.0 is only in files. The accounts of ACL 2.0 are read from each broker that uses it.
    for broker in brokers {
        if source.is_enabled(broker, "aclEnable") && arguments.acl_files.is_empty() {
            let reason = "the broker uses ACL 1.0; pass its plain_acl.yml with --acl-file";
            plan.add_remaining("ACL of", &broker.name, State::Failed(reason.to_owned()));
        }
        if !source.is_enabled(broker, "authenticationEnabled") {
            continue;
        }
        if broker.is_diwan() {
            let omission = "the access keys, because Diwan does not return their secrets";
            plan.add_remaining("ACL of", &broker.name, State::Omitted(omission.to_owned()));
        } else {
            let is_authorized = source.is_enabled(broker, "authorizationEnabled");
            accounts.extend(version_2::read_accounts(broker, is_authorized).await?);
        }
    }

    if let Some(path) = &plan.path {
        plan.lines = read_users(path).map_err(|error| Error::File(path.clone(), error))?;
    }

    let names = ExistingNames {
        topics: source.topics.keys().map(String::as_str).collect(),
        groups: source.groups.keys().map(String::as_str).collect(),
    };
    plan.compare(accounts, &names, arguments.overwrite);
    Ok(plan)
}

impl AccessKeyPlan {
    fn add_remaining(&mut self, kind: &'static str, name: &impl ToString, state: State) {
        self.remaining.push(Finding::new(kind, name, state));
    }

    fn compare(&mut self, accounts: Vec<Account>, names: &ExistingNames<'_>, overwrite: bool) {
        let mut wanted = BTreeMap::new();
        for mut account in accounts {
            let definition = account.users_file_definition(names);
            for omission in account.omissions {
                self.add_remaining(KIND, &account.name, State::Omitted(omission));
            }
            match wanted.entry(account.name) {
                Entry::Vacant(entry) => drop(entry.insert(definition)),
                Entry::Occupied(entry) if *entry.get() == definition => {}
                Entry::Occupied(mut entry) => {
                    *entry.get_mut() = Err(State::Failed(
                        "its definition differs between brokers or files".to_owned(),
                    ));
                }
            }
        }

        for (name, definition) in wanted {
            let (state, definition) = match (definition, self.lines.get(&name)) {
                (Err(state), _) => (state, None),
                _ if self.path.is_none() => (State::Failed("pass --users-file".to_owned()), None),
                (Ok(new), Some(old)) if old.split_whitespace().eq(new.split(' ')) => continue,
                (Ok(new), Some(_)) => (State::ChangedOnTarget, Some(new)),
                (Ok(new), None) => (State::Missing, Some(new)),
            };
            match definition.filter(|_| state.needs_copy(overwrite)) {
                Some(definition) => {
                    self.changes.push(Finding::new(KIND, &name, state));
                    self.lines.insert(name, definition);
                }
                None => self.add_remaining(KIND, &name, state),
            }
        }
    }

    pub(super) fn write_count(&self) -> usize {
        self.changes.len()
    }

    pub(super) fn findings(self) -> impl Iterator<Item = Finding> {
        self.changes.into_iter().chain(self.remaining)
    }

    /// Writes the users file, prints all findings, and returns the remaining differences.
    pub(super) fn apply(self, report: &mut Report) -> Result<Vec<Finding>, Error> {
        if let Some(path) = self.path.filter(|_| !self.changes.is_empty()) {
            write_users(&path, &self.lines).map_err(|error| Error::File(path, error))?;
        }
        for finding in self.changes {
            report.print(finding.with_write_result(Ok(()))?);
        }
        for finding in &self.remaining {
            report.print(finding.clone());
        }
        Ok(self.remaining)
    }
}

fn read_users(path: &Path) -> io::Result<BTreeMap<String, String>> {
    let text = match fs::read_to_string(path) {
        Err(error) if error.kind() == ErrorKind::NotFound => String::new(),
        other => other?,
    };
    let lines = text
        .trim_start_matches('\u{feff}')
        .lines()
        .map(str::trim)
        .filter(|line| !line.is_empty())
        .map(|line| {
            let parts = line.split_once(char::is_whitespace);
            let (name, definition) =
                parts.ok_or_else(|| io::Error::other("a line has no secret"))?;
            Ok((name.to_owned(), definition.trim().to_owned()))
        });
    lines.collect()
}

/// Replaces the file atomically. Only its owner can read the new file.
fn write_users(path: &Path, lines: &BTreeMap<String, String>) -> io::Result<()> {
    let mut temporary = path.as_os_str().to_owned();
    temporary.push(format!(".{}.tmp", std::process::id()));
    let mut options = OpenOptions::new();
    let mut file = options
        .write(true)
        .create_new(true)
        .mode(0o600)
        .open(&temporary)?;

    for (name, definition) in lines {
        writeln!(file, "{name} {definition}")?;
    }
    diwan_core_directories::replace_atomically(&file, Path::new(&temporary), path)
}

/// Converts `data` as an ACL file and as a broker's list of ACLs. A definition must be one line.
pub(crate) fn fuzz_acl_conversion(data: &[u8]) {
    let names = ExistingNames {
        topics: vec!["orders"],
        groups: vec!["billing"],
    };
    let file = version_1::parse_acl_file(&String::from_utf8_lossy(data)).ok();
    let accounts = file.into_iter().flat_map(|file| file.accounts);
    for mut account in accounts.chain(version_2::fuzz_account(data)) {
        let definition = account.users_file_definition(&names).unwrap_or_default();
        assert!(!definition.contains('\n'));
    }
}

#[cfg(test)]
mod tests;
