//! SOFATracer's comma-separated log format (`json_format_output=false`). The SOFARPC variant is
//! that of its commercial edition, and [`lines`] writes it. Source:
//! sofastack/sofa-tracer:tracer-core/.../middleware/parent/AbstractDigestSpanEncoder.java,
//! .../reporter/stat/AbstractSofaTracerStatisticReporter.java

use crate::Digest;
#[cfg(doc)]
use crate::lines;

/// Columns at the start of every digest log line.
const COMMON: [&str; 8] = [
    "time",
    "local.app",
    "traceId",
    "spanId",
    "span.kind",
    "result.code",
    "current.thread.name",
    "time.cost.milliseconds",
];
/// Columns at the end of every digest log line.
const BAGGAGE: [&str; 2] = [SYSTEM, BUSINESS];

/// Plugin-specific columns between the common columns and the baggage, by file name prefix.
const PLUGINS: [(&str, &[&str]); 7] = [
    (
        "dubbo-client",
        &[
            "protocol",
            "service",
            "method",
            "invoke.type",
            "remote.host",
            "remote.port",
            "local.host",
            "client.serialize.time",
            "client.deserialize.time",
            "req.size.bytes",
            "resp.size.bytes",
            "error",
        ],
    ),
    (
        "dubbo-server",
        &[
            "protocol",
            "service",
            "method",
            "invoke.type",
            "remote.host",
            "remote.port",
            "local.host",
        ],
    ),
    (
        "httpclient",
        &[
            "request.url",
            "method",
            "req.size.bytes",
            "resp.size.bytes",
            "remote.app",
        ],
    ),
    (
        "okhttp",
        &[
            "request.url",
            "method",
            "result.code",
            "req.size.bytes",
            "resp.size.bytes",
            "remote.app",
        ],
    ),
    (
        "resttemplate",
        &["request.url", "method", "req.size.bytes", "resp.size.bytes"],
    ),
    (
        "spring-mvc",
        &[
            "request.url",
            "method",
            "req.size.bytes",
            "resp.size.bytes",
            "error",
        ],
    ),
    ("redis", &["method"]),
];

/// Columns of SOFARPC's digest logs, by file name prefix. Unnamed columns are ignored.
const RPC: [(&str, &[&str]); 2] = [
    (
        "rpc-client",
        &[
            "time",
            "local.app",
            "traceId",
            "spanId",
            "service",
            "method",
            "protocol",
            "invoke.type",
            "remote.ip",
            "remote.app",
            "remote.zone",
            "remote.idc",
            "remote.city",
            "user.id",
            "result.code",
            "req.size",
            "resp.size",
            "client.elapse.time",
            "client.conn.time",
            "req.serialize.time",
            "",
            "current.thread.name",
            "router.record",
            "",
            "",
            "",
            "local.client.ip",
            "local.client.port",
            "",
            "",
            "",
            SYSTEM,
            BUSINESS,
            "phase.time.cost",
            "special.time.mark",
        ],
    ),
    (
        "rpc-server",
        &[
            "time",
            "local.app",
            "traceId",
            "spanId",
            "service",
            "method",
            "protocol",
            "invoke.type",
            "remote.ip",
            "remote.app",
            "remote.zone",
            "remote.idc",
            "biz.impl.time",
            "resp.serialize.time",
            "current.thread.name",
            "result.code",
            "",
            "",
            "server.pool.wait.time",
            SYSTEM,
            BUSINESS,
        ],
    ),
];
const SYSTEM: &str = "sys.baggage";
const BUSINESS: &str = "biz.baggage";

/// A digest log line in comma-separated format.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct CommaDigest(Vec<String>);

impl CommaDigest {
    /// Parses a line.
    ///
    /// # Errors
    ///
    /// Fails if the line has too few columns or lacks the trace or span ID.
    pub fn read(line: &str) -> Result<Self, String> {
        let parts: Vec<String> = line.split(',').map(str::to_owned).collect();
        let columns_min = COMMON.len() + BAGGAGE.len();
        if parts.len() < columns_min {
            return Err(format!(
                "found {} columns, expected at least {columns_min}",
                parts.len()
            ));
        }

        if parts[2].is_empty() || parts[3].is_empty() {
            Err("missing trace ID or span ID".to_owned())
        } else {
            Ok(Self(parts))
        }
    }

