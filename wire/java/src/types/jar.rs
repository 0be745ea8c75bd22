//! The classes of a jar, and of the jars within it, as Spring Boot packs them.

use super::class::CLASS_BYTES_MAX;
use diwan_zip::{ZipError, entries};

/// The largest jar within a jar.
const JAR_BYTES_MAX: usize = 256 << 20;

/// A jar file cannot be read.
#[derive(Debug, thiserror::Error)]
pub enum JarError {
    #[error(transparent)]
    Zip(#[from] ZipError),
    #[error("{0}: not a class file")]
    NotAClass(String),
    #[error("{0}: {1}")]
    Nested(String, Box<JarError>),
}

/// Is given the name of a class file, and the file.
type Found<'a> = dyn FnMut(&str, &[u8]) -> Result<(), JarError> + 'a;

/// Hands out each class file.
/// # Errors
/// It is no jar, or a part of it cannot be read; the text says which.
pub(super) fn classes(jar: &[u8], found: &mut Found<'_>) -> Result<(), JarError> {
    each(jar, true, found)
}

fn each(jar: &[u8], is_outer: bool, found: &mut Found<'_>) -> Result<(), JarError> {
    for entry in entries(jar)? {
        if entry.name.ends_with(".jar") && is_outer {
            let content = entry.content(JAR_BYTES_MAX)?;
            each(&content, false, found)
                .map_err(|error| JarError::Nested(entry.name.clone(), error.into()))?;
        }
        // Other releases of Java's have copies of their own.
        let is_class = entry.name.ends_with(".class") && !entry.name.starts_with("META-INF/");
        if is_class && !entry.name.ends_with("-info.class") {
            found(&entry.name, &entry.content(CLASS_BYTES_MAX)?)?;
        }
    }
    Ok(())
}
