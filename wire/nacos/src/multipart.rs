//! Splits a `multipart/form-data` body into its parts (RFC 7578).

use std::convert::Infallible;

use bytes::Bytes;
use futures_util::{FutureExt as _, stream};
use multer::Multipart;

/// Maximum length of a boundary, according to RFC 2046.
const BOUNDARY_BYTES_MAX: usize = 70;

/// One field or file of a multipart form.
pub(crate) struct FormPart {
    pub(crate) name: String,
    pub(crate) is_file: bool,
    pub(crate) content: Bytes,
}

/// Returns the first `count_max` parts of `body`, or `None` if it is not a multipart form. A
/// malformed form has no parts, because using only some of its fields could change its meaning.
///
/// The boundary is taken from the first line, so that every reader of a request sees the same
/// fields without its headers.
pub(crate) fn parse_parts(body: &[u8], count_max: usize) -> Option<Vec<FormPart>> {
    let body = body.trim_ascii_start();
    let rest = body.strip_prefix(b"--")?;
    let line = rest.get(..BOUNDARY_BYTES_MAX + 2).unwrap_or(rest);
    let boundary = str::from_utf8(&line[..memchr::memmem::find(line, b"\r\n")?]).ok()?;
    let chunks = stream::iter([Ok::<_, Infallible>(Bytes::copy_from_slice(body))]);
    // The whole body is available, so the parser never waits.
    let parts = collect_parts(Multipart::new(chunks, boundary), count_max).now_or_never();
    Some(parts.and_then(Result::ok).unwrap_or_default())
}

async fn collect_parts(mut form: Multipart<'_>, count_max: usize) -> multer::Result<Vec<FormPart>> {
    let mut parts = Vec::new();
    while parts.len() < count_max
        && let Some(mut field) = form.next_field().await?
    {
        let name = field.name().unwrap_or_default().to_owned();
        let is_file = name == "file" || field.file_name().is_some();

        // The content normally is one chunk, which shares the parser's buffer.
        let mut content = field.chunk().await?.unwrap_or_default();
        while let Some(chunk) = field.chunk().await? {
            content = [content, chunk].concat().into();
        }

        parts.push(FormPart {
            name,
            is_file,
            content,
        });
    }
    Ok(parts)
}

#[cfg(test)]
mod tests {
    use crate::{Parameters, uploaded_file};

    const FORM: &[u8] = b"--x-y\r\nContent-Disposition: form-data; name=\"policy\"\r\n\r\nSKIP\r\n\
        --x-y\r\nContent-Disposition: form-data; name=\"file\"; filename=\"a.zip\"\r\n\r\n\
        PK\r\n&tenant=x&\0\r\n--x-y--\r\n";

    #[test]
    fn form_fields_become_parameters_but_files_do_not() {
        let parameters = Parameters::new(Some("import=true"), FORM);
        let values = ["import", "policy", "tenant", "file"].map(|name| parameters.get(name));
        assert_eq!(values, ["true", "SKIP", "", ""]);
        assert_eq!(uploaded_file(FORM).unwrap(), b"PK\r\n&tenant=x&\0"[..]);
    }

    #[test]
    fn a_truncated_form_has_no_file() {
        for length in 0..FORM.len() - 4 {
            assert_eq!(uploaded_file(&FORM[..length]), None, "{length}");
        }
    }

    #[test]
    fn a_form_with_a_malformed_part_has_no_file() {
        let form = [
            &FORM[..FORM.len() - 4],
            b"\r\nnot a header\r\n\r\nprod\r\n--x-y--",
        ]
        .concat();
        assert_eq!(uploaded_file(&form), None);
    }

    #[test]
    fn the_number_of_parameters_is_limited() {
        for (count, is_accepted) in [(10_000, true), (10_001, false)] {
            let form = vec!["a=1"; count].join("&");
            assert_eq!(
                Parameters::check_count(form.as_bytes()).is_ok(),
                is_accepted
            );

            let form = "--x\r\nA: b\r\n\r\n\r\n".repeat(count) + "--x--";
            assert_eq!(
                Parameters::check_count(form.as_bytes()).is_ok(),
                is_accepted
            );
        }
    }
}