    /// Formats the line, including its line terminator.
    pub fn write(&self) -> String {
        self.0.join(",") + "\r\n"
    }

    /// Converts the line to named tags. The file name determines the column names.
    pub fn to_digest(&self, file: &str) -> Digest {
        let rpc = RPC.iter().find(|(name, _)| file.starts_with(name));
        if let Some((name, names)) = rpc {
            return self.to_rpc_digest(name, names);
        }

        let plugin = PLUGINS.iter().find(|(name, _)| file.starts_with(name));
        let names = plugin.map_or(&[][..], |(_, names)| *names);
        let last = self.0.len() - BAGGAGE.len();
        let common = COMMON.iter().zip(&self.0);
        // URLs may contain unescaped commas, so the plugin columns cannot always be identified.
        let plugin_columns = &self.0[COMMON.len()..last];
        let plugin_columns = names
            .iter()
            .zip(plugin_columns)
            .filter(|_| plugin_columns.len() >= names.len());
        let tags = common
            .chain(plugin_columns)
            .filter(|(_, value)| !value.is_empty() && *value != "null");

        let mut digest = Digest::default();
        for (name, value) in tags {
            digest.set_parsed_field(name, value.clone());
        }
        digest.baggage = self.0[last..].concat();
        digest
    }

    fn to_rpc_digest(&self, file: &str, names: &[&str]) -> Digest {
        let mut digest = Digest::default();
        let named = names.iter().zip(&self.0);
        for (name, value) in named.filter(|(name, value)| !name.is_empty() && !value.is_empty()) {
            let value = value.replace("%2C", ",");
            match *name {
                SYSTEM | BUSINESS => digest.baggage += &value,
                // The JSON form has no units.
                name if name.ends_with(".time") || name.ends_with(".size") => {
                    let number = value.trim_end_matches(|unit: char| !unit.is_ascii_digit());
                    digest.set_parsed_field(name, number.to_owned());
                }
                name => digest.set_parsed_field(name, value),
            }
        }

        let kind = file.trim_start_matches("rpc-");
        digest.set_parsed_field("span.kind", kind.to_owned());
        digest
    }
}

/// A statistics log line in comma-separated format: time, key, call count, total duration and
/// result.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct CommaStatistic {
    /// Local time at which the line was written.
    pub time: String,
    /// Aggregation key: the application, the call target and the method.
    pub key: Vec<String>,
    /// Number of calls.
    pub calls: u64,
    /// Total duration of the calls, in milliseconds.
    pub total_ms: u64,
    /// `Y` if the calls succeeded, otherwise `N`.
    pub success: String,
    /// `T` for a load test, otherwise `F`. SOFARPC appends the zone: `F,GZ00A`.
    pub load_test: String,
}

impl CommaStatistic {
    /// Parses a line.
    ///
    /// # Errors
    ///
    /// Fails if the line has too few columns or an invalid number.
    pub fn read(line: &str) -> Result<Self, String> {
        let parts: Vec<&str> = line.split(',').collect();
        let (parts, zone) = match &parts[..] {
            [parts @ .., zone] if matches!(parts, [.., "Y" | "N", "T" | "F"]) => {
                (parts, format!(",{zone}"))
            }
            parts => (parts, String::new()),
        };

        let [time, key @ .., calls, total_ms, success, load_test] = parts else {
            return Err(format!(
                "found {} columns, expected at least 5",
                parts.len()
            ));
        };

        let number = |text: &str| {
            text.parse::<u64>()
                .map_err(|error| format!("{text:?}: {error}"))
        };
        Ok(Self {
            time: (*time).to_owned(),
            key: key.iter().map(ToString::to_string).collect(),
            calls: number(calls)?,
            total_ms: number(total_ms)?,
            success: (*success).to_owned(),
            load_test: (*load_test).to_owned() + &zone,
        })
    }

