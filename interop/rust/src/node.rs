//! Graphs that may have cycles and shared parts.

use std::collections::HashMap;
use std::fmt::Write;

use diwan::Hessian;
use diwan::hessian::{Shared, SharedRef};

/// A vertex of an object graph.
#[derive(Clone, Debug, Default, Hessian)]
#[hessian(class = "com.diwan.interop.Node")]
pub struct Node {
    /// Label of the vertex.
    pub name: Option<String>,
    /// The successor.
    pub next: Option<Shared<Node>>,
    /// Further neighbours.
    pub peers: Vec<Shared<Node>>,
}

/// Maximum size of a [`ring`], limited by the stack depth of the peers.
const RING_MAX: i32 = 1000;

fn address(node: &SharedRef<Node>) -> usize {
    std::ptr::from_ref::<Node>(node).addr()
}

/// Returns a copy of the graph in which every node has its peers reversed and `'` appended to its
/// name.
pub fn swap_peers(start: &Shared<Node>) -> Option<Shared<Node>> {
    swapped(start, &mut HashMap::new())
}

fn swapped(edge: &Shared<Node>, made: &mut HashMap<usize, Shared<Node>>) -> Option<Shared<Node>> {
    let node = edge.get()?;
    if let Some(known) = made.get(&address(&node)) {
        return Some(known.clone());
    }
    let done = Shared::new_cyclic(|this| {
        made.insert(address(&node), this);
        let name = node.name.as_deref().unwrap_or("null");
        Node {
            name: Some(format!("{name}'")),
            next: node.next.as_ref().and_then(|next| swapped(next, made)),
            peers: (node.peers.iter().rev())
                .filter_map(|peer| swapped(peer, made))
                .collect(),
        }
    });
    made.insert(address(&node), done.clone());
    Some(done)
}

/// Returns the number of distinct nodes that are reachable from `start`.
pub fn reach(start: &Shared<Node>) -> usize {
    let mut seen = HashMap::new();
    let mut open = vec![start.clone()];
    while let Some(edge) = open.pop() {
        let Some(node) = edge.get() else { continue };
        if seen.insert(address(&node), ()).is_none() {
            open.extend(node.next.iter().chain(&node.peers).cloned());
        }
    }
    seen.len()
}

/// Builds a ring of `size` nodes named `0`, `1` and so on. Each node has its predecessor and itself
/// as peers.
pub fn ring(size: i32) -> Option<Shared<Node>> {
    (1..=RING_MAX)
        .contains(&size)
        .then(|| segment(0, size as usize, &mut Vec::new()))
}

fn segment(index: usize, size: usize, made: &mut Vec<Shared<Node>>) -> Shared<Node> {
    let done = Shared::new_cyclic(|this| {
        made.push(this.clone());
        let next = match index + 1 {
            end if end == size => made[0].clone(),
            next => segment(next, size, made),
        };
        let before = made[(index + size - 1) % size].clone();
        Node {
            name: Some(index.to_string()),
            next: Some(next),
            peers: vec![before, this],
        }
    });
    made[index] = done.clone();
    done
}

/// Formats a graph. A node that was already visited is printed as its number.
pub fn graph_text(start: Option<&Shared<Node>>) -> String {
    let mut out = String::new();
    write_edge(start, &mut HashMap::new(), &mut out);
    out
}

fn write_edge(edge: Option<&Shared<Node>>, seen: &mut HashMap<usize, usize>, out: &mut String) {
    let Some(node) = edge.and_then(Shared::get) else {
        return out.push_str("null ");
    };
    let number = seen.len();
    if let Some(known) = seen.get(&address(&node)) {
        let _ = write!(out, "#{known} ");
        return;
    }
    seen.insert(address(&node), number);
    let _ = write!(out, "#{number}{:?}(", node.name);
    write_edge(node.next.as_ref(), seen, out);
    for peer in &node.peers {
        write_edge(Some(peer), seen, out);
    }
    out.push(')');
}
