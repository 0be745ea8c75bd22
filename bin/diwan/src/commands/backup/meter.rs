//! The progress of a restore or a verification: a bar on a terminal, and lines in a log.

use std::cell::Cell;
use std::io::{self, Read};
use std::time::{Duration, Instant};

use diwan_core_terminal::progress::{self, ProgressBar};
use diwan_node::RestorePlan;
use diwan_storage_backup::{BackupError, FileStore};

const LINE_INTERVAL: Duration = Duration::from_secs(10);

pub(super) struct Meter {
    label: &'static str,
    bar: ProgressBar,
    printed_at: Cell<Instant>,
}

impl Meter {
    pub(super) fn start(label: &'static str, bytes: Option<u64>) -> Self {
        Self {
            label,
            bar: progress::start_byte_bar(label, bytes),
            printed_at: Cell::new(Instant::now()),
        }
    }

    fn advance(&self, bytes: usize) {
        self.bar.inc(bytes as u64);
        if self.bar.is_hidden() && self.printed_at.get().elapsed() >= LINE_INTERVAL {
            self.printed_at.set(Instant::now());
            let megabytes = self.bar.position() as f64 / 1e6;
            eprintln!("{} {megabytes:.1} MB", self.bar.message());
        }
    }

    pub(super) fn measure<R: Read>(&self, input: R) -> impl Read {
        MeteredReader { input, meter: self }
    }
}

struct MeteredReader<'a, R> {
    input: R,
    meter: &'a Meter,
}

impl<R: Read> Read for MeteredReader<'_, R> {
    fn read(&mut self, out: &mut [u8]) -> io::Result<usize> {
        let count = self.input.read(out)?;
        self.meter.advance(count);
        Ok(count)
    }
}

/// The files of a plan, whose reading advances a [`Meter`].
pub(super) struct MeteredStore<'a> {
    store: Box<dyn FileStore + 'a>,
    uploads: &'a [String],
    meter: Meter,
}

impl<'a> MeteredStore<'a> {
    /// Announces the plan, and starts its meter.
    pub(super) fn start(label: &'static str, plan: &'a RestorePlan) -> Self {
        let backup = plan.directory.describe_file(&plan.backup);
        eprintln!("{label} {backup} and {} uploads", plan.uploads.len());
        if let Some(warning) = &plan.warning {
            eprintln!("warning: {warning}");
        }

        Self {
            store: Box::new(plan.prefetching_store()),
            uploads: &plan.uploads,
            meter: Meter::start(label, None),
        }
    }
}

impl FileStore for MeteredStore<'_> {
    fn open(&self, name: &str) -> Result<Box<dyn Read + '_>, BackupError> {
        if let Ok(index) = self
            .uploads
            .binary_search_by(|upload| upload.as_str().cmp(name))
        {
            let label = self.meter.label;
            let message = format!("{label} upload {} of {},", index + 1, self.uploads.len());
            self.meter.bar.set_message(message);
        }
        Ok(Box::new(self.meter.measure(self.store.open(name)?)))
    }
}
