//! Structural equality of values.

use std::collections::BTreeMap;

use super::{Kind, Value, ValueRef};

/// Two values are equal if they have the same types, classes, field names and content, in the same
/// order.
///
/// A shared reference equals a copy of its target. Cyclic values are equal if no traversal can
/// distinguish them. NaN equals NaN.
///
/// This is Hopcroft and Karp's equivalence test for automata: each pair of containers is assumed
/// equal and merged into one set. The number of merges is at most the number of nodes, even with
/// cycles.
impl PartialEq for Value<'_> {
    fn eq(&self, other: &Value<'_>) -> bool {
        let mut sets = DisjointSets::default();
        let mut pending = vec![(self.root(), other.root())];

        while let Some((a, b)) = pending.pop() {
            match compare_shallow(a, b) {
                None => return false,
                Some(false) => {}
                Some(true) => {
                    if sets.merge((0, a.index()), (1, b.index())) {
                        if a.class_name() != b.class_name()
                            || a.len() != b.len()
                            || !have_same_field_names(a, b)
                        {
                            return false;
                        }
                        let child_pairs = a.children().iter().zip(b.children());
                        pending.extend(child_pairs.map(|(&x, &y)| (a.node_at(x), b.node_at(y))));
                    }
                }
            }
        }
        true
    }
}

/// Union-find structure over the containers of both values. Maps each member to its parent.
#[derive(Default)]
struct DisjointSets(BTreeMap<Member, Member>);

/// A container, identified by its side (0 or 1) and node index.
type Member = (u8, u32);

impl DisjointSets {
    fn find_root(&mut self, mut member: Member) -> Member {
        while let Some(&parent) = self.0.get(&member) {
            // Shorten the path, so that long chains are not traversed repeatedly.
            if let Some(&grandparent) = self.0.get(&parent) {
                self.0.insert(member, grandparent);
            }
            member = parent;
        }
        member
    }

    /// Merges the sets of `a` and `b`, and returns whether they were distinct.
    fn merge(&mut self, a: Member, b: Member) -> bool {
        let a = self.find_root(a);
        let b = self.find_root(b);
        if a != b {
            self.0.insert(a, b);
        }
        a != b
    }
}

/// Compares two nodes without their children. Returns `None` if they differ, and otherwise whether
/// they are containers that need a deeper comparison.
fn compare_shallow(a: ValueRef<'_>, b: ValueRef<'_>) -> Option<bool> {
    match (a.kind(), b.kind()) {
        (Kind::List, Kind::List) | (Kind::Map, Kind::Map) | (Kind::Object, Kind::Object) => {
            Some(true)
        }
        (Kind::Double(x), Kind::Double(y)) => (x == y || x.is_nan() && y.is_nan()).then_some(false),
        (x, y) => (x == y).then_some(false),
    }
}

fn have_same_field_names(a: ValueRef<'_>, b: ValueRef<'_>) -> bool {
    a.fields()
        .map(|(name, _)| name)
        .eq(b.fields().map(|(name, _)| name))
}
