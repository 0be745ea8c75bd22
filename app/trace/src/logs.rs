//! Writes digest and statistics logs in SOFATracer's file layout, for existing log collectors.
//! Source: sofastack/sofa-tracer:tracer-core/.../appender/file/TimedRollingFileAppender.java,
//! .../reporter/stat

use std::collections::{BTreeMap, HashMap};
use std::fs::{File, OpenOptions};
use std::io::{self, Write as _};
use std::path::{Path, PathBuf};
use std::sync::{Arc, OnceLock};

use jiff::Timestamp;
use jiff::civil::DateTime;
use jiff::tz::{Offset, TimeZone};

use crate::digest::{sort_in_java_order, write_field};
use crate::lines::{DigestFormatter, LogFormat, write_column};
use crate::tracer::{Ended, Kind, ResultCode, method_name};

/// Number of days for which rotated files are kept.
const RETENTION_DAYS: i64 = 7;
const STATISTICS_MS: u64 = 60_000;
/// Size at which buffered lines are written. Growing the buffer further would cost more than
/// writing it.
const BUFFER_BYTES: usize = 64 << 10;

/// Aggregation key of the statistics log. Each key has separate sums per calling application.
#[derive(PartialEq, Eq, Hash)]
struct StatisticsKey {
    kind: Kind,
    is_load_test: bool,
    is_success: bool,
    service: Arc<str>,
    method: Arc<str>,
}

#[derive(Default)]
struct CallTotals {
    calls: u64,
    ms: u64,
}

pub(crate) struct LogWriter {
    directory: PathBuf,
    application: String,
    lines: DigestFormatter,
    files: BTreeMap<PathBuf, (File, String)>,
    statistics: HashMap<StatisticsKey, Vec<(Box<str>, CallTotals)>, foldhash::fast::RandomState>,
    counted_ms: u64,
}

/// Returns the local time zone, from `TZ` or `/etc/localtime`.
fn local_time_zone() -> TimeZone {
    let named = std::env::var("TZ")
        .ok()
        .and_then(|name| parse_time_zone(&name));
    let local = || TimeZone::tzif("local", &std::fs::read("/etc/localtime").ok()?).ok();
    named.or_else(local).unwrap_or(TimeZone::UTC)
}

/// Parses a `TZ` value: a name such as `Asia/Shanghai`, optionally preceded by a colon, or a rule
/// such as `CST-8` (POSIX, section 8.3).
fn parse_time_zone(name: &str) -> Option<TimeZone> {
    // These logs follow Java, where `GMT+8` is east of Greenwich. In POSIX it is west.
    if let Some(hours) = name
        .strip_prefix("GMT")
        .and_then(|hours| hours.parse().ok())
    {
        return Offset::from_hours(hours).ok().map(TimeZone::fixed);
    }
    let named = TimeZone::get(name.trim_start_matches(':'));
    named.or_else(|_| TimeZone::posix(name)).ok()
}

/// Parses a SOFATracer timestamp into nanoseconds since the Unix epoch.
pub(crate) fn parse_local_timestamp(text: &str) -> Option<u64> {
    static ZONE: OnceLock<TimeZone> = OnceLock::new();
    let time = DateTime::strptime("%Y-%m-%d %H:%M:%S%.f", text).ok()?;
    let time = ZONE
        .get_or_init(local_time_zone)
        .to_ambiguous_timestamp(time);
    u64::try_from(time.compatible().ok()?.as_nanosecond()).ok()
}

impl LogWriter {
    pub(crate) fn new(directory: PathBuf, application: String) -> Self {
        Self {
            directory,
            lines: DigestFormatter::new(application.clone(), local_time_zone()),
            application,
            files: BTreeMap::new(),
            statistics: HashMap::default(),
            counted_ms: 0,
        }
    }

    fn local_time(&self, ns: u64) -> DateTime {
        let time = Timestamp::from_nanosecond(ns.into()).unwrap_or_default();
        self.lines.zone.to_datetime(time)
    }

