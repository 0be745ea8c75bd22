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

/// Maximum size of a [`build_ring`], limited by the stack depth of the peers.
const RING_MAX: i32 = 1000;

fn node_address(node: &SharedRef<Node>) -> usize {
    std::ptr::from_ref::<Node>(node).addr()
}

/// Returns a copy of the graph in which every node has its peers reversed and `'` appended to its
/// name.
pub fn swap_peers(start: &Shared<Node>) -> Option<Shared<Node>> {
    copy_with_swapped_peers(start, &mut HashMap::new())
}

fn copy_with_swapped_peers(
    edge: &Shared<Node>,
    copies: &mut HashMap<usize, Shared<Node>>,
) -> Option<Shared<Node>> {
    let node = edge.get()?;
    if let Some(existing) = copies.get(&node_address(&node)) {
        return Some(existing.clone());
    }

    let finished = Shared::new_cyclic(|this| {
        copies.insert(node_address(&node), this);
        let name = node.name.as_deref().unwrap_or("null");
        Node {
            name: Some(format!("{name}'")),
            next: node
                .next
                .as_ref()
                .and_then(|next| copy_with_swapped_peers(next, copies)),
            peers: (node.peers.iter().rev())
                .filter_map(|peer| copy_with_swapped_peers(peer, copies))
                .collect(),
        }
    });

    copies.insert(node_address(&node), finished.clone());
    Some(finished)
}

/// Returns the number of distinct nodes that are reachable from `start`.
pub fn count_reachable(start: &Shared<Node>) -> usize {
    let mut seen = HashMap::new();
    let mut pending = vec![start.clone()];
    while let Some(edge) = pending.pop() {
        let Some(node) = edge.get() else { continue };
        if seen.insert(node_address(&node), ()).is_none() {
            pending.extend(node.next.iter().chain(&node.peers).cloned());
        }
    }
    seen.len()
}

/// Builds a ring of `size` nodes named `0`, `1` and so on. Each node has its predecessor and itself
/// as peers.
pub fn build_ring(size: i32) -> Option<Shared<Node>> {
    (1..=RING_MAX)
        .contains(&size)
        .then(|| build_ring_segment(0, size as usize, &mut Vec::new()))
}

fn build_ring_segment(index: usize, size: usize, nodes: &mut Vec<Shared<Node>>) -> Shared<Node> {
    let finished = Shared::new_cyclic(|this| {
        nodes.push(this.clone());
        let next = match index + 1 {
            end if end == size => nodes[0].clone(),
            next => build_ring_segment(next, size, nodes),
        };
        let predecessor = nodes[(index + size - 1) % size].clone();
        Node {
            name: Some(index.to_string()),
            next: Some(next),
            peers: vec![predecessor, this],
        }
    });
    nodes[index] = finished.clone();
    finished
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
    if let Some(existing) = seen.get(&node_address(&node)) {
        let _ = write!(out, "#{existing} ");
        return;
    }

    seen.insert(node_address(&node), number);
    let _ = write!(out, "#{number}{:?}(", node.name);
    write_edge(node.next.as_ref(), seen, out);
    for peer in &node.peers {
        write_edge(Some(peer), seen, out);
    }
    out.push(')');
}
