//! MOSN's access log (`mosn/mosn:pkg/types/accesslog.go`, `pkg/log/accesslog.go`) and digest log,
//! with one line per request.

mod digest;

pub(crate) use digest::{DigestLogs, TRACE_ID_HEADER};

use std::fs::OpenOptions;
use std::io::{ErrorKind, Write as _};
use std::net::SocketAddr;
use std::path::Path;
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering::Relaxed};
use std::sync::mpsc::{Receiver, SyncSender, TrySendError, sync_channel};
use std::thread;
use std::time::{Duration, SystemTime};

use diwan_wire_calendar::{Date, DateTime};

use crate::config::Section;
use crate::request::Request;
use crate::route::{Scope, Variable};

const FORMAT_DEFAULT: &str = "%start_time% %trace_id%  %connection_id% %upstream_connection_id% %request_received_duration% \
    %response_received_duration% %bytes_sent% %bytes_received% %protocol% %response_code% %duration% %response_flag% \
    %response_code% %upstream_local_address% %downstream_local_address% %downstream_remote_address% %upstream_host%";
/// Maximum number of lines queued for writing. Further lines are counted and dropped, so that
/// requests never wait for the disk.
const QUEUED_LINES_MAX: usize = 16 << 10;
/// Maximum number of lines per write.
const BATCH_MAX: usize = 1024;

/// An access or digest log of a listener. Cheap to clone.
#[derive(Clone, Debug)]
pub(crate) struct AccessLog {
    log_format: Arc<LogFormat>,
    lines: SyncSender<String>,
    dropped: Arc<AtomicU64>,
}

#[derive(Debug)]
enum LogFormat {
    Access(Vec<FormatPart>),
    Digest(digest::CallSide),
}

#[derive(Debug)]
enum FormatPart {
    Text(String),
    Variable(Variable),
}

/// Data collected for the log lines of an in-flight request.
#[derive(Debug)]
pub(crate) struct AccessLogEntry {
    logs: Arc<[AccessLog]>,
    started: SystemTime,
    digest_headers: Vec<(&'static str, String)>,
    /// The value of each variable in the formats of `logs`.
    values: Vec<Option<String>>,
    protocol: &'static str,
    peer: SocketAddr,
    pub(crate) bytes_received: u64,
    pub(crate) bytes_sent: u64,
    pub(crate) host: Option<String>,
    pub(crate) cluster: Option<String>,
}

impl AccessLog {
    pub(crate) fn read(section: &Section<'_>) -> Option<Self> {
        let path = section.required_text("log_path")?.to_owned();
        let log_format = LogFormat::Access(parse_format(section));
        let log = Self::start(path, log_format);
        log.map_err(|error| section.error("log_path", error.to_string()))
            .ok()
    }

    /// Starts the log's writer thread.
    fn start(path: String, log_format: LogFormat) -> std::io::Result<Self> {
        let (lines, queued) = sync_channel(QUEUED_LINES_MAX);
        let dropped = Arc::<AtomicU64>::default();
        let log = Self {
            log_format: Arc::new(log_format),
            lines,
            dropped: dropped.clone(),
        };
        let writer = thread::Builder::new().name("access-log".into());
        writer.spawn(move || write_lines(&path, &queued, &dropped))?;
        Ok(log)
    }
}

fn parse_format(section: &Section<'_>) -> Vec<FormatPart> {
    let format = section.text("log_format");
    let mut parts = Vec::new();
    // Variable names are enclosed in `%`, so they have the odd indexes.
    for (index, word) in format.unwrap_or(FORMAT_DEFAULT).split('%').enumerate() {
        if index % 2 == 0 {
            parts.push(FormatPart::Text(word.to_owned()));
            continue;
        }

        let variable = Variable::parse(word);
        if variable.is_none() && format.is_some() {
            section.note("log_format", format!("unknown variable {word:?} prints -"));
        }
        parts.push(FormatPart::Variable(variable.unwrap_or(Variable::Unknown)));
    }
    parts
}

/// Writes queued lines. Reopens the file for each batch, so that it can be rotated at any time.
fn write_lines(path: &str, queued: &Receiver<String>, dropped: &AtomicU64) {
    while let Ok(first) = queued.recv() {
        let mut text = first;
        for line in queued.try_iter().take(BATCH_MAX) {
            text.push_str(&line);
        }

        let written = if matches!(path, "stdout" | "/dev/stdout") {
            std::io::stdout().write_all(text.as_bytes())
        } else {
            let open = || OpenOptions::new().create(true).append(true).open(path);
            let file = match open() {
                Err(error) if error.kind() == ErrorKind::NotFound => {
                    let directory = Path::new(path).parent().unwrap_or(Path::new("."));
                    std::fs::create_dir_all(directory).and_then(|()| open())
                }
                file => file,
            };
            file.and_then(|mut file| file.write_all(text.as_bytes()))
        };

        if let Err(error) = written {
            tracing::warn!(path, %error, "failed to write the access log");
        }

        let dropped = dropped.swap(0, Relaxed);
        if dropped > 0 {
            tracing::warn!(
                path,
                dropped,
                "dropped access log lines because the disk is too slow"
            );
        }
    }
}

impl LogFormat {
    fn variables(&self) -> impl Iterator<Item = &Variable> {
        let parts = match self {
            Self::Access(parts) => &parts[..],
            Self::Digest(_) => &[],
        };
        parts.iter().filter_map(|part| match part {
            FormatPart::Variable(variable) => Some(variable),
            FormatPart::Text(_) => None,
        })
    }
}

impl AccessLogEntry {
    /// Starts the log entry of a request. Copies the values that the formats of `logs` use, because
    /// the entry is written only when the request has ended.
    pub(crate) fn new(
        logs: &Arc<[AccessLog]>,
        protocol: &'static str,
        request: &dyn Request,
    ) -> Self {
        let has_digest = logs
            .iter()
            .any(|log| matches!(*log.log_format, LogFormat::Digest(_)));
        let digest_headers = digest::HEADERS
            .into_iter()
            .filter(|_| has_digest)
            .filter_map(|name| Some((name, escape_control_chars(&request.header(name)?))));
        let variables = logs.iter().flat_map(|log| log.log_format.variables());

        let mut entry = Self {
            logs: logs.clone(),
            started: SystemTime::now(),
            digest_headers: digest_headers.collect(),
            values: vec![None; variables.count()],
            protocol,
            peer: request.peer(),
            bytes_received: request.body_bytes(),
            bytes_sent: 0,
            host: None,
            cluster: None,
        };
        entry.capture(Scope::for_request(request));
        entry
    }

