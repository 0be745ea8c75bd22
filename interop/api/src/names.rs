//! Finds the items that programs can use, and the paths by which they reach them.

use std::collections::{BTreeSet, HashMap, HashSet};

use rustdoc_types::{Id, Impl, Item, ItemEnum, StructKind, Type};

use crate::graph::{Graph, ids_in};

/// Auto traits and markers that stable Rust cannot name.
const UNSTABLE_TRAITS: [&str; 4] = [
    "Freeze",
    "StructuralPartialEq",
    "TrivialClone",
    "UnsafeUnpin",
];

#[derive(Default)]
pub(crate) struct Names {
    /// The public paths of each item. They do not depend on the crate that defines it.
    pub(crate) paths: HashMap<Id, BTreeSet<String>>,
    /// The name under which each item is listed, also an item without a path.
    pub(crate) listed: HashMap<Id, String>,
    /// The crate in whose listing each item appears.
    pub(crate) crates: HashMap<Id, String>,
}

impl Names {
    /// An item with several paths is listed under one of `recorded`, so that a new path, or a new
    /// name next to the old one, changes no recorded line.
    pub(crate) fn find(graph: &Graph, crates: &[String], recorded: &HashSet<&str>) -> Self {
        let mut names = Self::default();
        for name in crates {
            names.add_module(graph, graph.roots[name], name, &mut Vec::new());
        }

        let mut named = Vec::new();
        for (id, paths) in &names.paths {
            let path = paths
                .iter()
                .min_by_key(|path| {
                    let is_new = !recorded.contains(path.as_str());
                    let is_renamed = last_segment(path) != graph.name(*id);
                    let is_indirect = !["diwan", "diwan_saga"].contains(&first_segment(path));
                    (is_new, is_indirect, is_renamed, path.split("::").count())
                })
                .expect("an entry is created with its first path");
            named.push((path.clone(), *id));
        }
        named.sort();

        for (path, id) in &named {
            let unnamed = unnamed_path(graph, *id);
            let has_gained_path =
                !recorded.contains(path.as_str()) && recorded.contains(unnamed.as_str());
            let name = if has_gained_path { &unnamed } else { path };
            names.listed.insert(*id, name.clone());
            names.crates.insert(*id, first_segment(path).to_owned());
        }
        for (path, id) in &named {
            names.add_mentioned_types(graph, *id, first_segment(path));
        }
        names
    }

    fn add_module(&mut self, graph: &Graph, module: Id, path: &str, ancestors: &mut Vec<Id>) {
        ancestors.push(module);
        for (name, id) in graph.exports(module) {
            let path = format!("{path}::{name}");
            let target = graph.items.get(&id).and_then(|it| alias_target(graph, it));
            self.paths
                .entry(target.unwrap_or(id))
                .or_default()
                .insert(path.clone());

            if graph.is_module(id) && !ancestors.contains(&id) {
                self.add_module(graph, id, &path, ancestors);
            }
        }
        ancestors.pop();
    }

    /// Lists the types that an item mentions. Programs can use their fields and methods.
    fn add_mentioned_types(&mut self, graph: &Graph, id: Id, crate_name: &str) {
        let mentioned = match graph.items.get(&id).map(|item| &item.inner) {
            None | Some(ItemEnum::Module(_)) => return,
            Some(ItemEnum::Impl(block)) if !self.is_released(graph, block) => return,
            Some(ItemEnum::Impl(block)) if block.trait_.is_some() => {
                graph.associated_types(block).collect()
            }
            Some(ItemEnum::Trait(definition)) => {
                ids_in(&(&definition.items, &definition.bounds, &definition.generics))
            }
            Some(inner) => ids_in(inner),
        };

        for id in mentioned {
            if self.listed.contains_key(&id) {
                continue;
            }
            if graph.is_type(id) {
                self.listed.insert(id, unnamed_path(graph, id));
                self.crates.insert(id, crate_name.to_owned());
            }
            self.add_mentioned_types(graph, id, crate_name);
        }
    }

    /// Returns true if a program can rely on the implementation.
    pub(crate) fn is_released(&self, graph: &Graph, block: &Impl) -> bool {
        let Some(implemented) = &block.trait_ else {
            return true;
        };
        let is_nameable = |id: &Id| !graph.is_own(*id) || self.paths.contains_key(id);
        let is_listed = |id: &Id| !graph.is_own(*id) || self.listed.contains_key(id);

        !block.is_negative
            && block.blanket_impl.is_none()
            && !UNSTABLE_TRAITS.contains(&graph.name(implemented.id))
            && ids_in(implemented).iter().all(is_nameable)
            && ids_in(&block.for_).iter().all(is_listed)
    }
}

/// Returns the struct that a type alias names, if no program can tell the alias from a re-export.
/// An alias of an enum or a tuple struct lacks the imports of variants and the constructor.
fn alias_target(graph: &Graph, item: &Item) -> Option<Id> {
    let ItemEnum::TypeAlias(alias) = &item.inner else {
        return None;
    };
    let Type::ResolvedPath(target) = &alias.type_ else {
        return None;
    };
    let ItemEnum::Struct(definition) = &graph.items.get(&target.id)?.inner else {
        return None;
    };

    let is_plain = matches!(definition.kind, StructKind::Plain { .. });
    (is_plain && definition.generics.params.is_empty()).then_some(target.id)
}

/// Returns a name for a type that has no public path, but occurs in a released signature. The last
/// word of its crate separates it from other types with the same name.
fn unnamed_path(graph: &Graph, id: Id) -> String {
    let summary = graph.definitions.get(&id);
    let word = summary.and_then(|summary| summary.path.first()?.rsplit('_').next());
    format!("unnamed::{}::{}", word.unwrap_or_default(), graph.name(id))
}

pub(crate) fn first_segment(path: &str) -> &str {
    path.split_once("::").map_or(path, |(first, _)| first)
}

fn last_segment(path: &str) -> &str {
    path.rsplit_once("::").map_or(path, |(_, last)| last)
}