    /// Formats the line, including its line terminator.
    pub fn write(&self) -> String {
        let Self {
            time,
            key,
            calls,
            total_ms,
            success,
            load_test,
        } = self;
        // A key with no parts must be written differently from a key with one empty part.
        let key: String = key.iter().map(|part| format!(",{part}")).collect();
        format!("{time}{key},{calls},{total_ms},{success},{load_test}\r\n")
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Recorded from the Apache HttpClient plugin 3.1.9: two successful calls with a status 500
    /// between them.
    const DIGESTS: &str = include_str!("../tests/tracelog/httpclient-digest.log");
    const STATISTICS: &str = include_str!("../tests/tracelog/httpclient-stat.log");

    #[test]
    fn recorded_lines_round_trip() {
        let written = |line| CommaDigest::read(line).unwrap().write();
        assert_eq!(DIGESTS.lines().map(written).collect::<String>(), DIGESTS);
        let written = |line| CommaStatistic::read(line).unwrap().write();
        assert_eq!(
            STATISTICS.lines().map(written).collect::<String>(),
            STATISTICS
        );
        assert_eq!(
            (DIGESTS.lines().count(), STATISTICS.lines().count()),
            (3, 3)
        );
    }

    /// Examples from the vendor's manual, which masks parts of the IDs and times:
    /// help.aliyun.com/document_detail/152625.html.
    #[test]
    fn lines_of_sofarpc_become_spans() {
        for (file, line, duration_ms) in [
            (
                "rpc-client-digest.log",
                "2024-05-29 12:31:18.522,bff-account,0a65******6634,0.1,com.x.PointQueryService:1.0,getPoint,bolt,sync,127.0.0.1:12200,point-center,,,,,00,1002B,166B,4ms,0ms,0ms,4ms,SOFA-SEV-REST-BIZ-8341-89-T6,REGISTRY,,,,127.0.0.1,50286,,,,version=blue&,,R1=-1&R2=12&R3=110&R4=-1&R5=74/52&,171******8521,",
                4,
            ),
            (
                "rpc-server-digest.log",
                "2021-09-27 16:43:59.096,myserver-app,1ecee1741632732******410896596,0,com.x.SampleService:1.0,hello,bolt,,127.0.0.1,myclient-app,,,1ms,0ms,SOFA-SEV-BOLT-BIZ-12201-9-T20,00,,,0ms,,",
                1,
            ),
        ] {
            let read = CommaDigest::read(line).unwrap();
            assert_eq!(read.write().trim_end(), line);
            let span = read.to_digest(file).to_span().unwrap();
            let span = &span.scope_spans[0].spans[0];
            assert_eq!(span.duration_ns(), duration_ms * 1_000_000);
            assert!(!span.is_error());
        }
    }

    #[test]
    fn a_statistic_may_have_no_key() {
        for line in ["now,3,343,Y,F\r\n", "now,,3,343,Y,F\r\n"] {
            let read = CommaStatistic::read(line.trim_end()).unwrap();
            assert_eq!(read.write(), line);
        }
    }

    #[test]
    fn recorded_lines_become_spans() {
        let spans = DIGESTS.lines().map(|line| {
            let digest = CommaDigest::read(line).unwrap();
            let mut spans = digest.to_digest("httpclient-digest.log").to_span().unwrap();
            assert_eq!(spans.resource.take().unwrap().service(), "shop");
            spans.scope_spans.remove(0).spans.remove(0)
        });

        let spans = spans.map(|span| (span.name.clone(), span.duration_ns(), span.is_error()));
        let ms = 1_000_000;
        let wanted = [("GET", 1_449, false), ("GET", 5, true), ("POST", 11, false)]
            .map(|(name, duration_ms, has_failed)| (name.to_owned(), duration_ms * ms, has_failed));
        assert_eq!(spans.collect::<Vec<_>>(), wanted);
    }

    #[test]
    fn malformed_lines_are_rejected() {
        for malformed in ["", "a,b", "time,shop,,0,client,200,main,1ms,,"] {
            assert!(CommaDigest::read(malformed).is_err(), "{malformed}");
        }
        for malformed in ["", "time,key,x,1,Y,F", "time,1,Y,F"] {
            assert!(CommaStatistic::read(malformed).is_err(), "{malformed}");
        }
    }
}
