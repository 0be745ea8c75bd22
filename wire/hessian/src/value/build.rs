//! Construction of dynamic values.

use std::borrow::Cow;
use std::collections::BTreeMap;
use std::sync::Arc;

use super::{
    Arena, Children, DUPLICATE_SEARCH_MAX, NO_NAME, Node, Repr, Value, ValueRef, allocate_arena_id,
};
use crate::{Decode, Decoder, Dialect, Encode, Encoder, Limits, Result};

/// Builds a value node by node, which allows shared references and cycles. For plain trees, use the
/// constructors of [`Value`].
///
/// ```
/// use diwan_wire_hessian::Builder;
/// let mut b = Builder::new();
/// let node = b.reserve();
/// let name = b.str("root");
/// let object = b.object("com.x.Node", &[("name", name), ("parent", node)]);
/// b.put(node, object); // the object's parent is the object itself
/// let value = b.finish(node);
/// assert_eq!(value.describe(), r#"O"com.x.Node"{"name"="root","parent"=@0}"#);
/// ```
pub struct Builder<'a> {
    arena: Arena<'a>,
}

/// Identifier of a node in a [`Builder`].
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct NodeId(u32);

impl Default for Builder<'_> {
    fn default() -> Self {
        Builder::new()
    }
}

impl<'a> Builder<'a> {
    /// Creates an empty builder.
    pub fn new() -> Self {
        Builder {
            arena: Arena::new(allocate_arena_id()),
        }
    }

    /// Adds null.
    pub fn null(&mut self) -> NodeId {
        self.add_node(Node::Null)
    }

    /// Adds a boolean.
    pub fn bool(&mut self, value: bool) -> NodeId {
        self.add_node(Node::Bool(value))
    }

    /// Adds an `int`.
    pub fn int(&mut self, value: i32) -> NodeId {
        self.add_node(Node::Int(value))
    }

    /// Adds a `long`.
    pub fn long(&mut self, value: i64) -> NodeId {
        self.add_node(Node::Long(value))
    }

    /// Adds a `double`.
    pub fn double(&mut self, value: f64) -> NodeId {
        self.add_node(Node::Double(value))
    }

    /// Adds a date given in milliseconds since the Unix epoch.
    pub fn date_ms(&mut self, value: i64) -> NodeId {
        self.add_node(Node::Date(value))
    }

    /// Adds a string.
    pub fn str(&mut self, value: impl Into<Cow<'a, str>>) -> NodeId {
        self.add_node(Node::str(value.into()))
    }

    /// Adds a string given as UTF-16 units, which may include lone surrogates.
    pub fn str_utf16(&mut self, units: &[u16]) -> NodeId {
        match String::from_utf16(units) {
            Ok(text) => self.str(text),
            Err(_) => self.add_node(Node::Utf16(units.into())),
        }
    }

    /// Adds `byte[]`.
    pub fn bytes(&mut self, value: impl Into<Cow<'a, [u8]>>) -> NodeId {
        self.add_node(Node::bytes(value.into()))
    }

    /// Adds a list.
    pub fn list(&mut self, class: Option<&str>, items: &[NodeId]) -> NodeId {
        let class = self.intern_type_name(class);
        let children = self
            .arena
            .push_children(self.next_node_index(), items.iter().map(|id| id.0));
        self.add_node(Node::List { class, children })
    }

    /// Adds a map.
    pub fn map(&mut self, class: Option<&str>, entries: &[(NodeId, NodeId)]) -> NodeId {
        let class = self.intern_type_name(class);
        let children = self.arena.push_children(
            self.next_node_index(),
            entries.iter().flat_map(|(key, value)| [key.0, value.0]),
        );
        self.add_node(Node::Map { class, children })
    }

    /// Adds an object.
    pub fn object(&mut self, class: &str, fields: &[(&str, NodeId)]) -> NodeId {
        let class = self.intern_class(class, fields.iter().map(|(name, _)| *name));
        let children = self
            .arena
            .push_children(self.next_node_index(), fields.iter().map(|(_, id)| id.0));
        self.add_node(Node::Object { class, children })
    }

