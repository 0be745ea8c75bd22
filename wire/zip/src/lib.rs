//! Reads and writes zip files in memory, with a limit on each entry's size.

use std::io::{self, Read, Write as _};

use flate2::Compression;
use flate2::bufread::DeflateDecoder;
use flate2::write::DeflateEncoder;
use rawzip::path::{EntryPath, ZipFilePath};
use rawzip::{
    CompressionMethod, ZipArchive, ZipArchiveEntryWayfinder, ZipArchiveWriter, ZipSliceArchive,
};

/// Maximum number of entries in a zip file without the ZIP64 extension.
const ENTRIES_MAX: usize = 65_535;

/// A zip file cannot be read.
#[derive(Debug, thiserror::Error)]
pub enum ZipError {
    #[error("invalid zip file: {0}")]
    Archive(#[from] rawzip::Error),
    #[error("the zip file has more than {ENTRIES_MAX} entries")]
    TooManyEntries,
    #[error("{name} has {size} bytes, and the limit is {limit}")]
    TooLarge {
        name: String,
        size: usize,
        limit: usize,
    },
    #[error("{name} is corrupt: {source}")]
    Entry { name: String, source: io::Error },
}

/// A file in a zip file.
pub struct Entry<'a> {
    pub name: String,
    /// The declared size after decompression. An entry of another size is rejected.
    pub size: usize,
    method: CompressionMethod,
    location: ZipArchiveEntryWayfinder,
    archive: ZipSliceArchive<&'a [u8]>,
}

/// Lists the entries of a zip file. Data may precede the file, such as an executable jar's script.
pub fn list_entries(file: &[u8]) -> Result<Vec<Entry<'_>>, ZipError> {
    let archive = ZipArchive::from_slice(file)?;
    let mut records = archive.entries();
    let mut entries = Vec::new();
    while let Some(record) = records.next_entry()? {
        if entries.len() == ENTRIES_MAX {
            return Err(ZipError::TooManyEntries);
        }
        // The cap keeps sums of sizes from overflowing, and is above every limit.
        let size = record.uncompressed_size_hint().min(u32::MAX.into());
        entries.push(Entry {
            name: String::from_utf8_lossy(record.file_path().as_bytes()).into_owned(),
            size: size as usize,
            method: record.compression_method(),
            location: record.wayfinder(),
            archive: archive.clone(),
        });
    }
    Ok(entries)
}

impl Entry<'_> {
    /// Decompresses the entry if it has at most `limit` bytes, and verifies its checksum.
    pub fn content(&self, limit: usize) -> Result<Vec<u8>, ZipError> {
        let name = self.name.clone();
        let size = self.size;
        if size > limit {
            return Err(ZipError::TooLarge { name, size, limit });
        }
        self.decompress()
            .map_err(|source| ZipError::Entry { name, source })
    }

    fn decompress(&self) -> io::Result<Vec<u8>> {
        let entry = self
            .archive
            .get_entry(self.location)
            .map_err(io::Error::other)?;
        let decoder: Box<dyn Read> = match self.method {
            CompressionMethod::STORE => Box::new(entry.data()),
            CompressionMethod::DEFLATE => Box::new(DeflateDecoder::new(entry.data())),
            _ => return Err(io::Error::other("unsupported compression method")),
        };

        // Reading stops just after the declared size, which need not be true.
        let mut reader = entry.verifying_reader(decoder.take(self.size as u64 + 1));
        let mut content = Vec::with_capacity(self.size);
        if reader.read_to_end(&mut content)? != self.size {
            return Err(io::Error::other("its size differs from the declared size"));
        }
        Ok(content)
    }
}

/// Keeps a name as it is. Only a name that needs no normalisation can be marked as UTF-8.
fn entry_path(name: &str) -> EntryPath<'_> {
    if ZipFilePath::from_str(name).as_str() == name {
        EntryPath::conformant(name)
    } else {
        EntryPath::verbatim(name.as_bytes())
    }
}

/// Writes a zip file. Each entry's size is written after its data. Java's `ZipInputStream` accepts
/// that only for compressed entries, so all entries are deflated.
pub fn write(files: &[(String, Vec<u8>)]) -> Result<Vec<u8>, ZipError> {
    Ok(write_archive(files)?)
}

fn write_archive(files: &[(String, Vec<u8>)]) -> Result<Vec<u8>, rawzip::Error> {
    let mut archive = ZipArchiveWriter::new(Vec::new());
    for (name, content) in files {
        let file = archive.new_file(entry_path(name));
        let (mut entry, config) = file
            .compression_method(CompressionMethod::DEFLATE)
            .start()?;

        let mut writer = config.wrap(DeflateEncoder::new(&mut entry, Compression::fast()));
        writer.write_all(content)?;
        let (encoder, descriptor) = writer.finish()?;
        encoder.finish()?;
        entry.finish(descriptor)?;
    }
    archive.finish()
}

#[cfg(test)]
mod tests {
    use super::*;

    fn read_all_contents(file: &[u8]) -> Result<Vec<u8>, ZipError> {
        let mut content = Vec::new();
        for entry in list_entries(file)? {
            content.extend(entry.content(1 << 20)?);
        }
        Ok(content)
    }

    #[test]
    fn archive_with_a_script_prefix_round_trips() {
        let name = "a:b/配置.txt";
        let file = write(&[(name.to_owned(), b"content".to_vec())]).unwrap();
        let file = [b"#!/bin/sh\n", &file[..]].concat();
        assert_eq!(list_entries(&file).unwrap()[0].name, name);
        assert_eq!(read_all_contents(&file).unwrap(), b"content");
    }

    #[test]
    fn incorrect_size_or_checksum_is_rejected() {
        let file = write(&[("a".to_owned(), vec![0; 100_000])]).unwrap();
        let record = file
            .windows(4)
            .position(|window| window == b"PK\x01\x02")
            .unwrap();
        // The checksum is at offset 16 of the directory record, and the size at 24.
        for (offset, value) in [
            (16, 7),
            (24, 0),
            (24, 10),
            (24, 100_001),
            (24, u32::MAX - 1),
        ] {
            let mut file = file.clone();
            file[record + offset..][..4].copy_from_slice(&value.to_le_bytes());
            assert!(read_all_contents(&file).is_err(), "{offset}: {value}");
        }

        for length in 0..file.len() {
            assert!(read_all_contents(&file[..length]).is_err(), "{length}");
        }
    }
}
