//! MOSN's access log (`mosn/mosn:pkg/types/accesslog.go`, `pkg/log/accesslog.go`) and digest log,
//! with one line per request.

mod digest;

pub(crate) use digest::Digests;

use std::fmt::Write as _;
use std::fs::OpenOptions;
use std::io::{ErrorKind, Write as _};
use std::net::SocketAddr;
use std::path::Path;
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering::Relaxed};
use std::sync::mpsc::{Receiver, SyncSender, TrySendError, sync_channel};
use std::thread;
use std::time::{Duration, SystemTime};

use diwan_calendar::{Date, DateTime};
use diwan_net::Address;

use crate::config::Section;
use crate::request::Request;

const FORMAT_DEFAULT: &str = "%start_time% %trace_id%  %connection_id% %upstream_connection_id% %request_received_duration% \
    %response_received_duration% %bytes_sent% %bytes_received% %protocol% %response_code% %duration% %response_flag% \
    %response_code% %upstream_local_address% %downstream_local_address% %downstream_remote_address% %upstream_host%";
/// Maximum number of lines queued for writing. Further lines are counted and dropped, so that
/// requests never wait for the disk.
const LINES_MAX: usize = 16 << 10;
/// Maximum number of lines per write.
const BATCH_MAX: usize = 1024;

/// An access or digest log of a listener. Cheap to clone.
#[derive(Clone, Debug)]
pub(crate) struct AccessLog {
    form: Arc<Form>,
    lines: SyncSender<String>,
    lost: Arc<AtomicU64>,
}

#[derive(Debug)]
enum Form {
    Access(Vec<Part>),
    Digest(digest::Side),
}

#[derive(Debug)]
enum Part {
    Text(String),
    Name(String),
    RequestHeader(String),
}

/// Data collected for the log lines of an in-flight request.
#[derive(Debug)]
pub(crate) struct Entry {
    logs: Arc<[AccessLog]>,
    started: SystemTime,
    headers: Vec<(String, String)>,
    protocol: &'static str,
    peer: SocketAddr,
    local: Address,
    listener: String,
    pub(crate) bytes_received: u64,
    pub(crate) bytes_sent: u64,
    pub(crate) host: Option<String>,
    pub(crate) cluster: Option<String>,
}

impl AccessLog {
    pub(crate) fn read(section: &Section<'_>) -> Option<Self> {
        let path = section.required("log_path")?.to_owned();
        let form = Form::Access(parse(section.text("log_format").unwrap_or(FORMAT_DEFAULT)));
        let log = Self::start(path, form);
        log.map_err(|error| section.error("log_path", error.to_string()))
            .ok()
    }

    /// Starts the log's writer thread.
    fn start(path: String, form: Form) -> std::io::Result<Self> {
        let (lines, waiting) = sync_channel(LINES_MAX);
        let lost = Arc::<AtomicU64>::default();
        let log = Self {
            form: Arc::new(form),
            lines,
            lost: lost.clone(),
        };
        let writer = thread::Builder::new().name("access-log".into());
        writer.spawn(move || write_lines(&path, &waiting, &lost))?;
        Ok(log)
    }
}

fn parse(format: &str) -> Vec<Part> {
    let mut parts = Vec::new();
    // Variable names are enclosed in `%`, so they have the odd indexes.
    for (index, word) in format.split('%').enumerate() {
        parts.push(match word.strip_prefix("request_header_") {
            _ if index % 2 == 0 => Part::Text(word.to_owned()),
            Some(header) => Part::RequestHeader(header.to_owned()),
            None => Part::Name(word.to_owned()),
        });
    }
    parts
}

/// Writes queued lines. Reopens the file for each batch, so that it can be rotated at any time.
fn write_lines(path: &str, waiting: &Receiver<String>, lost: &AtomicU64) {
    while let Ok(first) = waiting.recv() {
        let mut text = first;
        for line in waiting.try_iter().take(BATCH_MAX) {
            text.push_str(&line);
        }
        let written = if matches!(path, "stdout" | "/dev/stdout") {
            std::io::stdout().write_all(text.as_bytes())
        } else {
            let open = || OpenOptions::new().create(true).append(true).open(path);
            let file = match open() {
                Err(error) if error.kind() == ErrorKind::NotFound => {
                    let folder = Path::new(path).parent().unwrap_or(Path::new("."));
                    std::fs::create_dir_all(folder).and_then(|()| open())
                }
                file => file,
            };
            file.and_then(|mut file| file.write_all(text.as_bytes()))
        };
        if let Err(error) = written {
            tracing::warn!(path, %error, "failed to write the access log");
        }
        let lost = lost.swap(0, Relaxed);
        if lost > 0 {
            tracing::warn!(
                path,
                lost,
                "dropped access log lines because the disk is too slow"
            );
        }
    }
}

