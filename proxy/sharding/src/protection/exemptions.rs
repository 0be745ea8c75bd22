//! The users to whom `!MASK` does not apply, as listed by `exemptUsers`.

use std::sync::Arc;

use super::rules::{ColumnRule, Protection, TableRule};
use crate::Rules;

/// An item of `exemptUsers`: `NAME` or `NAME@HOST`.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct ExemptUser {
    /// The item as it is written.
    pub text: String,
    /// Line number in the rule's file.
    pub line: u32,
}

impl ExemptUser {
    /// Returns whether the item denotes an account of `authority.users`. An item without a host
    /// denotes all accounts with its name.
    pub fn matches(&self, name: &str, host: &str) -> bool {
        match self.text.rsplit_once('@') {
            Some((own_name, own_host)) => own_name == name && own_host.eq_ignore_ascii_case(host),
            None => self.text == name,
        }
    }
}

/// The exempt users, and the rules that apply to them.
#[derive(Clone, Debug)]
pub(super) struct Exemption {
    users: Vec<ExemptUser>,
    rules: Protection,
}

impl Protection {
    /// Exempts users from the masks. Call this once all rules have been read.
    pub(super) fn exempt(&mut self, users: Vec<ExemptUser>) {
        let mut rules = Self::default();
        for (name, table) in self
            .tables
            .iter()
            .filter(|(_, table)| table.has_encryption())
        {
            let encrypted = table
                .columns
                .iter()
                .filter(|column| column.encryption.is_some());
            let columns = encrypted.map(|column| {
                Arc::new(ColumnRule {
                    mask: None,
                    ..ColumnRule::clone(column)
                })
            });
            let table = TableRule {
                name: table.name.clone(),
                columns: columns.collect(),
            };
            rules.tables.insert(name.clone(), Arc::new(table));
        }
        self.exemption = Some(Box::new(Exemption { users, rules }));
    }

    /// Returns the rules that apply to an account.
    pub(super) fn for_user(&self, name: &str, host: &str) -> &Self {
        match &self.exemption {
            Some(exemption) if exemption.users.iter().any(|user| user.matches(name, host)) => {
                &exemption.rules
            }
            _ => self,
        }
    }
}

impl Rules {
    /// Returns the users to whom the masks do not apply.
    pub fn exempt_users(&self) -> &[ExemptUser] {
        let exemption = self.protection.exemption.as_ref();
        exemption.map_or(&[], |exemption| &exemption.users)
    }
}
