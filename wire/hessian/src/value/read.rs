//! Decoding of a dynamic value into an arena.

use std::borrow::Cow;
use std::collections::BTreeMap;
use std::sync::Arc;

use smallvec::SmallVec;

use super::{Arena, NO_NAME, Node, Value};
use crate::decode::{Decode, DecodedString, Decoder, FieldNames, Number, Traversal, decode_name};
use crate::dialect::{Dialect, draft, last, tag};
use crate::error::{Error, Result};

/// Element budget charged per arena. The smallest container takes one byte of input but hundreds of
/// bytes of memory.
const ARENA_COST: usize = 16;

/// Maximum number of nodes to preallocate, enough for an argument with about twenty fields.
const PREALLOCATED_NODES_MAX: usize = 40;

/// State for decoding values into an arena.
struct ArenaCollector<'a> {
    arena: Arena<'a>,
    /// First container number that belongs to this arena.
    base: u32,
    /// Node of each container from `base` on.
    containers: SmallVec<[u32; 16]>,
    /// Nodes of the containers before `base` that were decoded again into this arena.
    earlier_containers: BTreeMap<u32, u32>,
    /// Arena class index for each class index of the input.
    classes: SmallVec<[u32; 8]>,
    /// Children of the containers that are still open.
    pending: SmallVec<[u32; 64]>,
    open: SmallVec<[OpenContainer<'a>; 8]>,
}

/// A container that is being decoded.
struct OpenContainer<'a> {
    walk: Traversal<'a>,
    node: u32,
    class: u32,
    /// Index of the container's first child in `pending`.
    first_child: usize,
}

impl<'de> Decoder<'de> {
    /// Decodes one value of any type.
    pub fn value(&mut self) -> Result<Value<'de>> {
        self.read_class_definitions()?;
        let start = self.position();
        if let Some(text) = self.try_read_short_ascii() {
            return Ok(Value::leaf(Node::Str(text)));
        }

        let byte = self.read_byte()?;
        if let Some(leaf) = decode_leaf(self, byte)? {
            return Ok(Value::leaf(leaf));
        }

        self.rewind(start);
        self.charge_elements(ARENA_COST)?;
        let mut collector = ArenaCollector::new(self);
        let root = collector.read_value(self)?;
        Ok(Value::tree(&Arc::new(collector.arena), root))
    }

    /// Decodes `count` values into one arena, preserving references between them, including when
    /// they are encoded again.
    pub fn values(&mut self, count: usize) -> Result<Vec<Value<'de>>> {
        let mut collector = ArenaCollector::new(self);
        let mut roots = Vec::new();
        for _ in 0..count {
            roots.push(collector.read_value(self)?);
        }
        let arena = Arc::new(collector.arena);
        Ok(roots
            .into_iter()
            .map(|root| Value::tree(&arena, root))
            .collect())
    }
}

/// Decodes an owned value, so that a struct without lifetimes can hold it. Use [`Decoder::value`]
/// to borrow from the input.
impl<'de, 'a> Decode<'de> for Value<'a> {
    fn decode(d: &mut Decoder<'de>) -> Result<Self> {
        d.value().map(Value::into_owned)
    }

    fn absent() -> Option<Self> {
        Some(Value::null())
    }
}

impl<'a> ArenaCollector<'a> {
    fn new(d: &mut Decoder<'a>) -> Self {
        ArenaCollector {
            arena: Arena::new(d.body_id()),
            base: d.container_count(),
            containers: SmallVec::new(),
            earlier_containers: BTreeMap::new(),
            classes: SmallVec::new(),
            pending: SmallVec::new(),
            open: SmallVec::new(),
        }
    }

    /// Preallocates nodes for the outermost container's `count` children, and the same number for
    /// their contents.
    fn reserve_nodes(&mut self, d: &Decoder<'a>, count: usize) {
        if self.arena.nodes.is_empty() {
            let capacity = (2 * count + 1)
                .min(PREALLOCATED_NODES_MAX)
                .min(d.remaining_bytes());
            self.arena.nodes.reserve(capacity);
            self.arena.children.reserve(capacity);
        }
    }