    pub(crate) fn write(
        &mut self,
        spans: &[Ended],
        now_ns: u64,
        format: LogFormat,
    ) -> io::Result<()> {
        let now = self.local_time(now_ns);
        let mut lines: HashMap<(Kind, bool), String, foldhash::fast::RandomState> =
            HashMap::default();

        // SOFATracer does not log internal spans.
        for ended in spans.iter().filter(|span| span.kind != Kind::Internal) {
            let is_load_test = ended.context.is_load_test();
            let text = lines.entry((ended.kind, is_load_test)).or_default();
            self.lines.append_line(text, ended, format);
            if text.len() > BUFFER_BYTES {
                self.append(is_load_test, &digest_log_name(ended.kind), text, &now)?;
                text.clear();
            }
            self.add_to_statistics(ended, is_load_test);
        }

        for ((kind, is_load_test), text) in lines {
            self.append(is_load_test, &digest_log_name(kind), &text, &now)?;
        }

        let now_ms = now_ns / 1_000_000;
        if now_ms >= self.counted_ms + STATISTICS_MS {
            self.counted_ms = now_ms;
            self.write_statistics(&now, format)?;
        }
        Ok(())
    }

    /// Makes the next write include the statistics, even if the current minute is not over.
    pub(crate) fn force_statistics(&mut self) {
        self.counted_ms = 0;
    }

    fn add_to_statistics(&mut self, ended: &Ended, is_load_test: bool) {
        let key = StatisticsKey {
            kind: ended.kind,
            is_load_test,
            is_success: ended.result == ResultCode::Success,
            service: ended.service.clone(),
            method: ended.method.clone(),
        };

        let callers = self.statistics.entry(key).or_default();
        let caller = ended.context.caller();
        let index = callers
            .iter()
            .position(|(name, _)| **name == *caller)
            .unwrap_or_else(|| {
                callers.push((caller.into(), CallTotals::default()));
                callers.len() - 1
            });

        let sum = &mut callers[index].1;
        sum.calls += 1;
        sum.ms += ended.record.took().as_millis() as u64;
    }

    fn write_statistics(&mut self, now: &DateTime, format: LogFormat) -> io::Result<()> {
        let time = now.strftime("%Y-%m-%d %H:%M:%S.%3f").to_string();
        let mut files: BTreeMap<(&'static str, bool), Vec<String>> = BTreeMap::new();
        for (key, callers) in std::mem::take(&mut self.statistics) {
            for (caller, sum) in callers {
                let line = match format {
                    LogFormat::Json => self.json_statistic(&time, &key, &caller, &sum),
                    LogFormat::Comma => self.comma_statistic(&time, &key, &caller, &sum),
                };
                let file = files.entry((side_name(key.kind), key.is_load_test));
                file.or_default().push(line);
            }
        }

        for ((side, is_load_test), mut lines) in files {
            lines.sort();
            let name = format!("rpc-{side}-stat.log");
            self.append(is_load_test, &name, &lines.concat(), now)?;
        }
        Ok(())
    }

    fn json_statistic(
        &self,
        time: &str,
        key: &StatisticsKey,
        caller: &str,
        sum: &CallTotals,
    ) -> String {
        let mut tags = vec![
            ("method", method_name(&key.method)),
            ("local.app", &self.application),
        ];
        if key.kind == Kind::Server {
            tags.push(("remote.app", caller));
        }
        tags.push(("service", &key.service));
        sort_in_java_order(&mut tags);

        let mut line = format!("{{\"time\":\"{time}\",\"stat.key\":{{");
        for (index, (name, value)) in tags.into_iter().enumerate() {
            line.push_str(if index == 0 { "" } else { "," });
            write_field(&mut line, name, value);
        }

        let CallTotals { calls, ms } = sum;
        let success = if key.is_success { "Y" } else { "N" };
        line += &format!(
            "}},\"count\":{calls},\"total.cost.milliseconds\":{ms},\"success\":\"{success}\"}}\r\n"
        );
        line
    }

    /// Formats a statistics line: time, caller, callee, service, method, call count, total
    /// milliseconds, success, load test flag and zone. Source:
    /// sofastack/sofa-rpc:tracer/tracer-opentracing/.../log/stat/AbstractRpcStatJsonReporter.java,
    /// `setKey` and `setEnd`
    fn comma_statistic(
        &self,
        time: &str,
        key: &StatisticsKey,
        caller: &str,
        sum: &CallTotals,
    ) -> String {
        let (from, to) = match key.kind {
            Kind::Server => (caller, &*self.application),
            _ => (&*self.application, ""),
        };

        let mut line = String::new();
        for value in [time, from, to, &key.service, method_name(&key.method)] {
            write_column(&mut line, (value, ""));
        }

        let CallTotals { calls, ms } = sum;
        let success = if key.is_success { "Y" } else { "N" };
        let load_test = if key.is_load_test { "T" } else { "F" };
        line + &format!("{calls},{ms},{success},{load_test},\r\n")
    }

    /// Appends to today's file. A file from an earlier day is first renamed with a date suffix.
    fn append(
        &mut self,
        is_load_test: bool,
        name: &str,
        text: &str,
        now: &DateTime,
    ) -> io::Result<()> {
        let directory = if is_load_test {
            self.directory.join("shadow")
        } else {
            self.directory.clone()
        };

        let path = directory.join(name);
        let today = now.strftime("%Y-%m-%d").to_string();
        if self.files.get(&path).is_none_or(|(_, day)| *day != today) {
            std::fs::create_dir_all(&directory)?;
            let day = self.day_of_content(&path);
            if let Some(day) = day.filter(|day| *day != today) {
                std::fs::rename(&path, dated_path(&path, &day))?;
                self.remove_old(&path, now);
            }

            let file = OpenOptions::new().create(true).append(true).open(&path)?;
            self.files.insert(path.clone(), (file, today));
        }

        match self.files.get_mut(&path) {
            Some((file, _)) => file.write_all(text.as_bytes()),
            None => Ok(()),
        }
    }

    /// Returns the day to which the lines of the file at `path` belong, if it exists.
    fn day_of_content(&self, path: &Path) -> Option<String> {
        let modified = std::fs::metadata(path).and_then(|metadata| metadata.modified());
        let modified = Timestamp::try_from(modified.ok()?).ok()?;

        // The last lines of a day may be written after midnight, so prefer the day on which this
        // process opened the file.
        Some(match self.files.get(path) {
            Some((_, opened_day)) => opened_day.clone(),
            None => self
                .lines
                .zone
                .to_datetime(modified)
                .strftime("%Y-%m-%d")
                .to_string(),
        })
    }

    fn remove_old(&self, path: &Path, now: &DateTime) {
        // Check a range of days, because the application may not have run every day.
        for days in RETENTION_DAYS..RETENTION_DAYS + 60 {
            if let Ok(day) = now.checked_sub(jiff::Span::new().days(days)) {
                let _ =
                    std::fs::remove_file(dated_path(path, &day.strftime("%Y-%m-%d").to_string()));
            }
        }
    }
}

fn dated_path(path: &Path, day: &str) -> PathBuf {
    let mut name = path.as_os_str().to_owned();
    name.push(format!(".{day}"));
    name.into()
}

fn digest_log_name(kind: Kind) -> String {
    format!("rpc-{}-digest.log", side_name(kind))
}

fn side_name(kind: Kind) -> &'static str {
    match kind {
        Kind::Client => "client",
        Kind::Server => "server",
        Kind::Internal => "internal",
    }
}

