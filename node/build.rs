//! Embeds the console's committed build output, compressed, so that Cargo needs no Node.

use std::fmt::Write as _;
use std::io::{self, Write as _};
use std::path::{Path, PathBuf};
use std::{env, fs};

use flate2::write::GzEncoder;
use flate2::{Compression, Crc};

const CONSOLE_BUILD_DIRECTORY: &str = "../console/build";

/// Returns the paths of the files in a directory of the build, relative to the build.
fn list_files(directory: &str) -> io::Result<Vec<String>> {
    let mut paths = Vec::new();
    for entry in fs::read_dir(format!("{CONSOLE_BUILD_DIRECTORY}{directory}"))? {
        let entry = entry?;
        let path = format!("{directory}/{}", entry.file_name().to_string_lossy());
        if entry.file_type()?.is_dir() {
            paths.extend(list_files(&path)?);
        } else {
            paths.push(path);
        }
    }

    paths.sort();
    Ok(paths)
}

fn main() -> io::Result<()> {
    println!("cargo::rerun-if-changed={CONSOLE_BUILD_DIRECTORY}");

    let out = PathBuf::from(env::var_os("OUT_DIR").expect("Cargo sets OUT_DIR"));
    let mut table = String::from("&[\n");
    for (number, path) in list_files("")?.iter().enumerate() {
        let content = fs::read(Path::new(CONSOLE_BUILD_DIRECTORY).join(&path[1..]))?;
        let mut gzip = GzEncoder::new(Vec::new(), Compression::best());
        let mut checksum = Crc::new();
        gzip.write_all(&content)?;
        checksum.update(&content);

        fs::write(out.join(format!("{number}.gz")), gzip.finish()?)?;
        // The tag is weak, because both encodings of a file have it.
        let etag = format!("W/\"{:08x}-{:x}\"", checksum.sum(), content.len());
        let gzip = format!("include_bytes!(concat!(env!(\"OUT_DIR\"), \"/{number}.gz\"))");
        let _ = writeln!(
            table,
            "Asset {{ path: {path:?}, etag: {etag:?}, gzip: {gzip} }},"
        );
    }

    fs::write(out.join("assets.rs"), table + "]\n")
}