    /// Adds a placeholder node, which is null until [`put`](Self::put) fills it.
    pub fn reserve(&mut self) -> NodeId {
        self.null()
    }

    /// Moves `node` into the placeholder `reserved`, so that all references to the placeholder
    /// point to it.
    pub fn put(&mut self, reserved: NodeId, node: NodeId) {
        let content = std::mem::replace(&mut self.arena.nodes[node.0 as usize], Node::Null);
        self.arena.nodes[reserved.0 as usize] = content;
    }

    /// Adds a copy of a value, preserving its shared references and cycles.
    pub fn copy(&mut self, value: &Value<'a>) -> NodeId {
        let (source, root) = match &value.0 {
            Repr::Leaf(node) => return self.add_node(node.clone()),
            Repr::Tree { arena, root } => (&**arena, *root),
        };

        // Add the nodes first and link their children afterwards, to avoid recursion.
        let mut copies: BTreeMap<u32, u32> = BTreeMap::new();
        let mut pending = vec![root];
        while let Some(id) = pending.pop() {
            if copies.contains_key(&id) {
                continue;
            }
            let node = source.nodes[id as usize].clone();
            if let Node::List { children, .. }
            | Node::Map { children, .. }
            | Node::Object { children, .. } = node
            {
                pending.extend(source.children(children));
            }
            copies.insert(id, self.arena.push(node));
        }

        // The copies still refer to the source's children, names and classes, so translate those.
        let mut classes: BTreeMap<u32, u32> = BTreeMap::new();
        for &copy in copies.values() {
            let copy_children = |children: Children, arena: &mut Arena<'a>| {
                arena.push_children(copy, source.children(children).iter().map(|id| copies[id]))
            };
            let node = match self.arena.nodes[copy as usize] {
                Node::List { class, children } => Node::List {
                    class: self.copy_name(source, class),
                    children: copy_children(children, &mut self.arena),
                },
                Node::Map { class, children } => Node::Map {
                    class: self.copy_name(source, class),
                    children: copy_children(children, &mut self.arena),
                },
                Node::Object { class, children } => {
                    let class = *classes.entry(class).or_insert_with(|| {
                        let name =
                            source.names[source.classes[class as usize].name as usize].clone();
                        self.find_or_add_class(name, source.field_names(class).to_vec())
                    });
                    Node::Object {
                        class,
                        children: copy_children(children, &mut self.arena),
                    }
                }
                _ => continue,
            };
            self.arena.nodes[copy as usize] = node;
        }

        NodeId(copies[&root])
    }

    /// Finishes the builder and returns the value rooted at `root`.
    pub fn finish(self, root: NodeId) -> Value<'a> {
        Value::tree(&Arc::new(self.arena), root.0)
    }

    /// Returns the index of the next node. A new container also uses it as its number.
    fn next_node_index(&self) -> u32 {
        self.arena.nodes.len() as u32
    }

    fn add_node(&mut self, node: Node<'a>) -> NodeId {
        NodeId(self.arena.push(node))
    }

    fn intern_type_name(&mut self, class: Option<&str>) -> u32 {
        match class {
            Some(name) if !name.is_empty() => self.arena.intern_name(owned_name_bytes(name)),
            _ => NO_NAME,
        }
    }

    fn copy_name(&mut self, source: &Arena<'a>, name: u32) -> u32 {
        if name == NO_NAME {
            NO_NAME
        } else {
            self.arena.intern_name(source.names[name as usize].clone())
        }
    }

    fn intern_class<'n>(&mut self, name: &str, fields: impl Iterator<Item = &'n str>) -> u32 {
        self.find_or_add_class(
            owned_name_bytes(name),
            fields.map(owned_name_bytes).collect(),
        )
    }

    fn find_or_add_class(&mut self, name: Cow<'a, [u8]>, fields: Vec<Cow<'a, [u8]>>) -> u32 {
        let arena = &mut self.arena;
        let is_same_class = |class: &u32| {
            arena.names[arena.classes[*class as usize].name as usize] == name
                && *arena.field_names(*class) == *fields
        };
        let existing = (0..arena.classes.len() as u32)
            .take(DUPLICATE_SEARCH_MAX)
            .find(is_same_class);
        existing.unwrap_or_else(|| arena.push_class(arena.classes.len() as u32, name, fields))
    }
}

