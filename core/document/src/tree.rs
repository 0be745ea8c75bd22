/// A value in a configuration file, with its line number.
#[derive(Clone, Debug, PartialEq)]
pub struct Node {
    /// One-based line number.
    pub line: u32,
    /// The parsed value.
    pub value: Value,
}

/// A JSON or YAML value.
#[derive(Clone, Debug, PartialEq)]
pub enum Value {
    /// A null value.
    Null,
    /// A boolean.
    Bool(bool),
    /// A number, in its original spelling.
    Number(String),
    /// A string.
    Text(String),
    /// A list.
    List(Vec<Node>),
    /// An object, with its entries in file order.
    Map(Vec<Entry>),
}

/// A key of an object and its value.
#[derive(Clone, Debug, PartialEq)]
pub struct Entry {
    /// The key.
    pub key: String,
    /// Line number of the key.
    pub line: u32,
    /// The value.
    pub node: Node,
}

/// Maximum nesting depth of lists and objects.
pub(crate) const DEPTH_MAX: u32 = 100;

/// The key under which an object's YAML tag is stored: `!SHARDING {a: 1}` becomes
/// `{"!": SHARDING, a: 1}`.
pub const TAG: &str = "!";

/// A syntax error in a JSON or YAML file.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct SyntaxError {
    /// Line at which the error was detected.
    pub line: u32,
    /// Description of the error.
    pub problem: String,
}

impl Node {
    /// Returns true if Go would treat this value like an absent key: null, false, zero or empty.
    pub fn is_empty(&self) -> bool {
        match &self.value {
            Value::Null => true,
            Value::Bool(value) => !value,
            Value::Number(text) => text.parse() == Ok(0.0),
            Value::Text(text) => matches!(text.as_str(), "" | "0" | "0s"),
            Value::List(items) => items.iter().all(Self::is_empty),
            Value::Map(entries) => entries.iter().all(|entry| entry.node.is_empty()),
        }
    }

    /// Returns the value of `key`, ignoring ASCII case.
    pub fn get(&self, key: &str) -> Option<&Self> {
        let Value::Map(entries) = &self.value else {
            return None;
        };
        let found = entries
            .iter()
            .rfind(|entry| entry.key.eq_ignore_ascii_case(key));
        found.map(|entry| &entry.node)
    }

    /// Returns the items of a list, or an empty slice for any other value.
    pub fn items(&self) -> &[Self] {
        match &self.value {
            Value::List(items) => items,
            _ => &[],
        }
    }

    /// Returns the first item of a list.
    pub fn first(&self) -> Option<&Self> {
        self.items().first()
    }

    /// Returns the value's type as a phrase for error messages.
    pub fn kind(&self) -> &'static str {
        match self.value {
            Value::Null => "null",
            Value::Bool(_) => "true or false",
            Value::Number(_) => "a number",
            Value::Text(_) => "a string",
            Value::List(_) => "a list",
            Value::Map(_) => "an object",
        }
    }
}
