//! Iteration over the classes of a jar, including the nested jars that Spring Boot packages.

use super::class::{CLASS_BYTES_MAX, Declaration, read};
use diwan_zip::{ZipError, entries};

/// Maximum size of a nested jar.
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

type Found<'a> = dyn FnMut(Declaration) + 'a;

/// Calls `found` for each class file.
///
/// # Errors
///
/// Returns an error if the input is not a jar or an entry cannot be read.
pub(crate) fn classes(jar: &[u8], found: &mut Found<'_>) -> Result<(), JarError> {
    each(jar, true, found)
}

fn each(jar: &[u8], is_outer: bool, found: &mut Found<'_>) -> Result<(), JarError> {
    for entry in entries(jar)? {
        if entry.name.ends_with(".jar") && is_outer {
            let content = entry.content(JAR_BYTES_MAX)?;
            each(&content, false, found)
                .map_err(|error| JarError::Nested(entry.name.clone(), error.into()))?;
        }
        // Skip the copies for other Java versions, which multi-release jars keep in `META-INF/`.
        let is_class = entry.name.ends_with(".class") && !entry.name.starts_with("META-INF/");
        if is_class && !entry.name.ends_with("-info.class") {
            let class = read(&entry.content(CLASS_BYTES_MAX)?);
            found(class.ok_or_else(|| JarError::NotAClass(entry.name.clone()))?);
        }
    }
    Ok(())
}
