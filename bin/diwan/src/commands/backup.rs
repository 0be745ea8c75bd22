//! `diwan backup` and `diwan restore`.

use std::fs::{self, File, OpenOptions};
use std::io::{self, IsTerminal as _, Read, Write};
use std::net::SocketAddr;
use std::os::unix::fs::OpenOptionsExt as _;
use std::path::{Path, PathBuf};
use std::process::ExitCode;
use std::sync::mpsc;
use std::time::{Duration, Instant};

use bytes::{Buf as _, Bytes};
use clap::Args;
use diwan_backup::{Head, Total};
use diwan_raft::PeerId;

use crate::operator::http;
use crate::table::table;

pub(crate) const BACKUP_HELP: &str = "\
Examples:
  diwan backup /backups/monday.diwan       of the node of this machine, while it works
  diwan backup - | ssh safe 'cat > diwan'  to standard output
  diwan backup --verify monday.diwan       read one to its end and compare all checksums

It holds all logs with the messages of queues, and what has ended; nothing that was acknowledged before it began is missing, whichever member
is asked. Traces are in it with --traces. The file counts once it has its name.

Exit codes: 0 done, 1 no backup, or a damaged one, 2 command line.";

pub(crate) const RESTORE_HELP: &str = "\
Examples:
  diwan restore monday.diwan --data /var/lib/diwan
  diwan restore monday.diwan --data /var/lib/diwan --node 10.0.0.9:8701
  ssh safe cat diwan | diwan restore - --data /var/lib/diwan

The node is the only member of a new cluster: start it, then add others (diwan cluster add). Members of the old cluster are not let in with
their data.

Exit codes: 0 done, 1 not restored, 2 command line.";

#[derive(Args)]
pub(crate) struct BackupArguments {
    /// Where to write it, or which to read; - for standard output or input
    file: PathBuf,
    /// Read a backup to its end and compare all checksums
    #[arg(long)]
    verify: bool,
    /// With the traces that this node keeps
    #[arg(long, conflicts_with = "verify")]
    traces: bool,
    /// Administration of a node on this machine
    #[arg(long, value_name = "IP:PORT", default_value = "127.0.0.1:8790")]
    admin: SocketAddr,
}

#[derive(Args)]
pub(crate) struct RestoreArguments {
    /// The backup; - for standard input
    file: PathBuf,
    /// The node's data directory, which is empty or not there yet
    #[arg(long, value_name = "DIR")]
    data: PathBuf,
    /// The node's name; that of the node that was backed up if left out
    #[arg(long, value_name = "IP:PORT")]
    node: Option<PeerId>,
}

type Done = Result<ExitCode, Box<dyn std::error::Error>>;

pub(crate) fn backup(arguments: &BackupArguments) -> Done {
    let path = &arguments.file;
    if arguments.verify {
        let (head, total) = diwan_backup::verify(Progress::new(open(path)?))?;
        print!("{}", describe(&head, &total));
        return Ok(ExitCode::SUCCESS);
    }
    let runtime = tokio::runtime::Builder::new_current_thread()
        .enable_all()
        .build()?;
    let url = format!("/backup?traces={}", arguments.traces);
    if path == Path::new("-") {
        let (head, total) = runtime.block_on(fetch(arguments.admin, &url, io::stdout()))?;
        eprint!("{}", describe(&head, &total));
        return Ok(ExitCode::SUCCESS);
    }
    let mut part = path.clone().into_os_string();
    part.push(".part");
    let part = PathBuf::from(part);
    let at = |error: io::Error| format!("{}: {error}", part.display());
    // Passwords and messages are in it.
    let mut options = OpenOptions::new();
    let file = options.write(true).create(true).truncate(true).mode(0o600);
    let file = file.open(&part).map_err(at)?;
    let fetched = runtime.block_on(fetch(arguments.admin, &url, &file));
    let finish = || -> io::Result<()> {
        file.sync_all()?;
        fs::rename(&part, path)?;
        let folder = path.parent().filter(|folder| *folder != Path::new(""));
        File::open(folder.unwrap_or(Path::new(".")))?.sync_all()
    };
    let (head, total) = fetched.inspect_err(|_| drop(fs::remove_file(&part)))?;
    finish().map_err(at)?;
    print!("{}", describe(&head, &total));
    Ok(ExitCode::SUCCESS)
}

pub(crate) fn restore(arguments: &RestoreArguments) -> Done {
    let input = Progress::new(open(&arguments.file)?);
    let (node, head, total) = diwan_backup::restore(
        input,
        &arguments.data,
        arguments.node.as_ref(),
        diwan_node::after_restore,
    )?;
    print!("{}", describe(&head, &total));
    let data = arguments.data.display();
    println!(
        "\nThis is {node} now, alone in a new cluster: diwan server --data {data}\nWith --host IP clients of other machines reach it, too."
    );
    Ok(ExitCode::SUCCESS)
}

