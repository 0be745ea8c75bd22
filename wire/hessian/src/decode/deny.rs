//! A deny list of Java class names, for relays.

use std::collections::BTreeSet;

/// Class names and package prefixes to reject while decoding.
///
/// This crate never instantiates a class by name. The list protects Java applications behind a
/// relay, whose deserializers do. SOFA Hessian's own list is
/// `sofastack/sofa-hessian@3.x:src/main/resources/security/serialize.blacklist`.
#[derive(Clone, Debug, Default)]
pub struct DenyList {
    names: BTreeSet<Box<str>>,
    prefixes: Vec<Box<str>>,
}

impl DenyList {
    /// Creates a list from class names and package prefixes. An entry is a prefix if it ends with
    /// `.`, such as `org.apache.commons.collections.`.
    pub fn new<'e>(entries: impl IntoIterator<Item = &'e str>) -> Self {
        let mut list = DenyList::default();
        for entry in entries {
            if entry.ends_with('.') {
                list.prefixes.push(entry.into());
            } else {
                list.names.insert(entry.into());
            }
        }
        list
    }

    /// Returns whether a class is denied. An array is denied if its element class is.
    pub fn denies(&self, class: &str) -> bool {
        let class = class.trim_start_matches('[');
        self.names.contains(class)
            || self
                .prefixes
                .iter()
                .any(|prefix| class.starts_with(&**prefix))
    }
}
