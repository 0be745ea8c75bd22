//! Entry points of the fuzz target.

use crate::{CommaDigest, CommaStatistic, Digest, SpanContext};

/// Parses the input as SOFATracer log lines and trace headers, and checks that parsed lines survive
/// a round trip.
pub fn fuzz_logs(data: &[u8]) {
    let Ok(text) = std::str::from_utf8(data) else {
        return;
    };

    for line in text.lines() {
        if let Ok(digest) = Digest::read(line) {
            let _ = digest.to_span();
            let reparsed = Digest::read(&digest.write());
            assert!(reparsed.is_ok_and(|reparsed| reparsed.trace == digest.trace));
        }

        if let Ok(digest) = CommaDigest::read(line) {
            assert_eq!(digest.write().strip_suffix("\r\n"), Some(line));
            for file in [
                "spring-mvc-digest.log",
                "rpc-client-digest.log",
                "rpc-server-digest.log",
            ] {
                let _ = digest.to_digest(file).to_span();
            }
        }

        if let Ok(statistic) = CommaStatistic::read(line) {
            let written = statistic.write();
            let reparsed = CommaStatistic::read(written.strip_suffix("\r\n").unwrap_or_default());
            assert_eq!(reparsed, Ok(statistic));
        }

        // The line is the value of every header. Parsing and writing the context must not panic.
        let header = |_: &str| Some(line);
        for context in [
            SpanContext::from_text(line),
            SpanContext::from_http(header),
            SpanContext::from_bolt(header),
            SpanContext::from_text_map(header),
        ] {
            let context = context.unwrap_or_default().child();
            let _ = (
                context.to_text(),
                context.to_any_http(),
                context.to_bolt("a"),
            );
            let _ = context.to_triple("a");
        }
    }
}

/// Returns the seed corpus.
pub fn seeds() -> Vec<Vec<u8>> {
    let recorded = include_str!("../tests/tracelog/rpc-digest.log").lines();
    let lines = recorded.chain([
        "2026-12-20 05:28:57.236,shop,c0000202179774453518410027771,0.1,client,200,main,12ms,http://a/b,GET,0,11,,,",
        "2026-12-20 05:28:57.236,shop,http://a/b,GET,3,343,Y,F",
        "tcid=c0000202&spid=0.1&pspid=0&sample=true&_sys_mark=T&customer=vip%3D1&",
        "00-4bf92f3577b34da6a3ce929d0e0e4736-00f067aa0ba902b7-01",
    ]);
    lines.map(|line| line.as_bytes().to_vec()).collect()
}