#[cfg(test)]
mod tests {
    use std::time::Duration;

    use diwan_core_call::{Outcome, Record};

    use super::*;
    use crate::{CallDetails, CommaDigest, CommaStatistic, Digest, SpanContext};

    fn client_span(text: &str, result: ResultCode) -> Ended {
        Ended {
            context: Arc::new(SpanContext::from_text(text).unwrap()),
            kind: Kind::Client,
            service: "x.Teller:1.0".into(),
            method: "x.Teller#pay(long)".into(),
            record: Record {
                began_ns: 1_797_744_535_184_000_000,
                ended_ns: 1_797_744_537_235_000_000,
                outcome: match result {
                    ResultCode::Success => Outcome::Done,
                    _ => Outcome::Failed,
                },
            },
            result,
            remote: "127.0.0.1:34411".parse().ok(),
        }
    }

    #[test]
    fn time_zone_is_parsed_in_several_notations() {
        for name in ["Asia/Shanghai", ":Asia/Shanghai", "CST-8", "GMT+8"] {
            let offset = parse_time_zone(name)
                .unwrap()
                .to_offset(Timestamp::UNIX_EPOCH);
            assert_eq!(offset, jiff::tz::offset(8), "{name}");
        }
    }

    fn server_span() -> Ended {
        let header = |key: &str| match key {
            "rpc_trace_context.sofaTraceId" => Some("c2"),
            "rpc_trace_context.sofaCallerApp" => Some("gate"),
            _ => None,
        };
        Ended {
            context: Arc::new(SpanContext::from_bolt(header).unwrap()),
            kind: Kind::Server,
            ..client_span("tcid=c2&spid=0&", ResultCode::Success)
        }
    }

