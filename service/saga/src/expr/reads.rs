//! Static analysis of expressions: the root entries that they read and the literals that they
//! contain.

use std::collections::BTreeSet;
use std::sync::Arc;

use serde_json::Value;

use super::Expr;
use super::node::Node;

impl Expr {
    /// Returns the root entries that the expression reads, or `None` if it depends on the whole
    /// root.
    #[must_use]
    pub fn reads(&self) -> Option<BTreeSet<Arc<str>>> {
        let mut keys = BTreeSet::new();
        collect_read_keys(&self.node, &mut keys).then_some(keys)
    }

    /// Returns the literals in the expression.
    #[must_use]
    pub fn literals(&self) -> Vec<Value> {
        let mut values = Vec::new();
        collect_literals(&self.node, &mut values);
        values
    }
}

fn is_root(node: &Node) -> bool {
    matches!(node, Node::Root | Node::This)
}

/// Collects the root entries that `node` reads. Returns false if it depends on more than those.
fn collect_read_keys(node: &Node, keys: &mut BTreeSet<Arc<str>>) -> bool {
    match node {
        Node::Literal(_) => true,
        Node::Root | Node::This => false,
        Node::Name(name) => {
            keys.insert(Arc::clone(name));
            true
        }
        Node::Property { of, name, .. } if is_root(of) => {
            keys.insert(Arc::clone(name));
            true
        }
        // In an index, a bare name is the key itself: `[a]` means `['a']`.
        Node::Index { of, index } if is_root(of) => match &**index {
            Node::Name(name) => {
                keys.insert(Arc::clone(name));
                true
            }
            Node::Literal(Value::String(name)) => {
                keys.insert(name.as_str().into());
                true
            }
            _ => false,
        },
        Node::Property { of, .. } => collect_read_keys(of, keys),
        Node::Index { of, index } => {
            let is_constant_index = matches!(**index, Node::Name(_) | Node::Literal(_));
            is_constant_index && collect_read_keys(of, keys)
        }
        Node::Call { of, arguments, .. } => {
            collect_read_keys(of, keys)
                && arguments
                    .iter()
                    .all(|argument| collect_read_keys(argument, keys))
        }
        Node::Select { .. } | Node::Project { .. } => false,
        Node::Matches { of, .. } => collect_read_keys(of, keys),
        Node::Elvis(parts) => parts.iter().all(|part| collect_read_keys(part, keys)),
        Node::List(parts) => parts.iter().all(|part| collect_read_keys(part, keys)),
        Node::Has { of, name } if is_root(of) => {
            keys.insert(Arc::clone(name));
            true
        }
        Node::Has { of, .. } => collect_read_keys(of, keys),
        Node::Not(of) | Node::Minus(of) => collect_read_keys(of, keys),
        Node::Binary(_, left, right) => {
            collect_read_keys(left, keys) && collect_read_keys(right, keys)
        }
        Node::Either(parts) => parts.iter().all(|part| collect_read_keys(part, keys)),
    }
}

fn collect_literals(node: &Node, values: &mut Vec<Value>) {
    match node {
        Node::Literal(value) => values.push(value.clone()),
        Node::Root | Node::This | Node::Name(_) => {}
        Node::Property { of, .. } | Node::Not(of) | Node::Minus(of) => collect_literals(of, values),
        Node::Index { of, .. } => collect_literals(of, values),
        Node::Call { of, arguments, .. } => {
            collect_literals(of, values);
            arguments
                .iter()
                .for_each(|argument| collect_literals(argument, values));
        }
        Node::Select {
            of,
            predicate: inner,
            ..
        }
        | Node::Project {
            of,
            expression: inner,
        } => {
            collect_literals(of, values);
            collect_literals(inner, values);
        }
        Node::Matches { of, .. } => collect_literals(of, values),
        Node::Elvis(parts) => parts.iter().for_each(|part| collect_literals(part, values)),
        Node::Binary(_, left, right) => {
            collect_literals(left, values);
            collect_literals(right, values);
        }
        Node::Either(parts) => parts.iter().for_each(|part| collect_literals(part, values)),
        Node::List(parts) => parts.iter().for_each(|part| collect_literals(part, values)),
        Node::Has { of, .. } => collect_literals(of, values),
    }
}
