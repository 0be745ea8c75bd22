//! A model of RocketMQ's allow and deny rules, and its conversion into Diwan's permissions.
//!
//! Diwan's permissions can only allow. The conversion never allows a topic or group that the rules
//! deny, so it replaces a wildcard that overlaps a deny rule with a list of existing names.

use std::collections::BTreeSet;

use crate::report::State;

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Right {
    Send,
    Consume,
    Group,
}

impl Right {
    fn keyword(self) -> &'static str {
        match self {
            Self::Send => "send",
            Self::Consume => "consume",
            Self::Group => "group",
        }
    }
}

#[derive(Clone, Debug)]
pub(super) struct Rule {
    pub(super) right: Right,
    /// A name, or a prefix followed by `*`.
    pub(super) pattern: String,
    pub(super) allows: bool,
}

/// Returns whether `pattern` matches a name, or every name of another pattern.
pub(super) fn pattern_covers(pattern: &str, other: &str) -> bool {
    let prefix = pattern.strip_suffix('*');
    pattern == other || prefix.is_some_and(|prefix| other.starts_with(prefix))
}

/// The topics and groups that exist.
pub(super) struct ExistingNames<'a> {
    pub(super) topics: Vec<&'a str>,
    pub(super) groups: Vec<&'a str>,
}

#[derive(Default)]
pub(super) struct Account {
    pub(super) name: String,
    pub(super) secret: String,
    pub(super) is_admin: bool,
    pub(super) is_disabled: bool,
    /// The first rule that matches a request decides it. Without a match, it is denied.
    pub(super) rules: Vec<Rule>,
    /// Descriptions of the parts that Diwan cannot express.
    pub(super) omissions: Vec<String>,
}

fn is_word(text: &str) -> bool {
    !text.is_empty()
        && !text.contains(|character: char| character.is_whitespace() || character.is_control())
}

impl Account {
    /// Returns the secret and the permissions as a line of the users file has them, or the reason
    /// why the account has no line.
    pub(super) fn users_file_definition(
        &mut self,
        names: &ExistingNames<'_>,
    ) -> Result<String, State> {
        if self.is_disabled {
            return Err(State::Omitted("the account, which is disabled".to_owned()));
        }
        if !is_word(&self.name) || !is_word(&self.secret) {
            let reason = "the name or the secret is empty or contains white space";
            return Err(State::Failed(reason.to_owned()));
        }

        let permissions = Vec::from_iter(self.permissions(names)).join(" ");
        if permissions.is_empty() {
            let omission = "the account, which may neither send nor consume";
            return Err(State::Omitted(omission.to_owned()));
        }
        Ok(format!("{} {permissions}", self.secret))
    }

    /// Converts the ordered allow and deny rules into Diwan's permissions, which can only allow.
    ///
    /// A pattern with exceptions is expanded to the existing `names`, and noted as an omission.
    pub(super) fn permissions(&mut self, names: &ExistingNames<'_>) -> BTreeSet<String> {
        if self.is_admin {
            return ["admin".to_owned()].into();
        }

        let mut permissions = BTreeSet::new();
        for (index, rule) in self.rules.iter().enumerate() {
            let keyword = rule.right.keyword();
            let pattern = &*rule.pattern;
            // The first matching rule wins, so only earlier denials can restrict this one.
            let earlier = self.rules[..index].iter();
            let denied_patterns =
                earlier.filter(|denial| denial.right == rule.right && !denial.allows);
            let mut denied_patterns = denied_patterns.map(|denial| &*denial.pattern);
            if !rule.allows
                || !is_word(pattern)
                || denied_patterns
                    .clone()
                    .any(|denial| pattern_covers(denial, pattern))
            {
                continue;
            }

            let is_denied = {
                let denied_patterns = denied_patterns.clone();
                move |name: &str| {
                    denied_patterns
                        .clone()
                        .any(|denial| pattern_covers(denial, name))
                }
            };
            // A pattern without exceptions carries over unchanged.
            if !denied_patterns.any(|denial| pattern_covers(pattern, denial)) {
                permissions.insert(format!("{keyword}:{pattern}"));
                continue;
            }

            let existing = match rule.right {
                Right::Group => &names.groups,
                _ => &names.topics,
            };
            let allowed = existing
                .iter()
                .filter(|name| is_word(name) && !name.contains('*'));
            let allowed = allowed.filter(|name| pattern_covers(pattern, name) && !is_denied(name));
            permissions.extend(allowed.map(|name| format!("{keyword}:{name}")));
            self.omissions.push(format!(
                "{keyword}:{pattern} for names that do not exist yet, because it has exceptions"
            ));
        }

        permissions
    }
}
