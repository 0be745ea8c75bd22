//! The description of data that a state keeps in object storage.

/// An attached file that has moved to object storage, and that the state still needs.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct RequiredObject {
    /// Name of the object, relative to the directory that is named after the log.
    pub name: String,
    /// Size of the object.
    pub bytes: u64,
    /// Name of the attached file that can replace the object.
    pub file: String,
}
