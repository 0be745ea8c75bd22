//! Encoding of a dynamic value. A shared node is written once and then referenced.

use super::{Arena, NO_NAME, Node, Repr, Value, is_box_class};
use crate::encode::{Encode, Encoder};

/// The containers and classes that an encoder has written from the arenas with one ID.
#[derive(Default)]
pub(crate) struct WrittenNodes {
    /// Output reference number of each container, indexed by its arena number.
    numbers: Vec<u32>,
    /// Output class index of each class, indexed by its arena number.
    classes: Vec<u32>,
}

const NOT_WRITTEN: u32 = u32::MAX;

/// A container that is being written.
struct OpenContainer {
    node: u32,
    /// Index of the next child in `Arena::children`. The children end at `end`.
    next: u32,
    end: u32,
}

impl Encode for Value<'_> {
    fn encode(&self, e: &mut Encoder<'_>) {
        match &self.0 {
            Repr::Leaf(leaf) => write_leaf(leaf, e),
            Repr::Tree { arena, root } => write_tree(arena, *root, e),
        }
    }
}

fn write_tree(arena: &Arena<'_>, root: u32, e: &mut Encoder<'_>) {
    let mut written = e.take_arena_state(arena.id).unwrap_or_default();
    let mut open: Vec<OpenContainer> = Vec::new();
    let mut id = root;

    loop {
        if let Some(container) = written.write_node(arena, id, e) {
            open.push(container);
        }

        // Advance to the next child, closing the containers that are complete.
        id = loop {
            match open.last_mut() {
                Some(top) if top.next < top.end => {
                    top.next += 1;
                    break arena.children[top.next as usize - 1];
                }
                Some(top) => {
                    match arena.nodes[top.node as usize] {
                        Node::List { .. } => e.list_end(),
                        Node::Map { .. } => e.map_end(),
                        _ => {}
                    }
                    open.pop();
                }
                None => return e.put_arena_state(arena.id, written),
            }
        };
    }
}

impl WrittenNodes {
    /// Writes a back reference and returns true if container `number` was already written.
    /// Otherwise marks it as written.
    fn write_reference_if_repeated(&mut self, number: u32, e: &mut Encoder<'_>) -> bool {
        let reference_number = slot_or_grow(&mut self.numbers, number);
        if *reference_number != NOT_WRITTEN {
            e.write_reference(*reference_number);
            return true;
        }
        *reference_number = e.next_reference();
        false
    }

    /// Writes a scalar, a back reference or a container's header. Returns the container if its
    /// children must follow.
    fn write_node(
        &mut self,
        arena: &Arena<'_>,
        id: u32,
        e: &mut Encoder<'_>,
    ) -> Option<OpenContainer> {
        let name = |class: u32| (class != NO_NAME).then(|| arena.name_text(class));
        let children = match &arena.nodes[id as usize] {
            Node::List { class, children } => {
                if self.write_reference_if_repeated(children.number, e) {
                    return None;
                }
                e.list_begin(name(*class), (children.end - children.start) as usize);
                children
            }
            Node::Map { class, children } => {
                if self.write_reference_if_repeated(children.number, e) {
                    return None;
                }
                e.map_begin(name(*class));
                children
            }
            Node::Object { class, children } => {
                let class_name = &arena.names[arena.classes[*class as usize].name as usize];
                // A boxed primitive is written as its plain value.
                if is_box_class(class_name)
                    && !e.marks_exact_types()
                    && let [child] = *arena.children(*children)
                    && arena.nodes[child as usize].is_leaf()
                {
                    write_leaf(&arena.nodes[child as usize], e);
                    return None;
                }

                if self.write_reference_if_repeated(children.number, e) {
                    return None;
                }

                // Each class is defined before its first object.
                let index = slot_or_grow(&mut self.classes, arena.classes[*class as usize].number);
                if *index == NOT_WRITTEN {
                    let fields = arena.field_names(*class).iter().map(|field| &**field);
                    let adapted_name = e.adapted_class(class_name);
                    *index = e.define_class(adapted_name.as_deref().unwrap_or(class_name), fields)
                        as u32;
                }
                e.write_object_tag(*index as usize);
                children
            }
            leaf => {
                write_leaf(leaf, e);
                return None;
            }
        };

        Some(OpenContainer {
            node: id,
            next: children.start,
            end: children.end,
        })
    }
}

/// Returns the entry at `index`, growing the vector if necessary.
fn slot_or_grow(numbers: &mut Vec<u32>, index: u32) -> &mut u32 {
    let index = index as usize;
    if numbers.len() <= index {
        numbers.resize(index + 1, NOT_WRITTEN);
    }
    &mut numbers[index]
}

fn write_leaf(node: &Node<'_>, e: &mut Encoder<'_>) {
    match node {
        Node::Bool(value) => e.bool(*value),
        Node::Int(value) => e.int(*value),
        Node::Long(value) => e.long(*value),
        Node::Double(value) => e.double(*value),
        Node::Date(value) => e.date_ms(*value),
        Node::Str(value) => e.str(value),
        Node::OwnedStr(value) => e.str(value),
        Node::Utf16(value) => e.str_utf16(value),
        Node::Bytes(value) => e.bytes(value),
        Node::OwnedBytes(value) => e.bytes(value),
        Node::Null | Node::List { .. } | Node::Map { .. } | Node::Object { .. } => e.null(),
    }
}