    /// Copies the variables that have had no value so far.
    pub(crate) fn capture(&mut self, scope: Scope<'_>) {
        let variables = self.logs.iter().flat_map(|log| log.log_format.variables());
        for (variable, value) in variables.zip(&mut self.values) {
            if value.is_none() {
                *value = variable
                    .evaluate(scope)
                    .map(|text| escape_control_chars(&text));
            }
        }
    }

    /// Writes the log lines of a finished request.
    pub(crate) fn write(self, code: u16, failed: bool, duration: Duration) {
        let mut captured_values = self.values.iter();
        let mut write_variable = |line: &mut String, variable: &Variable| {
            let or_dash = |text: Option<&String>| text.map_or("-", String::as_str).to_owned();
            let captured = captured_values.next().and_then(Option::as_ref);
            *line += &match variable {
                Variable::Duration => format!("{duration:?}"),
                Variable::RequestDuration => "0s".to_owned(),
                Variable::BytesSent => self.bytes_sent.to_string(),
                Variable::BodyBytes => self.bytes_received.to_string(),
                Variable::ResponseCode => code.to_string(),
                Variable::HasFailed => failed.to_string(),
                Variable::UpstreamHost => or_dash(self.host.as_ref()),
                Variable::Cluster => or_dash(self.cluster.as_ref()),
                _ => or_dash(captured),
            };
        };

        for log in &*self.logs {
            let mut line = String::with_capacity(200);
            match &*log.log_format {
                LogFormat::Digest(side) => {
                    digest::write_digest(&mut line, *side, &self, code, duration)
                }
                LogFormat::Access(parts) => parts.iter().for_each(|part| match part {
                    FormatPart::Text(text) => line.push_str(text),
                    FormatPart::Variable(variable) => write_variable(&mut line, variable),
                }),
            }

            line.push('\n');
            if let Err(TrySendError::Full(_)) = log.lines.try_send(line) {
                log.dropped.fetch_add(1, Relaxed);
            }
        }
    }
}

/// Escapes control characters, so that untrusted input cannot inject log lines.
pub(crate) fn escape_control_chars(text: &str) -> String {
    let mut line = String::with_capacity(text.len());
    for character in text.chars() {
        if character.is_control() {
            line.extend(character.escape_default())
        } else {
            line.push(character)
        }
    }
    line
}

/// Formats a time as `2006/01/02 15:04:05.000`, in UTC.
pub(crate) fn format_timestamp(time: SystemTime) -> String {
    let date_time = DateTime::from_unix_ms(diwan_core_clock::since_epoch(time).as_millis() as i64);
    let Date { year, month, day } = date_time.date;
    format!("{year}/{month:02}/{day:02} {}", date_time.time())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn control_characters_in_headers_are_escaped() {
        assert_eq!(
            escape_control_chars("a\r\nforged \u{1b}[1m\tb"),
            "a\\r\\nforged \\u{1b}[1m\\tb"
        );
    }

    #[test]
    fn timestamps_are_formatted_in_utc() {
        let cases = [
            (0, "1970/01/01 00:00:00.000"),
            (951_827_696_789, "2000/02/29 12:34:56.789"),
            (1_797_739_200_000, "2026/12/20 04:00:00.000"),
            (4_102_444_799_999, "2099/12/31 23:59:59.999"),
        ];
        for (millis, expected) in cases {
            assert_eq!(
                format_timestamp(SystemTime::UNIX_EPOCH + Duration::from_millis(millis)),
                expected
            );
        }
    }
}
