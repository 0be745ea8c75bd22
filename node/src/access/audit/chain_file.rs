//! The two files that hold the newest lines of one chain.

use std::fs::{self, File, OpenOptions};
use std::io::{self, BufRead as _, BufReader, Read, Seek as _, SeekFrom, Write as _};
use std::os::unix::fs::{FileExt as _, OpenOptionsExt as _};
use std::path::{Path, PathBuf};
use std::sync::Arc;

use super::line::Line;

/// Size at which a file is rotated. Rotation overwrites the previously rotated file.
const FILE_BYTES_MAX: u64 = 16 << 20;
/// This much of a file has at least one whole line.
const WINDOW_BYTES: u64 = 64 << 10;

/// The last intact line of a chain.
#[derive(Clone, Debug, Default)]
pub(super) struct ChainEnd {
    pub(super) chain: String,
    pub(super) sequence: u64,
    pub(super) hash: String,
    pub(super) node: String,
}

impl ChainEnd {
    pub(super) fn of((line, hash): (Line<'_>, &str)) -> Self {
        Self {
            chain: line.chain.to_owned(),
            sequence: line.sequence,
            hash: hash.to_owned(),
            node: line.node.to_owned(),
        }
    }
}

pub(super) struct ChainFile {
    /// The rotated file and the current one.
    pub(super) paths: [PathBuf; 2],
    pub(super) end: Option<ChainEnd>,
    /// The current file and its size in bytes, once it has been written to.
    writer: Option<(Arc<File>, u64)>,
    pub(super) file_bytes_max: u64,
}

impl ChainFile {
    pub(super) fn open(directory: &Path, name: &str) -> Self {
        let mut chain = Self {
            paths: ["old.jsonl", "jsonl"].map(|suffix| directory.join(format!("{name}.{suffix}"))),
            end: None,
            writer: None,
            file_bytes_max: FILE_BYTES_MAX,
        };
        chain.end = chain.open_files().iter().rev().find_map(find_end);
        chain
    }

    /// Returns the files that exist, oldest first. A later rotation does not affect them.
    pub(super) fn open_files(&self) -> Vec<File> {
        self.paths.iter().flat_map(File::open).collect()
    }

    /// Appends a line that ends the chain with `end`. Returns the file that has it.
    pub(super) fn append(&mut self, text: &str, end: ChainEnd) -> io::Result<Arc<File>> {
        // After a failed write, the file is opened again, which removes the partial line.
        let (mut file, mut bytes) = match self.writer.take() {
            Some(writer) => writer,
            None => open_for_append(&self.paths[1])?,
        };
        if bytes >= self.file_bytes_max {
            diwan_core_directories::sync_data(&file)?;
            fs::rename(&self.paths[1], &self.paths[0])?;
            (file, bytes) = open_for_append(&self.paths[1])?;
        }

        (&*file).write_all(format!("{text}\n").as_bytes())?;
        self.writer = Some((file.clone(), bytes + text.len() as u64 + 1));
        self.end = Some(end);
        Ok(file)
    }

    pub(super) fn current_file(&self) -> Option<Arc<File>> {
        self.writer.as_ref().map(|(file, _)| file.clone())
    }
}

fn open_for_append(path: &Path) -> io::Result<(Arc<File>, u64)> {
    diwan_core_directories::create_durably(path.parent().unwrap_or(path))?;
    let mut options = OpenOptions::new();
    let file = options
        .read(true)
        .append(true)
        .create(true)
        .mode(0o600)
        .open(path)?;
    diwan_core_directories::sync_parent(path)?;

    // A power failure can leave a part of the last line.
    let bytes = file.metadata()?.len();
    let tail_start = bytes.saturating_sub(WINDOW_BYTES);
    let mut tail = vec![0; (bytes - tail_start) as usize];
    file.read_exact_at(&mut tail, tail_start)?;

    let partial = tail
        .rsplit(|byte| *byte == b'\n')
        .next()
        .unwrap_or_default();
    if Line::decode(&String::from_utf8_lossy(partial)).is_some()
        || partial.len() as u64 == WINDOW_BYTES
    {
        (&file).write_all(b"\n")?;
    } else if !partial.is_empty() {
        file.set_len(bytes - partial.len() as u64)?;
    }
    let bytes = file.metadata()?.len();
    Ok((Arc::new(file), bytes))
}

/// Returns each line with its line break, if it has one. A corrupt line does not hide later ones.
pub(super) fn read_lines(input: impl Read) -> impl Iterator<Item = String> {
    let mut input = BufReader::new(input);
    std::iter::from_fn(move || {
        let mut line = Vec::new();
        let bytes = (&mut input)
            .take(WINDOW_BYTES)
            .read_until(b'\n', &mut line)
            .ok()?;
        (bytes > 0).then(|| String::from_utf8_lossy(&line).into_owned())
    })
}

fn read_lines_from(mut file: &File, offset: u64) -> impl Iterator<Item = String> {
    let sought = file.seek(SeekFrom::Start(offset));
    sought.into_iter().flat_map(move |_| read_lines(file))
}

fn find_end(file: &File) -> Option<ChainEnd> {
    let tail_start = file.metadata().ok()?.len().saturating_sub(WINDOW_BYTES);
    [tail_start, 0].into_iter().find_map(|offset| {
        let lines = read_lines_from(file, offset);
        lines
            .filter_map(|text| Line::decode(&text).map(ChainEnd::of))
            .last()
    })
}

/// Returns the sequence number and the text of each intact line after `sequence`.
pub(super) fn read_lines_after(file: &File, sequence: u64) -> impl Iterator<Item = (u64, String)> {
    let intact_lines_from = move |offset| {
        read_lines_from(file, offset).filter_map(|text| {
            let (line, _) = Line::decode(&text)?;
            Some((line.sequence, text.trim_end().to_owned()))
        })
    };

    let mut start = 0;
    let mut end = file.metadata().map_or(0, |metadata| metadata.len());
    while end - start > WINDOW_BYTES / 8 {
        let middle = start.midpoint(end);
        match intact_lines_from(middle).next() {
            Some((found, _)) if found <= sequence => start = middle,
            _ => end = middle,
        }
    }
    intact_lines_from(start).filter(move |(found, _)| *found > sequence)
}
