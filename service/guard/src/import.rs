//! Import of the rules that running Java applications enforce.

use std::fmt;

use diwan_wire_admin::quota::{PutRules, RuleSet, local_rules};
use diwan_wire_sentinel::rules::{RuleKind, RuleLists, are_same_rules, is_cluster, is_shadow};
use serde::Serialize;
use serde_json::Value as Json;

use crate::command_centre::CommandCentre;
pub use crate::command_centre::CommandError;

/// The reason why nothing can be imported.
#[derive(Debug, thiserror::Error)]
pub enum ImportError {
    #[error("no instance of the application is registered: give its command port with --from")]
    NoInstance,
    #[error("cannot read the {kind} rules of {address}: {source}")]
    Read {
        address: String,
        kind: &'static str,
        source: CommandError,
    },
    #[error("{first} and {other} have different {kind} rules: choose one instance with --from")]
    Disagreement {
        first: String,
        other: String,
        kind: &'static str,
    },
    #[error("the node has different {0} rules: nothing was imported; --overwrite replaces them")]
    Conflict(String),
}

/// The relation of an application's list to the node's list of the same kind.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize)]
#[serde(rename_all = "lowercase")]
pub enum Difference {
    New,
    Unchanged,
    Different,
}

/// One list of an application's rules.
#[derive(Debug, Serialize)]
pub struct ImportedList {
    /// Name of the kind. The lists for the token server are `cluster flow` and `cluster param`.
    pub kind: String,
    pub difference: Difference,
    pub rules: Vec<Json>,
}

/// The rules of an application, compared with those on the node.
#[derive(Debug, Serialize)]
pub struct RuleImport {
    pub lists: Vec<ImportedList>,
    #[serde(skip)]
    request: PutRules,
}

impl RuleImport {
    /// Reads the rules of all instances at `addresses`, which are their command ports. `stored` has
    /// the application's rules on the node.
    ///
    /// # Errors
    ///
    /// Fails if an instance cannot be read, or if two instances have different rules.
    pub async fn read(addresses: &[String], stored: &RuleSet) -> Result<Self, ImportError> {
        let (first, others) = addresses.split_first().ok_or(ImportError::NoInstance)?;

        let mut running = RuleLists::default();
        for kind in RuleKind::ALL {
            let rules = fetch_rules(first, kind).await?;
            for other in others {
                if !are_same_rules(&fetch_rules(other, kind).await?, &rules) {
                    return Err(ImportError::Disagreement {
                        first: first.clone(),
                        other: other.clone(),
                        kind: kind.name(),
                    });
                }
            }

            running.lists.insert(kind, rules);
        }
        Ok(Self::compare(running, stored))
    }

    fn compare(running: RuleLists, stored: &RuleSet) -> Self {
        let mut import = Self {
            lists: Vec::new(),
            request: PutRules::default(),
        };

        let mut local = RuleLists::from_stored(local_rules(stored));
        let mut has_local_change = false;

        for (kind, rules) in running.lists {
            let cluster_rules =
                Vec::from_iter(rules.iter().filter(|rule| is_cluster(rule)).cloned());
            let existing = local.lists.get(&kind).cloned().unwrap_or_default();
            // An application never has the shadow rules, so they are kept.
            let (shadows, existing): (Vec<_>, Vec<_>) = existing.into_iter().partition(is_shadow);
            if import.add_list(kind.name().to_owned(), &rules, &existing) {
                local.lists.insert(kind, [rules, shadows].concat());
                has_local_change = true;
            }

            let existing = stored.get(kind.name()).map_or(&[][..], Vec::as_slice);
            if import.add_list(format!("cluster {}", kind.name()), &cluster_rules, existing) {
                match kind {
                    RuleKind::Param => import.request.param = cluster_rules.into(),
                    _ => import.request.flow = cluster_rules.into(),
                }
            }
        }

        import.request.local = has_local_change.then(|| local.into_json());
        import
    }

    /// Records a list, and returns whether it has to be written. An empty list removes nothing.
    fn add_list(&mut self, kind: String, rules: &[Json], existing: &[Json]) -> bool {
        let difference = match (rules, existing) {
            ([], _) => return false,
            (_, []) => Difference::New,
            _ if are_same_rules(rules, existing) => Difference::Unchanged,
            _ => Difference::Different,
        };

        self.lists.push(ImportedList {
            kind,
            difference,
            rules: rules.to_vec(),
        });
        difference != Difference::Unchanged
    }

    /// Returns the request that stores the rules, or `None` if the node already has them.
    ///
    /// # Errors
    ///
    /// Without `overwrites`, fails if the node has different rules of an imported kind.
    pub fn write_request(&self, overwrites: bool) -> Result<Option<&PutRules>, ImportError> {
        let lists_with = |difference| {
            self.lists
                .iter()
                .filter(move |list| list.difference == difference)
        };
        let different =
            Vec::from_iter(lists_with(Difference::Different).map(|list| list.kind.as_str()));
        if !overwrites && !different.is_empty() {
            return Err(ImportError::Conflict(different.join(", ")));
        }
        let has_changes = lists_with(Difference::Unchanged).count() < self.lists.len();
        Ok(has_changes.then_some(&self.request))
    }
}

pub(crate) async fn fetch_rules(address: &str, kind: RuleKind) -> Result<Vec<Json>, ImportError> {
    match CommandCentre::new(address).fetch_rules(kind).await {
        // Every application supports flow rules. Other kinds can be in optional modules.
        Err(CommandError::Unsupported) if kind != RuleKind::Flow => Ok(Vec::new()),
        result => result.map_err(|source| ImportError::Read {
            address: address.to_owned(),
            kind: kind.name(),
            source,
        }),
    }
}

/// Formats one line for each list.
impl fmt::Display for RuleImport {
    fn fmt(&self, out: &mut fmt::Formatter<'_>) -> fmt::Result {
        if self.lists.is_empty() {
            return writeln!(out, "The application has no rules.");
        }

        self.lists.iter().try_for_each(|list| {
            let difference = match list.difference {
                Difference::New => "new",
                Difference::Unchanged => "unchanged",
                Difference::Different => "different from the node's",
            };
            writeln!(
                out,
                "{} rules: {}, {difference}",
                list.kind,
                list.rules.len()
            )
        })
    }
}
