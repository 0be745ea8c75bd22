//! `Value`, the dynamic representation of any Hessian value.

mod build;
mod cursor;
mod describe;
mod equal;
mod read;
mod write;

use std::borrow::Cow;
use std::fmt;
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};

pub use build::{Builder, NodeId};
pub use cursor::{Kind, ValueRef};
pub(crate) use write::WrittenNodes;

use crate::java_type::JavaType;

/// A dynamically typed Hessian value.
///
/// It preserves cycles, shared references, class names, field order and lone surrogates. Classes
/// are never instantiated, so an unknown class is ordinary data.
///
/// The nodes are stored in one arena and refer to each other by index, so a value of any depth is
/// cheap to clone, send and drop. Values decoded together
/// ([`Decoder::values`](crate::Decoder::values)) share an arena. Single-chunk strings of plain
/// UTF-8 and single-chunk byte arrays borrow from the input.
#[derive(Clone)]
pub struct Value<'a>(Repr<'a>);

#[derive(Clone)]
enum Repr<'a> {
    /// A scalar, stored without an arena. A large `Vec<Value>` of numbers therefore allocates no
    /// arenas.
    Leaf(Node<'a>),
    Tree {
        arena: Arc<Arena<'a>>,
        root: u32,
    },
}

/// Storage for the nodes of a value, with their children, classes and names.
pub(crate) struct Arena<'a> {
    /// Process-wide ID of the body that the nodes belong to. An encoder uses it to track which
    /// nodes it has written.
    id: u64,
    nodes: Vec<Node<'a>>,
    /// Child node indexes: list items, alternating map keys and values, and object fields.
    children: Vec<u32>,
    classes: Vec<ClassInfo>,
    /// Class, field and type names. They are kept as bytes, because most are only re-encoded.
    names: Vec<Cow<'a, [u8]>>,
}

#[derive(Clone)]
pub(crate) enum Node<'a> {
    Null,
    Bool(bool),
    Int(i32),
    Long(i64),
    Double(f64),
    Date(i64),
    Str(&'a str),
    /// An owned string. A separate variant instead of a `Cow` keeps a node at three words.
    OwnedStr(Box<str>),
    /// A string with lone surrogates.
    Utf16(Box<[u16]>),
    Bytes(&'a [u8]),
    OwnedBytes(Box<[u8]>),
    /// A list. `class` is an index into `names`, or [`NO_NAME`].
    List {
        class: u32,
        children: Children,
    },
    Map {
        class: u32,
        children: Children,
    },
    /// An object. `class` is an index into `classes`.
    Object {
        class: u32,
        children: Children,
    },
}

/// Returns whether Hessian has no type for the values of this class, and sends a wider one.
fn is_box_class(class: &[u8]) -> bool {
    matches!(
        class.strip_prefix(b"java.lang."),
        Some(b"Byte" | b"Short" | b"Float" | b"Character")
    )
}

impl<'a> Node<'a> {
    fn str(text: Cow<'a, str>) -> Self {
        match text {
            Cow::Borrowed(text) => Node::Str(text),
            Cow::Owned(text) => Node::OwnedStr(text.into()),
        }
    }

    fn bytes(bytes: Cow<'a, [u8]>) -> Self {
        match bytes {
            Cow::Borrowed(bytes) => Node::Bytes(bytes),
            Cow::Owned(bytes) => Node::OwnedBytes(bytes.into()),
        }
    }

    fn is_leaf(&self) -> bool {
        !matches!(
            self,
            Node::List { .. } | Node::Map { .. } | Node::Object { .. }
        )
    }

    fn into_owned(self) -> Node<'static> {
        match self {
            Node::Null => Node::Null,
            Node::Bool(value) => Node::Bool(value),
            Node::Int(value) => Node::Int(value),
            Node::Long(value) => Node::Long(value),
            Node::Double(value) => Node::Double(value),
            Node::Date(value) => Node::Date(value),
            Node::Str(value) => Node::OwnedStr(value.into()),
            Node::OwnedStr(value) => Node::OwnedStr(value),
            Node::Utf16(value) => Node::Utf16(value),
            Node::Bytes(value) => Node::OwnedBytes(value.into()),
            Node::OwnedBytes(value) => Node::OwnedBytes(value),
            Node::List { class, children } => Node::List { class, children },
            Node::Map { class, children } => Node::Map { class, children },
            Node::Object { class, children } => Node::Object { class, children },
        }
    }
}

/// A container's range in `Arena::children`, and its identity.
///
/// `number` is unique among all arenas with the same ID. Values decoded from one body by separate
/// calls share that body's ID and numbers, so a container that was decoded twice is still encoded
/// as one object.
#[derive(Clone, Copy, Default)]
pub(crate) struct Children {
    start: u32,
    end: u32,
    number: u32,
}

/// A class, as indexes into `Arena::names`: the class name, and `field_count` field names starting
/// at `first_field`.
#[derive(Clone, Copy)]
struct ClassInfo {
    /// Number of the class, unique among all arenas with the same ID.
    number: u32,
    name: u32,
    first_field: u32,
    field_count: u32,
}

