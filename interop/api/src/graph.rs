//! Joins rustdoc's output for several crates.
//!
//! The output for one crate has only the name of an item that it re-exports from another. A listing
//! of the facade alone would therefore never change.

use std::collections::HashMap;

use rustdoc_types::{Crate, FORMAT_VERSION, Id, Impl, Item, ItemEnum, ItemKind, ItemSummary};
use serde_json::Value;

use crate::Error;

/// The items of several crates. An item has the same ID wherever it is mentioned.
#[derive(Default)]
pub(crate) struct Graph {
    /// The items that the crates define.
    pub(crate) items: HashMap<Id, Item>,
    /// The path of each definition, also of those in third-party crates.
    pub(crate) definitions: HashMap<Id, ItemSummary>,
    /// The root module of each crate.
    pub(crate) roots: HashMap<String, Id>,
}

/// Identifies an item across crates.
#[derive(PartialEq, Eq, Hash)]
enum Key {
    Definition(Vec<String>, ItemKind),
    /// An item that other crates cannot mention, with the number of its crate.
    Local(usize, Id),
}

impl Graph {
    pub(crate) fn join(documents: Vec<Value>) -> Result<Self, Error> {
        let mut graph = Self::default();
        let mut ids = HashMap::new();

        for (number, document) in documents.into_iter().enumerate() {
            let format = document["format_version"].as_u64().unwrap_or_default();
            if format != u64::from(FORMAT_VERSION) {
                return Err(Error::RustdocFormat(format));
            }

            let mut document: Crate = serde_json::from_value(document)?;
            add_paths_of_macros(&mut document);
            let Crate {
                root, index, paths, ..
            } = document;
            let mut joined_id = |id: Id| {
                let key = match paths.get(&id) {
                    Some(summary) => Key::Definition(summary.path.clone(), summary.kind),
                    None => Key::Local(number, id),
                };
                let next = Id(ids.len() as u32);
                *ids.entry(key).or_insert(next)
            };

            graph
                .roots
                .insert(paths[&root].path[0].clone(), joined_id(root));
            for (id, summary) in &paths {
                graph.definitions.insert(joined_id(*id), summary.clone());
            }
            // The index also has copies of other crates' traits and blanket implementations.
            for mut item in index.into_values().filter(|item| item.crate_id == 0) {
                let mut inner = serde_json::to_value(&item.inner)?;
                visit_ids(&mut inner, &mut |id| *id = joined_id(*id));
                item.inner = serde_json::from_value(inner)?;
                item.id = joined_id(item.id);
                graph.items.insert(item.id, item);
            }
        }
        Ok(graph)
    }

    /// Returns true if one of the joined crates defines the item.
    pub(crate) fn is_own(&self, id: Id) -> bool {
        self.items.contains_key(&id)
    }

    pub(crate) fn is_module(&self, id: Id) -> bool {
        self.kind(id) == Some(ItemKind::Module)
    }

    pub(crate) fn is_type(&self, id: Id) -> bool {
        use ItemKind::{Enum, Struct, Trait, TypeAlias, Union};
        matches!(
            self.kind(id),
            Some(Enum | Struct | Trait | TypeAlias | Union)
        )
    }

    pub(crate) fn kind(&self, id: Id) -> Option<ItemKind> {
        self.items.get(&id).map(|item| item.inner.item_kind())
    }

    /// Returns the name in an item's definition.
    pub(crate) fn name(&self, id: Id) -> &str {
        let name = match self.items.get(&id) {
            Some(item) => item.name.as_ref(),
            None => self.definitions.get(&id).and_then(|it| it.path.last()),
        };
        name.map_or("", String::as_str)
    }

    pub(crate) fn associated_types(&self, block: &Impl) -> impl Iterator<Item = Id> {
        let ids = block.items.iter().copied();
        ids.filter(|id| self.kind(*id) == Some(ItemKind::AssocType))
    }

    /// Returns the public names in a module, or the variants of an enum.
    pub(crate) fn exports(&self, parent: Id) -> Vec<(&str, Id)> {
        let children = match self.items.get(&parent).map(|item| &item.inner) {
            Some(ItemEnum::Module(module)) => &module.items,
            Some(ItemEnum::Enum(definition)) => &definition.variants,
            _ => return Vec::new(),
        };

        let mut exports = Vec::new();
        let mut globbed = Vec::new();
        for child in children.iter().filter_map(|id| self.items.get(id)) {
            match (&child.inner, &child.name) {
                (ItemEnum::Use(import), _) => match import.id {
                    Some(id) if import.is_glob => globbed.extend(self.exports(id)),
                    Some(id) => exports.push((import.name.as_str(), id)),
                    None => {}
                },
                (_, Some(name)) => exports.push((name.as_str(), child.id)),
                (_, None) => {}
            }
        }

        // A module and a function or macro can have the same name. Otherwise a name hides a glob's.
        globbed.retain(|(name, id)| {
            !exports.iter().any(|(other, other_id)| {
                other == name && self.is_module(*other_id) == self.is_module(*id)
            })
        });
        exports.extend(globbed);
        exports
    }
}

/// Rustdoc files the path of a derive macro under another ID than its item.
fn add_paths_of_macros(document: &mut Crate) {
    let crate_name = document.paths[&document.root].path[0].clone();
    for item in document.index.values() {
        if let (ItemEnum::ProcMacro(_), Some(name)) = (&item.inner, &item.name) {
            let summary = ItemSummary {
                crate_id: 0,
                path: vec![crate_name.clone(), name.clone()],
                kind: item.inner.item_kind(),
            };
            document.paths.insert(item.id, summary);
        }
    }
}

/// Returns the IDs in a part of an item.
pub(crate) fn ids_in(part: &impl serde::Serialize) -> Vec<Id> {
    let mut json = serde_json::to_value(part).expect("rustdoc's types were read from JSON");
    let mut ids = Vec::new();
    visit_ids(&mut json, &mut |id| ids.push(*id));
    ids
}

/// In the JSON of `ItemEnum`, every number is an ID. Lengths and discriminants are strings.
fn visit_ids(json: &mut Value, visit: &mut dyn FnMut(&mut Id)) {
    match json {
        Value::Number(number) => {
            let mut id = Id(number.as_u64().unwrap_or_default() as u32);
            visit(&mut id);
            *number = id.0.into();
        }
        Value::Array(values) => values.iter_mut().for_each(|it| visit_ids(it, visit)),
        Value::Object(fields) => fields.values_mut().for_each(|it| visit_ids(it, visit)),
        Value::Null | Value::Bool(_) | Value::String(_) => {}
    }
}