    fn with_details(ended: Ended) -> Ended {
        let micros = |us| Some(Duration::from_micros(us));
        let details = CallDetails {
            route: "DIRECT",
            thread: "main".into(),
            local: "127.0.0.1:35350".parse().ok(),
            request_bytes: Some(819),
            response_bytes: Some(176),
            filters: micros(144),
            selection: micros(37),
            connection: micros(0),
            queue: micros(25_000),
            method: micros(32_627),
            serialization: micros(128),
            deserialization: micros(2_051_703),
            ..CallDetails::here("sync")
        };
        ended.context.set_call_details(Some(details.into()));
        ended
    }

    #[test]
    fn logs_rotate_daily_and_old_files_are_deleted() {
        const DAY_NS: u64 = 86_400_000_000_000;
        let directory = tempfile::tempdir().unwrap();
        let mut logs = LogWriter::new(directory.path().to_owned(), "shop".into());
        logs.lines.zone = TimeZone::UTC;
        let path = directory.path().join("rpc-server-digest.log");

        for now_ns in [0, 1, RETENTION_DAYS as u64].map(|days| days * DAY_NS + 1) {
            logs.write(&[server_span()], now_ns, LogFormat::default())
                .unwrap();
            let now = std::time::UNIX_EPOCH + Duration::from_nanos(now_ns);
            File::open(&path).unwrap().set_modified(now).unwrap();
        }

        let lines = |path| Some(std::fs::read_to_string(path).ok()?.lines().count());
        let days = ["1970-01-01", "1970-01-02"].map(|day| lines(dated_path(&path, day)));
        assert_eq!((days, lines(path)), ([None, Some(1)], Some(1)));
    }

    /// Logs `calls` and returns the contents of the given files.
    fn write_and_read_logs(calls: &[Ended], format: LogFormat, files: &[&str]) -> Vec<String> {
        let directory = tempfile::tempdir().unwrap();
        let mut logs = LogWriter::new(directory.path().to_owned(), "shop".into());
        logs.lines.zone = TimeZone::UTC;
        logs.write(calls, 1_797_744_537_236_000_000, format)
            .unwrap();
        let read = |name: &&str| std::fs::read_to_string(directory.path().join(name)).unwrap();
        files.iter().map(read).collect()
    }

    /// The expected lines follow the recordings in `tests/tracelog/rpc-digest.log`.
    #[test]
    fn digest_lines_have_all_fields_of_sofatracer() {
        let calls = [
            with_details(client_span(
                "tcid=c0&spid=0&sample=true&",
                ResultCode::Success,
            )),
            with_details(server_span()),
        ];
        let files = ["rpc-client-digest.log", "rpc-server-digest.log"];
        let lines = write_and_read_logs(&calls, LogFormat::Json, &files);
        let client = r#"{"timestamp":"2026-12-20 05:28:57.235","tracerId":"c0","spanId":"0","router.record":"DIRECT","local.client.ip":"127.0.0.1","method":"pay","local.app":"shop","invoke.type":"sync","current.thread.name":"main","protocol":"bolt","special.time.mark":"1797744535184&1797744537235","span.kind":"client","service":"x.Teller:1.0","phase.time.cost":"R1=37&R2=0&R3=144&R4=-1&R5=128/2051703&","result.code":"00","remote.ip":"127.0.0.1:34411","local.client.port":"35350","resp.deserialize.time":"2051","resp.size":"176","client.conn.time":"0","req.size":"819","client.elapse.time":"2051","req.serialize.time":"0","baggage":""}"#;
        let server = r#"{"timestamp":"2026-12-20 05:28:57.235","tracerId":"c2","spanId":"0","server.special.time.mark":"1797744535184&1797744537235","method":"pay","remote.app":"gate","local.app":"shop","server.phase.time.cost":"R10=144&R11=-1&R6=2051703/128&R7=25000&R8=32627&R9=-1&","invoke.type":"sync","current.thread.name":"main","protocol":"bolt","span.kind":"server","service":"x.Teller:1.0","result.code":"00","remote.ip":"127.0.0.1","req.deserialize.time":"2051","resp.size":"176","biz.impl.time":"32","resp.serialize.time":"0","req.size":"819","server.pool.wait.time":"25","baggage":""}"#;
        for (line, wanted) in lines.iter().zip([client, server]) {
            assert_eq!(line, &format!("{wanted}\r\n"));
            assert_eq!(&Digest::read(line).unwrap().write(), line);
        }

        // The keys and their order must match a recorded line.
        let recorded = include_str!("../tests/tracelog/rpc-digest.log");
        let keys = |line: &str| {
            let parts = line.split("\":").map(|part| part.rsplit('"').next());
            parts.flatten().map(str::to_owned).collect::<Vec<_>>()
        };
        for line in [client, server] {
            let matching = recorded
                .lines()
                .find(|candidate| keys(candidate) == keys(line));
            assert!(matching.is_some(), "{line}");
        }
    }

