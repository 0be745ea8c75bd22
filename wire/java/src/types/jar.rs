//! Iteration over the classes of a jar, including the nested jars that Spring Boot packages.

use super::class::{CLASS_BYTES_MAX, ClassDeclaration, parse_class_file};
use diwan_wire_zip::{ZipError, list_entries};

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

type ClassVisitor<'a> = dyn FnMut(ClassDeclaration) + 'a;

/// Calls `visit` for each class file.
///
/// # Errors
///
/// Returns an error if the input is not a jar or an entry cannot be read.
pub(crate) fn for_each_class(jar: &[u8], visit: &mut ClassVisitor<'_>) -> Result<(), JarError> {
    visit_jar_entries(jar, true, visit)
}

fn visit_jar_entries(
    jar: &[u8],
    is_outer: bool,
    visit: &mut ClassVisitor<'_>,
) -> Result<(), JarError> {
    for entry in list_entries(jar)? {
        if entry.name.ends_with(".jar") && is_outer {
            let content = entry.content(JAR_BYTES_MAX)?;
            visit_jar_entries(&content, false, visit)
                .map_err(|error| JarError::Nested(entry.name.clone(), error.into()))?;
        }

        // Skip the copies for other Java versions, which multi-release jars keep in `META-INF/`.
        let is_class = entry.name.ends_with(".class") && !entry.name.starts_with("META-INF/");
        if is_class && !entry.name.ends_with("-info.class") {
            let class = parse_class_file(&entry.content(CLASS_BYTES_MAX)?);
            visit(class.ok_or_else(|| JarError::NotAClass(entry.name.clone()))?);
        }
    }
    Ok(())
}