    /// Decodes one value and returns its node. It does not recurse, so deep nesting cannot overflow
    /// the stack.
    fn read_value(&mut self, d: &mut Decoder<'a>) -> Result<u32> {
        loop {
            self.start_value(d)?;
            loop {
                let Some(open) = self.open.last_mut() else {
                    return Ok(self.pending.pop().unwrap_or_default());
                };
                if d.advance_traversal(&mut open.walk)? {
                    break;
                }
                self.close_container();
            }
        }
    }

    /// Decodes a scalar or opens a container, and adds it as a child of the innermost open
    /// container.
    fn start_value(&mut self, d: &mut Decoder<'a>) -> Result<()> {
        if let Some(text) = d.try_read_short_ascii() {
            let node = self.arena.push(Node::Str(text));
            self.pending.push(node);
            return Ok(());
        }

        // Class definitions can precede any value.
        let mut byte = d.read_byte()?;
        if d.is_definition_tag(byte) {
            d.read_class_definition(None)?;
            d.read_class_definitions()?;
            byte = d.read_byte()?;
        }

        let offset = d.position() - 1;
        if let Some(leaf) = decode_leaf(d, byte)? {
            let node = self.arena.push(leaf);
            self.pending.push(node);
            return Ok(());
        }

        if let Some(walk) = d.try_begin_traversal(byte, None)? {
            self.open_container(d, walk);
            return Ok(());
        }

        // Only a back reference remains. It becomes another link to the same node.
        let Some(number) = d.try_read_reference(byte)? else {
            return Err(Error::Tag {
                offset,
                tag: byte,
                expected: "a value",
            });
        };
        if let Some(node) = self.container_node(number) {
            self.pending.push(node);
            return Ok(());
        }

        // The target was decoded earlier, outside this arena, so decode it again.
        let resume = d.follow_reference(number)?;
        let byte = d.read_byte()?;
        match d.try_begin_traversal(byte, Some(resume))? {
            Some(walk) => self.open_container(d, walk),
            None => {
                return Err(Error::Tag {
                    offset,
                    tag: byte,
                    expected: "a container",
                });
            }
        }
        Ok(())
    }

    /// Opens a container. Its node is allocated first, because its children may refer to it.
    fn open_container(&mut self, d: &Decoder<'a>, walk: Traversal<'a>) {
        let (count, class) = match &walk {
            Traversal::Object { head, left } => {
                (*left as usize, self.intern_class(d, head.class_index()))
            }
            Traversal::List(head) => (
                head.len_hint(),
                self.intern_type_name(d, head.class_bytes()),
            ),
            Traversal::Map { head, .. } => (0, self.intern_type_name(d, head.class_bytes())),
        };
        self.reserve_nodes(d, count);

        let node = self.arena.push(Node::Null);
        self.register_container(walk.reference_number(), node);
        self.pending.push(node);

        let first_child = self.pending.len();
        self.open.push(OpenContainer {
            walk,
            node,
            class,
            first_child,
        });
    }

    /// Closes the innermost container. The nodes pushed to `pending` since it was opened become its
    /// children.
    fn close_container(&mut self) {
        let Some(OpenContainer {
            walk,
            node,
            class,
            first_child,
        }) = self.open.pop()
        else {
            return;
        };

        let children = self
            .arena
            .push_children(walk.reference_number(), self.pending.drain(first_child..));
        self.arena.nodes[node as usize] = match walk {
            Traversal::Object { .. } => Node::Object { class, children },
            Traversal::List(_) => Node::List { class, children },
            Traversal::Map { .. } => Node::Map { class, children },
        };
    }