fn open(path: &Path) -> Result<Box<dyn Read>, String> {
    if path == Path::new("-") {
        Ok(Box::new(io::stdin()))
    } else {
        match File::open(path) {
            Ok(file) => Ok(Box::new(io::BufReader::with_capacity(1 << 20, file))),
            Err(error) => Err(format!("{}: {error}", path.display())),
        }
    }
}

fn describe(head: &Head, total: &Total) -> String {
    let rows: Vec<Vec<String>> = total
        .logs
        .iter()
        .map(|(log, index)| vec![log.clone(), index.to_string()])
        .collect();
    let began = i64::try_from(head.began_ms).unwrap_or(i64::MAX);
    let began = jiff::Timestamp::from_millisecond(began);
    let began = began.map_or_else(|_| "?".to_owned(), |began| began.to_string());
    let logs: Vec<&str> = total.logs.iter().map(|(log, _)| log.as_str()).collect();
    let lacking = match diwan_node::roles_without(&logs).join(", ") {
        none if none.is_empty() => none,
        roles => format!("\nNot in it, for they were turned off at that node: {roles}\n"),
    };
    format!(
        "backup of {}, begun {began}, {}: {} entries behind snapshots, {} that have ended, {} files of traces\n\n{}{lacking}",
        head.node,
        size(total.bytes),
        total.entries,
        total.ended,
        total.files,
        table(&["LOG", "UP TO"], &rows)
    )
}

fn size(bytes: u64) -> String {
    match bytes {
        ..1_000_000 => format!("{:.1} kB", bytes as f64 / 1e3),
        _ => format!("{:.1} MB", bytes as f64 / 1e6),
    }
}

/// Takes the stream of a node down, and looks at it meanwhile.
async fn fetch(
    admin: SocketAddr,
    path: &str,
    mut out: impl Write,
) -> Result<(Head, Total), String> {
    let (tell, pieces) = mpsc::sync_channel(4);
    let checked = std::thread::spawn(move || {
        diwan_backup::verify(Pieces {
            pieces,
            current: Bytes::new(),
        })
    });
    let mut shown = Shown::default();
    let fetched = http::stream(admin, path, |piece: Bytes| {
        out.write_all(&piece).map_err(|error| error.to_string())?;
        shown.add(piece.len());
        // Who looks at it says what was wrong.
        let _ = tell.send(piece);
        Ok(())
    })
    .await;
    drop(tell);
    shown.end();
    out.flush().map_err(|error| error.to_string())?;
    fetched?;
    match checked.join() {
        Ok(checked) => checked.map_err(|error| format!("{error}; the node's log says why")),
        Err(_) => Err("the backup could not be looked at".to_owned()),
    }
}

/// Pieces as one stream.
struct Pieces {
    pieces: mpsc::Receiver<Bytes>,
    current: Bytes,
}

impl Read for Pieces {
    fn read(&mut self, buffer: &mut [u8]) -> io::Result<usize> {
        while self.current.is_empty() {
            match self.pieces.recv() {
                Ok(next) => self.current = next,
                Err(_) => return Ok(0),
            }
        }
        let bytes = buffer.len().min(self.current.len());
        self.current.copy_to_slice(&mut buffer[..bytes]);
        Ok(bytes)
    }
}

/// Shows on a terminal how far a stream is.
#[derive(Default)]
struct Shown {
    bytes: u64,
    last: Option<Instant>,
}

impl Shown {
    fn add(&mut self, bytes: usize) {
        self.bytes += bytes as u64;
        let pause = Duration::from_millis(200);
        if self.last.is_none_or(|last| last.elapsed() > pause) && io::stderr().is_terminal() {
            self.last = Some(Instant::now());
            eprint!("\r{} ", size(self.bytes));
        }
    }

    fn end(&mut self) {
        if self.last.take().is_some() {
            eprint!("\r\x1b[K");
        }
    }
}

struct Progress {
    input: Box<dyn Read>,
    shown: Shown,
}

impl Progress {
    fn new(input: Box<dyn Read>) -> Self {
        Self {
            input,
            shown: Shown::default(),
        }
    }
}

impl Read for Progress {
    fn read(&mut self, buffer: &mut [u8]) -> io::Result<usize> {
        let bytes = self.input.read(buffer)?;
        match bytes {
            0 => self.shown.end(),
            bytes => self.shown.add(bytes),
        }
        Ok(bytes)
    }
}
