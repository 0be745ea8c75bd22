//! Requests the next uploads while the current one is read, which hides the store's latency.

use std::cell::RefCell;
use std::collections::VecDeque;
use std::io::{self, Cursor, Read};
use std::thread::{self, JoinHandle};

use diwan_storage_backup::{BackupError, FileStore, read_decrypted};

use super::directory::BackupDirectory;
use super::store::Store;
use crate::backup::CHUNK_BYTES;

/// Each of these files holds at most one chunk of its store in memory.
const CONCURRENT_FILES_MAX: usize = 16;

type OpenFile = Box<dyn Read + Send>;

pub(super) struct PrefetchingStore<'a> {
    directory: &'a BackupDirectory,
    queue: RefCell<Queue<'a>>,
}

struct Queue<'a> {
    requested: VecDeque<(&'a str, JoinHandle<io::Result<OpenFile>>)>,
    remaining: &'a [String],
}

impl<'a> PrefetchingStore<'a> {
    /// `names` are the files that will be opened in this order, after any others.
    pub(super) fn new(directory: &'a BackupDirectory, names: &'a [String]) -> Self {
        let queue = Queue {
            requested: VecDeque::new(),
            remaining: names,
        };
        Self {
            directory,
            queue: RefCell::new(queue),
        }
    }

    fn open_raw(&self, name: &str) -> io::Result<OpenFile> {
        let mut queue = self.queue.borrow_mut();
        let has_started =
            !queue.requested.is_empty() || queue.remaining.first().is_some_and(|next| next == name);

        while has_started
            && queue.requested.len() < CONCURRENT_FILES_MAX
            && let Some((next, rest)) = queue.remaining.split_first()
        {
            let store = self.directory.store.clone();
            let file = next.clone();
            let request = thread::Builder::new().spawn(move || start_reading(&*store, &file))?;
            queue.requested.push_back((next, request));
            queue.remaining = rest;
        }

        match queue.requested.pop_front_if(|(next, _)| *next == name) {
            Some((_, request)) => request
                .join()
                .unwrap_or_else(|_| Err(io::Error::other("the download has crashed"))),
            None => self.directory.store.open(name),
        }
    }
}

fn start_reading(store: &dyn Store, name: &str) -> io::Result<OpenFile> {
    let mut file = store.open(name)?;
    let mut start = Vec::new();
    (&mut file)
        .take(CHUNK_BYTES as u64)
        .read_to_end(&mut start)?;
    Ok(Box::new(Cursor::new(start).chain(file)))
}

impl FileStore for PrefetchingStore<'_> {
    fn open(&self, name: &str) -> Result<Box<dyn Read + '_>, BackupError> {
        read_decrypted(self.directory.access.keys.as_deref(), self.open_raw(name)?)
    }
}