    #[test]
    fn unknown_values_are_omitted_and_load_tests_use_shadow_files() {
        let no_provider = Ended {
            remote: None,
            ..with_details(client_span("tcid=c3&spid=0&", ResultCode::NoProvider))
        };
        let calls = [
            client_span("tcid=c0&spid=0&sample=true&", ResultCode::Success),
            client_span("tcid=c1&spid=0&_sys_mark=T&", ResultCode::Timeout),
            server_span(),
            no_provider,
        ];

        let files = [
            "rpc-client-digest.log",
            "shadow/rpc-client-digest.log",
            "rpc-server-stat.log",
            "rpc-client-stat.log",
        ];
        let files = write_and_read_logs(&calls, LogFormat::Json, &files);

        let line = r#"{"timestamp":"2026-12-20 05:28:57.235","tracerId":"c0","spanId":"0","protocol":"bolt","special.time.mark":"1797744535184&1797744537235","method":"pay","span.kind":"client","local.app":"shop","service":"x.Teller:1.0","invoke.type":"sync","result.code":"00","remote.ip":"127.0.0.1:34411","client.elapse.time":"2051","baggage":""}"#;
        assert_eq!(files[0].lines().next(), Some(line));
        let no_provider_suffix = "\"result.code\":\"04\",\"current.thread.name\":\"main\",\"error\":true,\"baggage\":\"\"}";
        assert!(
            files[0].trim_end().ends_with(no_provider_suffix),
            "{}",
            files[0]
        );
        let end = "\"error\":true,\"baggage\":\"mark=T&\"";
        assert!(files[1].contains(end), "{}", files[1]);
        let caller_statistic = r#""stat.key":{"method":"pay","local.app":"shop","remote.app":"gate","service":"x.Teller:1.0"},"count":1,"#;
        assert!(files[2].contains(caller_statistic), "{}", files[2]);
        let stat = r#"{"time":"2026-12-20 05:28:57.236","stat.key":{"method":"pay","local.app":"shop","service":"x.Teller:1.0"},"count":1,"total.cost.milliseconds":2051,"success":"Y"}"#;
        assert!(
            files[3].lines().any(|candidate| candidate == stat),
            "{}",
            files[3]
        );
    }

    #[test]
    fn comma_format_puts_each_value_in_its_column() {
        let text = "tcid=c0&spid=0.1&_sys_a=b&version=1,2&";
        let calls = [
            with_details(client_span(text, ResultCode::Success)),
            with_details(server_span()),
        ];

        let names = [
            "rpc-client-digest.log",
            "rpc-server-digest.log",
            "rpc-client-stat.log",
            "rpc-server-stat.log",
        ];
        let files = write_and_read_logs(&calls, LogFormat::Comma, &names);

        let wanted = [
            "2026-12-20 05:28:57.235,shop,c0,0.1,x.Teller:1.0,pay,bolt,sync,127.0.0.1:34411,,,,,,00,819B,176B,2051ms,0ms,0ms,2051ms,main,DIRECT,,,,127.0.0.1,35350,,,,a=b&,version=1%2C2&,R1=37&R2=0&R3=144&R4=-1&R5=128/2051703&,1797744535184&1797744537235,\r\n",
            "2026-12-20 05:28:57.235,shop,c2,0,x.Teller:1.0,pay,bolt,sync,127.0.0.1,gate,,,32ms,0ms,main,00,,,25ms,,\r\n",
            "2026-12-20 05:28:57.236,shop,,x.Teller:1.0,pay,1,2051,Y,F,\r\n",
            "2026-12-20 05:28:57.236,gate,shop,x.Teller:1.0,pay,1,2051,Y,F,\r\n",
        ];
        assert_eq!(files, wanted);

        for (file, name) in files.iter().zip(names).take(2) {
            let read = CommaDigest::read(file.trim_end()).unwrap();
            assert_eq!(&read.write(), file);
            let digest = read.to_digest(name);
            assert_eq!(digest.tag("method"), Some("pay"));
            assert!(digest.to_span().is_some(), "{digest:?}");
        }

        for file in &files[2..] {
            let read = CommaStatistic::read(file.trim_end()).unwrap();
            assert_eq!((&read.write(), read.calls), (file, 1));
        }
    }
}
