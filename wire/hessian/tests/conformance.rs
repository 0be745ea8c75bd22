//! Checks that every file of a public conformance collection decodes and re-encodes to the same
//! bytes. The files were written by Java and are used by `node-modules/hessian.js`
//! (`test/fixtures/v2`).
//!
//! The files are not part of this repository. They are read from the directory in
//! `HESSIAN_CONFORMANCE`.

use std::{env, fs};

use diwan_wire_hessian::{Decoder, Dialect, Encode, Encoder, Limits};

/// Files that a current encoder of the final dialect would write differently, each with the reason.
const EXCEPTIONS: &[(&str, ExpectedEncoding)] = &[
    // Class definition `O`, object `o`, reference `J`: the draft.
    ("map/car2.bin", ExpectedEncoding::InDraft),
    // Non-final chunk `s` (0x73): the draft.
    ("string/large_string_chars.bin", ExpectedEncoding::InDraft),
    (
        "string/large_string_chars_65536.bin",
        ExpectedEncoding::InDraft,
    ),
    // 32 characters encoded as `S 0020`, which predates the tags 0x30..0x33. Re-encoding is
    // shorter.
    (
        "string/01234567890123456789012345678901.bin",
        ExpectedEncoding::Shorter,
    ),
];

#[derive(Clone, Copy, PartialEq)]
enum ExpectedEncoding {
    Exactly,
    InDraft,
    Shorter,
}

#[test]
#[ignore = "needs HESSIAN_CONFORMANCE"]
fn every_file_decodes_and_encodes_to_the_same_bytes() {
    let files = read_conformance_files();
    assert!(files.len() > 100, "only {} files", files.len());

    let mut failures = Vec::new();
    for (name, bytes) in &files {
        let expected = EXCEPTIONS
            .iter()
            .find(|(file, _)| file == name)
            .map_or(ExpectedEncoding::Exactly, |(_, encoding)| *encoding);
        let dialect = if expected == ExpectedEncoding::InDraft {
            Dialect::Draft
        } else {
            Dialect::Final
        };

        let mut d = Decoder::with(bytes, Some(dialect), Limits::default());
        let value = match d.value() {
            Ok(value) => value,
            Err(error) => {
                failures.push(format!("{name}: {error}"));
                continue;
            }
        };

        let mut reencoded = Vec::new();
        value.encode(&mut Encoder::new(dialect, &mut reencoded));
        let is_as_expected = match expected {
            ExpectedEncoding::Exactly | ExpectedEncoding::InDraft => reencoded == *bytes,
            ExpectedEncoding::Shorter => reencoded.len() < bytes.len(),
        };
        if !is_as_expected || !d.is_empty() {
            failures.push(format!(
                "{name}: {} bytes became {}",
                bytes.len(),
                reencoded.len()
            ));
        }
    }

    assert!(
        failures.is_empty(),
        "{} of {} files:\n{}",
        failures.len(),
        files.len(),
        failures.join("\n")
    );
    println!("{} files, {} exceptions", files.len(), EXCEPTIONS.len());
}

/// Skipping consumes each file completely.
#[test]
#[ignore = "needs HESSIAN_CONFORMANCE"]
fn every_file_can_be_skipped() {
    for (name, bytes) in read_conformance_files() {
        let is_draft = EXCEPTIONS
            .iter()
            .any(|(file, encoding)| *file == name && *encoding == ExpectedEncoding::InDraft);
        let dialect = if is_draft {
            Dialect::Draft
        } else {
            Dialect::Final
        };

        let mut d = Decoder::with(&bytes, Some(dialect), Limits::default());
        assert_eq!(d.skip(), Ok(()), "{name}");
        assert!(d.is_empty(), "{name}");
    }
}

/// Returns the relative name and the content of every file in the collection.
fn read_conformance_files() -> Vec<(String, Vec<u8>)> {
    let root = env::var_os("HESSIAN_CONFORMANCE").expect("HESSIAN_CONFORMANCE is set");
    let directories = fs::read_dir(&root).expect("a readable directory");

    let mut files = Vec::new();
    for directory in directories.map(|entry| entry.expect("a readable folder").path()) {
        for file in fs::read_dir(&directory)
            .into_iter()
            .flatten()
            .map(|entry| entry.expect("a readable file").path())
        {
            if file.extension().is_some_and(|extension| extension == "bin") {
                let name = file
                    .strip_prefix(&root)
                    .expect("below the root")
                    .to_string_lossy()
                    .into_owned();
                files.push((name, fs::read(&file).expect("a readable file")));
            }
        }
    }

    files.sort();
    files
}
