//! Compares the write-ahead log with raw `pwrite` and `fdatasync` calls.
//!
//! Both use the same layout: segments that are zero-filled and synced in advance, written
//! sequentially, and then reused. Rounds alternate, so that a slow period of the disk affects both.
//! The output has the medians and their ratio.

use std::fs::File;
use std::os::unix::fs::FileExt;
use std::path::{Path, PathBuf};
use std::time::{Duration, Instant};

use clap::Parser;
use diwan_storage_wal::{Batch, Entry, GroupId, Options, OsDirectory, Wal};

const SEGMENT_BYTES: u32 = 64 << 20;
/// Size of the headers in a batch of the log. It is subtracted from the payload, so that both sides
/// write the same number of bytes.
const HEADER_BYTES: usize = 64 + 36;
const FIRST_BATCH_OFFSET: u64 = 8192;

/// Compares the write-ahead log with raw disk writes.
#[derive(Parser)]
struct Arguments {
    /// A directory on the disk to measure. A temporary subdirectory is created in it.
    #[arg(default_value = ".")]
    directory: PathBuf,
    /// Rounds of each case.
    #[arg(long, default_value_t = 9)]
    rounds: usize,
    /// Batches of 1 MiB in a round.
    #[arg(long, default_value_t = 64)]
    large: usize,
    /// Batches of 4 KiB in a round.
    #[arg(long, default_value_t = 150)]
    small: usize,
}

type BenchResult<T> = Result<T, Box<dyn std::error::Error>>;

fn main() -> BenchResult<()> {
    let arguments = Arguments::parse();
    let directory = arguments
        .directory
        .join(format!("wal-bench-{}", std::process::id()));
    let outcome = run_benchmark(&arguments, &directory);
    std::fs::remove_dir_all(&directory)?;
    outcome
}

/// Times the first open of a log in `directory`, large and small batches next to raw writes, and
/// the recovery.
fn run_benchmark(arguments: &Arguments, directory: &Path) -> BenchResult<()> {
    let options = Options {
        segment_bytes: SEGMENT_BYTES,
        salt: 1,
    };

    let started = Instant::now();
    let (mut wal, _) = Wal::open(OsDirectory::open(directory.join("wal"))?, options)?;
    // Finish preparing the segments, so that this work does not disturb the rounds.
    while wal.maintain(1 << 20)?.has_more_work {}
    println!(
        "first open, creating three segments: {:?}",
        started.elapsed()
    );

    let mut log = WalWriter { wal, next_index: 1 };
    let mut raw = RawWriter::new(directory)?;
    let cases = [
        ("1 MiB", 1 << 20, arguments.large),
        ("4 KiB", 4 << 10, arguments.small),
    ];

    for (name, bytes, batches) in cases {
        let mut log_rounds = Vec::new();
        let mut raw_rounds = Vec::new();
        for round in 0..arguments.rounds {
            // Alternate which side runs first.
            if round % 2 == 0 {
                raw_rounds.push(raw.run_round(bytes, batches)?);
                log_rounds.push(log.run_round(bytes, batches)?);
            } else {
                log_rounds.push(log.run_round(bytes, batches)?);
                raw_rounds.push(raw.run_round(bytes, batches)?);
            }
        }
        print_case(name, bytes, &raw_rounds, &log_rounds);
    }

    println!("{:?}", log.wal.stats());
    drop(log);

    let started = Instant::now();
    let (_, recovery) = Wal::open(OsDirectory::open(directory.join("wal"))?, options)?;
    println!(
        "reopen: {:?}, {} batches",
        started.elapsed(),
        recovery.batches
    );
    Ok(())
}

/// Time spent in each phase of writing a batch.
struct BatchTimes {
    gather: Duration,
    write: Duration,
    sync: Duration,
}

struct WalWriter {
    wal: Wal<OsDirectory>,
    next_index: u64,
}