    fn container_node(&self, number: u32) -> Option<u32> {
        match number.checked_sub(self.base) {
            Some(index) => self.containers.get(index as usize).copied(),
            None => self.earlier_containers.get(&number).copied(),
        }
    }

    /// Registers the node of container `number`, so that its children can refer to it.
    fn register_container(&mut self, number: u32, node: u32) {
        match number.checked_sub(self.base) {
            Some(index) if index as usize == self.containers.len() => self.containers.push(node),
            Some(_) => {}
            None => {
                self.earlier_containers.insert(number, node);
            }
        }
    }

    fn intern_type_name(&mut self, d: &Decoder<'a>, name: &'a [u8]) -> u32 {
        if name.is_empty() {
            NO_NAME
        } else {
            self.arena
                .intern_name(name_bytes(name, d.has_surrogate_names()))
        }
    }

    fn intern_class(&mut self, d: &Decoder<'a>, index: usize) -> u32 {
        if self.classes.len() <= index {
            self.classes.resize(index + 1, NO_NAME);
        }

        if self.classes[index] == NO_NAME {
            let number = index as u32;
            let has_surrogates = d.has_surrogate_names();
            let (name, fields) = d.class_definition(index);
            self.classes[index] = match fields {
                FieldNames::Known(fields) => {
                    let fields = fields.iter().map(|field| Cow::Borrowed(field.as_bytes()));
                    self.arena
                        .push_class(number, name_bytes(name, has_surrogates), fields)
                }
                FieldNames::Read(fields) => {
                    let fields = fields.iter().map(|field| name_bytes(field, has_surrogates));
                    self.arena
                        .push_class(number, name_bytes(name, has_surrogates), fields)
                }
            };
        }

        self.classes[index]
    }
}

/// Returns a name as UTF-8. Conversion is needed only if some name in the input contains
/// surrogates.
fn name_bytes(name: &[u8], has_surrogates: bool) -> Cow<'_, [u8]> {
    if !has_surrogates {
        return Cow::Borrowed(name);
    }
    match decode_name(name) {
        Cow::Borrowed(text) => Cow::Borrowed(text.as_bytes()),
        Cow::Owned(text) => Cow::Owned(text.into_bytes()),
    }
}

/// Decodes a scalar if `byte` is a scalar tag.
#[inline]
fn decode_leaf<'a>(d: &mut Decoder<'a>, byte: u8) -> Result<Option<Node<'a>>> {
    Ok(Some(match byte {
        0x80..=0xbf => Node::Int(i32::from(byte) - 0x90),
        tag::NULL => Node::Null,
        tag::TRUE => Node::Bool(true),
        tag::FALSE => Node::Bool(false),
        // The first three tags never start a scalar. The tags in the next arm do not in the final
        // dialect.
        tag::MAP | tag::LIST | draft::OBJECT => return Ok(None),
        0x60..=0x7f | last::MAP_UNTYPED if d.dialect() == Some(Dialect::Final) => return Ok(None),
        _ => return decode_uncommon_leaf(d, byte),
    }))
}

fn decode_uncommon_leaf<'a>(d: &mut Decoder<'a>, byte: u8) -> Result<Option<Node<'a>>> {
    if let Some(number) = d.try_read_number(byte)? {
        return Ok(Some(match number {
            Number::Null => Node::Null,
            Number::Bool(value) => Node::Bool(value),
            Number::Int(value) => Node::Int(value),
            Number::Long(value) => Node::Long(value),
            Number::Double(value) => Node::Double(value),
        }));
    }

    if let Some(date) = d.try_read_date(byte)? {
        return Ok(Some(Node::Date(date)));
    }

    if let Some(text) = d.try_read_string(byte)? {
        return Ok(Some(match text {
            DecodedString::Utf8(text) => Node::str(text),
            DecodedString::Lone(units) => Node::Utf16(units.into()),
        }));
    }
    Ok(d.try_read_bytes(byte)?.map(Node::bytes))
}