fn encode_to_bytes(value: &impl Encode) -> Vec<u8> {
    let mut bytes = Vec::new();
    value.encode(&mut Encoder::new(Dialect::Final, &mut bytes));
    bytes
}

fn owned_name_bytes(name: &str) -> Cow<'static, [u8]> {
    Cow::Owned(name.as_bytes().to_vec())
}

impl<'a> Value<'a> {
    /// Creates a null value.
    pub fn null() -> Self {
        Self::leaf(Node::Null)
    }

    /// Creates a boolean value.
    pub fn bool(value: bool) -> Self {
        Self::leaf(Node::Bool(value))
    }

    /// Creates an `int` value.
    pub fn int(value: i32) -> Self {
        Self::leaf(Node::Int(value))
    }

    /// Creates a `long` value.
    pub fn long(value: i64) -> Self {
        Self::leaf(Node::Long(value))
    }

    /// Creates a `double` value.
    pub fn double(value: f64) -> Self {
        Self::leaf(Node::Double(value))
    }

    /// Creates a date from milliseconds since the Unix epoch.
    pub fn date_ms(value: i64) -> Self {
        Self::leaf(Node::Date(value))
    }

    /// Creates a string value.
    pub fn str(value: impl Into<Cow<'a, str>>) -> Self {
        Self::leaf(Node::str(value.into()))
    }

    /// Creates a `byte[]` value.
    pub fn bytes(value: impl Into<Cow<'a, [u8]>>) -> Self {
        Self::leaf(Node::bytes(value.into()))
    }

    /// Creates a list that contains copies of `items`.
    pub fn list(class: Option<&str>, items: impl IntoIterator<Item = Value<'a>>) -> Self {
        let mut b = Builder::new();
        let items: Vec<_> = items.into_iter().map(|item| b.copy(&item)).collect();
        let root = b.list(class, &items);
        b.finish(root)
    }

    /// Creates a map that contains copies of `entries`.
    pub fn map(
        class: Option<&str>,
        entries: impl IntoIterator<Item = (Value<'a>, Value<'a>)>,
    ) -> Self {
        let mut b = Builder::new();
        let entries: Vec<_> = entries
            .into_iter()
            .map(|(key, value)| (b.copy(&key), b.copy(&value)))
            .collect();
        let root = b.map(class, &entries);
        b.finish(root)
    }

    /// Creates an object that contains copies of the values in `fields`.
    pub fn object<'n>(class: &str, fields: impl IntoIterator<Item = (&'n str, Value<'a>)>) -> Self {
        let mut b = Builder::new();
        let fields: Vec<_> = fields
            .into_iter()
            .map(|(name, value)| (name, b.copy(&value)))
            .collect();
        let root = b.object(class, &fields);
        b.finish(root)
    }

    /// Converts a typed value.
    ///
    /// # Errors
    ///
    /// The value exceeds the default [`Limits`].
    pub fn from_typed(typed: &impl Encode) -> Result<Value<'static>> {
        let bytes = encode_to_bytes(typed);
        let mut decoder = Decoder::with(&bytes, Some(Dialect::Final), Limits::default());
        decoder.value().map(Value::into_owned)
    }

    /// Converts this value to a Rust type.
    ///
    /// # Errors
    ///
    /// The value has another type.
    pub fn to_typed<T: for<'de> Decode<'de>>(&self) -> Result<T> {
        Decoder::with(
            &encode_to_bytes(self),
            Some(Dialect::Final),
            Limits::default(),
        )
        .get()
    }

    /// Returns the sub-value rooted at `node`, sharing this value's arena. Returns `None` if `node`
    /// belongs to another value.
    pub fn at(&self, node: ValueRef<'_>) -> Option<Value<'a>> {
        match &self.0 {
            Repr::Leaf(leaf) => std::ptr::addr_eq(leaf, node.node()).then(|| self.clone()),
            Repr::Tree { arena, .. } => {
                let is_same_arena = std::ptr::addr_eq(Arc::as_ptr(arena), node.arena_address());
                is_same_arena.then(|| Value::tree(arena, node.index()))
            }
        }
    }
}