impl WalWriter {
    /// Writes batches of one entry each and returns their times. Maintenance runs between batches,
    /// as in the real driver, and is not timed.
    fn run_round(&mut self, bytes: usize, batches: usize) -> BenchResult<Vec<BatchTimes>> {
        let group = GroupId(1);
        let mut times = Vec::new();
        let mut batch = Batch::new();
        let data = vec![7; bytes - HEADER_BYTES].into();
        let mut entry = Entry {
            index: 0,
            term: 1,
            kind: 0,
            data,
        };

        for _ in 0..batches {
            entry.index = self.next_index;
            let started = Instant::now();
            batch.append(group, self.next_index, std::slice::from_ref(&entry));
            let gathered = started.elapsed();
            self.wal.write(&mut batch)?;
            let written = started.elapsed();
            self.wal.sync()?;

            times.push(BatchTimes {
                gather: gathered,
                write: written - gathered,
                sync: started.elapsed() - written,
            });

            self.next_index += 1;
            if self.next_index.is_multiple_of(32) {
                batch.compact(group, self.next_index - 16, 1);
                self.wal.write(&mut batch)?;
                self.wal.sync()?;
            }
            self.wal.maintain(2 * bytes as u64)?;
        }
        Ok(times)
    }
}

struct RawWriter {
    files: Vec<File>,
    file_index: usize,
    offset: u64,
}

impl RawWriter {
    fn new(directory: &Path) -> BenchResult<RawWriter> {
        let mut files = Vec::new();
        let zeros = vec![0; 1 << 20];
        for file_index in 0..4 {
            let file = File::create_new(directory.join(format!("raw-{file_index}")))?;
            for offset in (0..u64::from(SEGMENT_BYTES)).step_by(1 << 20) {
                file.write_all_at(&zeros, offset)?;
            }
            file.sync_all()?;
            files.push(file);
        }

        File::open(directory)?.sync_all()?;
        Ok(RawWriter {
            files,
            file_index: 0,
            offset: FIRST_BATCH_OFFSET,
        })
    }

    fn run_round(&mut self, bytes: usize, batches: usize) -> BenchResult<Vec<BatchTimes>> {
        let buffer = vec![7; bytes];
        let mut times = Vec::new();
        for _ in 0..batches {
            if self.offset + bytes as u64 > u64::from(SEGMENT_BYTES) {
                self.file_index = (self.file_index + 1) % self.files.len();
                self.offset = FIRST_BATCH_OFFSET;
            }

            let file = &self.files[self.file_index];
            let started = Instant::now();
            file.write_all_at(&buffer, self.offset)?;
            let written = started.elapsed();
            file.sync_data()?;

            times.push(BatchTimes {
                gather: Duration::ZERO,
                write: written,
                sync: started.elapsed() - written,
            });
            self.offset += bytes as u64;
        }
        Ok(times)
    }
}

fn median<T: PartialOrd + Copy>(mut values: Vec<T>) -> T {
    values.sort_by(|a, b| a.partial_cmp(b).unwrap_or(std::cmp::Ordering::Equal));
    values[values.len() / 2]
}

fn print_case(name: &str, bytes: usize, raw: &[Vec<BatchTimes>], log: &[Vec<BatchTimes>]) {
    // Median throughput of the rounds, in MB/s. Building a batch is excluded, because the driver
    // does that during the previous sync.
    let rate = |rounds: &[Vec<BatchTimes>]| {
        median(Vec::from_iter(rounds.iter().map(|times| {
            let total: Duration = times.iter().map(|times| times.write + times.sync).sum();
            (bytes * times.len()) as f64 / total.as_secs_f64() / 1e6
        })))
    };

    // Median of the per-round medians, in milliseconds.
    let median_ms = |rounds: &[Vec<BatchTimes>], phase: fn(&BatchTimes) -> Duration| {
        let round_medians = rounds
            .iter()
            .map(|times| median(times.iter().map(phase).collect()));
        median(Vec::from_iter(round_medians)).as_secs_f64() * 1e3
    };

    let ratio = rate(log) / rate(raw);
    println!("{name}: throughput ratio {ratio:.3}");
    for (label, rounds) in [("raw", raw), ("log", log)] {
        println!(
            "  {label}: {:.1} MB/s; p50 {:.3} ms: write {:.3}, sync {:.3}; building the batch {:.3}",
            rate(rounds),
            median_ms(rounds, |times| times.write + times.sync),
            median_ms(rounds, |times| times.write),
            median_ms(rounds, |times| times.sync),
            median_ms(rounds, |times| times.gather),
        );
    }
}
