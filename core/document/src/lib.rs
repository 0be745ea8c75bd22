//! JSON and YAML parsing that records the line of every value, so that configuration errors can
//! name their location.

mod json;
mod tree;
mod yaml;

pub use tree::{Entry, Malformed, Node, TAG, Value};

/// Parses `text` as YAML or JSON.
///
/// # Errors
///
/// Fails if the text is malformed.
pub fn parse(text: &str, is_yaml: bool) -> Result<Node, Malformed> {
    if is_yaml {
        yaml::parse(text)
    } else {
        json::parse(text)
    }
}
