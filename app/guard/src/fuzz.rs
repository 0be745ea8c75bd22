//! Entry points of the fuzz targets.

use crate::Timeline;
use crate::rule::Rules;

/// Parses `data` as rules and as a timeline. Plays the timeline if it is short.
pub fn fuzz_rules(data: &[u8]) {
    let Ok(text) = std::str::from_utf8(data) else {
        return;
    };
    if let Ok((rules, _)) = Rules::parse_lenient(text) {
        crate::Guard::default().set_rules(rules);
    }
    if let Ok(timeline) = Timeline::parse(text)
        && timeline.calls() < 1_000
    {
        let _ = timeline.play();
    }
}

/// Returns the seed corpus.
pub fn seeds() -> Vec<Vec<u8>> {
    let timelines = include_str!("../tests/timelines/named.jsonl").lines();
    timelines.map(|line| line.as_bytes().to_vec()).collect()
}