impl Entry {
    pub(crate) fn new(
        logs: &Arc<[AccessLog]>,
        listener: (&str, &Address),
        protocol: &'static str,
        request: &dyn Request,
    ) -> Self {
        let mut headers = Vec::new();
        let mut note = |name: &str| {
            if let Some(value) = request.header(name) {
                headers.push((name.to_owned(), one_line(&value)));
            }
        };
        for log in &**logs {
            match &*log.form {
                Form::Digest(_) => digest::HEADERS.into_iter().for_each(&mut note),
                Form::Access(parts) => parts.iter().for_each(|part| match part {
                    Part::RequestHeader(name) => note(name),
                    Part::Name(name) if name == "trace_id" => note(digest::TRACE),
                    _ => {}
                }),
            }
        }
        Self {
            logs: logs.clone(),
            started: SystemTime::now(),
            headers,
            protocol,
            peer: request.peer(),
            local: listener.1.clone(),
            listener: listener.0.to_owned(),
            bytes_received: request.body_bytes(),
            bytes_sent: 0,
            host: None,
            cluster: None,
        }
    }

    /// Writes the log lines of a finished request.
    pub(crate) fn write(self, code: u16, failed: bool, took: Duration) {
        for log in &*self.logs {
            let mut line = String::with_capacity(200);
            match &*log.form {
                Form::Digest(side) => digest::write(&mut line, *side, &self, code, took),
                Form::Access(parts) => parts.iter().for_each(|part| match part {
                    Part::Text(text) => line.push_str(text),
                    Part::RequestHeader(name) => line.push_str(self.header(name)),
                    Part::Name(name) => self.field(&mut line, name, code, failed, took),
                }),
            }
            line.push('\n');
            if let Err(TrySendError::Full(_)) = log.lines.try_send(line) {
                log.lost.fetch_add(1, Relaxed);
            }
        }
    }

    fn header(&self, name: &str) -> &str {
        let found = self.headers.iter().find(|(key, _)| key == name);
        found.map_or("-", |(_, value)| value)
    }

    fn field(&self, line: &mut String, name: &str, code: u16, failed: bool, took: Duration) {
        let or_none = |text: &Option<String>| text.clone().unwrap_or_else(|| "-".to_owned());
        let _ = match name {
            "start_time" => write!(line, "{}", date(self.started)),
            "trace_id" => write!(line, "{}", self.header("rpc_trace_context.sofaTraceId")),
            "duration" | "response_received_duration" => write!(line, "{took:?}"),
            "request_received_duration" => write!(line, "0s"),
            "bytes_sent" => write!(line, "{}", self.bytes_sent),
            "bytes_received" => write!(line, "{}", self.bytes_received),
            "protocol" => write!(line, "{}", self.protocol),
            "response_code" => write!(line, "{code}"),
            "response_flag" => write!(line, "{failed}"),
            "downstream_local_address" => write!(line, "{}", self.local),
            "downstream_remote_address" => write!(line, "{}", self.peer),
            // MOSN also writes the upstream host's address as `upstream_local_address`.
            "upstream_local_address" | "upstream_host" => write!(line, "{}", or_none(&self.host)),
            "upstream_cluster" => write!(line, "{}", or_none(&self.cluster)),
            "listener_name" => write!(line, "{}", self.listener),
            _ => write!(line, "-"),
        };
    }
}

/// Escapes control characters, so that untrusted input cannot inject log lines.
pub(crate) fn one_line(text: &str) -> String {
    let mut line = String::with_capacity(text.len());
    for sign in text.chars() {
        if sign.is_control() {
            line.extend(sign.escape_default())
        } else {
            line.push(sign)
        }
    }
    line
}

/// Formats a time as `2006/01/02 15:04:05.000`, in UTC.
pub(crate) fn date(time: SystemTime) -> String {
    let at = DateTime::from_unix_ms(diwan_clock::since_epoch(time).as_millis() as i64);
    let Date { year, month, day } = at.date;
    format!("{year}/{month:02}/{day:02} {}", at.time())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_header_ends_no_line() {
        assert_eq!(
            one_line("a\r\nforged \u{1b}[1m\tb"),
            "a\\r\\nforged \\u{1b}[1m\\tb"
        );
    }

    #[test]
    fn dates_are_those_of_the_calendar() {
        let cases = [
            (0, "1970/01/01 00:00:00.000"),
            (951_827_696_789, "2000/02/29 12:34:56.789"),
            (1_797_739_200_000, "2026/12/20 04:00:00.000"),
            (4_102_444_799_999, "2099/12/31 23:59:59.999"),
        ];
        for (millis, expected) in cases {
            assert_eq!(
                date(SystemTime::UNIX_EPOCH + Duration::from_millis(millis)),
                expected
            );
        }
    }
}