const NO_NAME: u32 = u32::MAX;

/// Maximum number of existing names or classes that are searched for a duplicate.
const DUPLICATE_SEARCH_MAX: usize = 256;

impl<'a> Arena<'a> {
    fn new(id: u64) -> Self {
        Arena {
            id,
            nodes: Vec::new(),
            children: Vec::new(),
            classes: Vec::new(),
            names: Vec::new(),
        }
    }

    fn push(&mut self, node: Node<'a>) -> u32 {
        self.nodes.push(node);
        (self.nodes.len() - 1) as u32
    }

    fn push_children(&mut self, number: u32, ids: impl IntoIterator<Item = u32>) -> Children {
        let start = self.children.len() as u32;
        self.children.extend(ids);
        Children {
            start,
            end: self.children.len() as u32,
            number,
        }
    }

    fn children(&self, children: Children) -> &[u32] {
        &self.children[children.start as usize..children.end as usize]
    }

    fn field_names(&self, class: u32) -> &[Cow<'a, [u8]>] {
        let class = self.classes[class as usize];
        &self.names[class.first_field as usize..][..class.field_count as usize]
    }

    fn name_text(&self, name: u32) -> &str {
        name_as_str(&self.names[name as usize])
    }

    /// Returns the index of a type name, adding the name if it is new.
    fn intern_name(&mut self, name: Cow<'a, [u8]>) -> u32 {
        // Real values have few names. The limit keeps hostile input from making this quadratic.
        let existing = self
            .names
            .iter()
            .take(DUPLICATE_SEARCH_MAX)
            .position(|existing| *existing == name);
        existing.unwrap_or_else(|| {
            self.names.push(name);
            self.names.len() - 1
        }) as u32
    }

    fn push_class(
        &mut self,
        number: u32,
        name: Cow<'a, [u8]>,
        fields: impl IntoIterator<Item = Cow<'a, [u8]>>,
    ) -> u32 {
        let name_index = self.names.len() as u32;
        self.names.push(name);
        self.names.extend(fields);

        let field_count = self.names.len() as u32 - name_index - 1;
        self.classes.push(ClassInfo {
            number,
            name: name_index,
            first_field: name_index + 1,
            field_count,
        });
        (self.classes.len() - 1) as u32
    }

    fn into_owned(self) -> Arena<'static> {
        Arena {
            id: self.id,
            nodes: self.nodes.into_iter().map(Node::into_owned).collect(),
            children: self.children,
            classes: self.classes,
            names: self
                .names
                .into_iter()
                .map(|name| Cow::Owned(name.into_owned()))
                .collect(),
        }
    }
}

/// Allocates an ID for the arenas of one body.
pub(crate) fn allocate_arena_id() -> u64 {
    static NEXT: AtomicU64 = AtomicU64::new(1);
    NEXT.fetch_add(1, Ordering::Relaxed)
}

/// Converts a name to a string. Arenas contain only valid UTF-8, because builders take strings and
/// decoders validate.
fn name_as_str(name: &[u8]) -> &str {
    std::str::from_utf8(name).unwrap_or_default()
}

impl Clone for Arena<'_> {
    fn clone(&self) -> Self {
        Arena {
            // The clone has the same nodes at the same indexes, so it keeps the same identity for
            // encoding.
            id: self.id,
            nodes: self.nodes.clone(),
            children: self.children.clone(),
            classes: self.classes.clone(),
            names: self.names.clone(),
        }
    }
}

/// Placeholder arena for scalar values.
static EMPTY_ARENA: Arena<'static> = Arena {
    id: u64::MAX,
    nodes: Vec::new(),
    children: Vec::new(),
    classes: Vec::new(),
    names: Vec::new(),
};

impl<'a> Value<'a> {
    fn leaf(node: Node<'a>) -> Self {
        Value(Repr::Leaf(node))
    }

    /// Returns the value rooted at node `root` of an arena.
    fn tree(arena: &Arc<Arena<'a>>, root: u32) -> Self {
        let node = &arena.nodes[root as usize];
        if node.is_leaf() {
            return Value::leaf(node.clone());
        }
        Value(Repr::Tree {
            arena: arena.clone(),
            root,
        })
    }

    /// Converts the value into one that does not borrow from the input.
    pub fn into_owned(self) -> Value<'static> {
        match self.0 {
            Repr::Leaf(node) => Value::leaf(node.into_owned()),
            Repr::Tree { arena, root } => {
                let arena = Arc::try_unwrap(arena).unwrap_or_else(|shared| (*shared).clone());
                Value(Repr::Tree {
                    arena: Arc::new(arena.into_owned()),
                    root,
                })
            }
        }
    }
}

impl Default for Value<'_> {
    fn default() -> Self {
        Value::null()
    }
}

/// Prints the canonical description, which is finite even for cyclic values.
impl fmt::Debug for Value<'_> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(&self.describe())
    }
}

impl JavaType for Value<'_> {
    fn java_type() -> Cow<'static, str> {
        Cow::Borrowed("java.lang.Object")
    }
}
