use std::collections::BTreeMap;
use std::fs;
use std::path::{Path, PathBuf};
use std::pin::pin;
use std::sync::mpsc;
use std::task::{Context, Poll, Waker};

use diwan_core_promql::{Matcher, Operator, Query};
use diwan_storage_tsdb::{Cursor as _, Options, Selection, Store, StoreError};
use diwan_testkit::eventually_async;
use diwan_wire_samples::exposition::{self, Scrape};
use diwan_wire_samples::{Batch, Delta, DropReason, Drops, Sample, key};

const HOUR: i64 = 3_600_000;
const START: i64 = 1_800_000_000_000;

fn test_options(directory: &Path) -> Options {
    Options {
        directory: directory.into(),
        keep_ms: 360 * HOUR,
        bytes_max: 1 << 30,
        series_max: 10_000,
        series_per_job_max: usize::MAX,
        series_per_metric_max: 5_000,
        head_bytes_max: 1 << 30,
    }
}

fn open_store(directory: &Path) -> Store {
    Store::open(test_options(directory), None).unwrap()
}

fn parse_batch(text: &str, time_ms: i64) -> Batch {
    exposition::decode(
        text.as_bytes(),
        Scrape {
            time_ms,
            is_open_metrics: false,
            labels: &[],
            ..Scrape::default()
        },
    )
    .unwrap()
}

async fn append_text(store: &Store, text: &str, now_ms: i64) -> Drops {
    store
        .append(parse_batch(text, now_ms), now_ms)
        .await
        .unwrap()
}

/// Appends until the background work that the time `now_ms` calls for is done.
#[track_caller]
fn wait_for_maintenance(
    store: &Store,
    mut now_ms: i64,
    is_done: impl Fn() -> bool,
) -> impl Future<Output = ()> {
    eventually_async("the store's background work", async move || {
        if is_done() {
            return Ok(());
        }

        now_ms ^= 1 << 14;
        let _ = store.append(Batch::default(), now_ms).await;
        Err(store.size())
    })
}

fn files_with_extension(directory: &Path, extension: &str) -> Vec<PathBuf> {
    let paths = fs::read_dir(directory)
        .unwrap()
        .map(|entry| entry.unwrap().path());
    let mut paths = Vec::from_iter(paths.filter(|path| path.extension().unwrap() == extension));
    paths.sort();
    paths
}

fn select_all() -> Selection {
    Selection::new(&[], i64::MIN..=i64::MAX)
}

/// Returns the values of each selected series, and the warnings.
fn read_series_values(
    store: &Store,
    selection: &Selection,
) -> (BTreeMap<String, Vec<f64>>, Vec<String>) {
    let mut cursor = store.select(selection);
    let mut series = BTreeMap::new();
    let mut previous = String::new();
    while let Some(key) = cursor.key().map(str::to_owned) {
        let mut samples = Vec::new();
        cursor.read(&mut samples);
        assert!(key > previous && samples.is_sorted_by(|left, right| left.time_ms < right.time_ms));
        series.insert(
            key::describe(&key),
            samples.iter().map(|sample| sample.value).collect(),
        );
        previous = key;
        cursor.advance();
    }
    (series, cursor.warnings())
}

/// Writes 300 series once per head, so that the store has `count` heads in all.
async fn fill_heads(store: &Store, directory: &Path, count: i64) {
    for round in 0..count {
        let line = |id: usize| {
            format!(
                "m{}{{id=\"{id}\",odd=\"{}\"}} {round} # {{trace_id=\"{round}\"}} 1\n",
                id % 3,
                ["", "yes"][id % 2]
            )
        };
        let now_ms = START + round * 3 * HOUR;
        append_text(store, &String::from_iter((0..300).map(line)), now_ms).await;
        wait_for_maintenance(store, now_ms, || {
            files_with_extension(directory, "wal").len() == 1
        })
        .await;
    }
}

#[tokio::test]
async fn selections_agree_with_a_scan_in_heads_blocks_and_merged_blocks() {
    let directory = tempfile::tempdir().unwrap();
    let store = open_store(directory.path());
    fill_heads(&store, directory.path(), 15).await;
    wait_for_maintenance(&store, START + 42 * HOUR, || {
        files_with_extension(directory.path(), "block").len() == 3
    })
    .await;
    store.close();

    let store = open_store(directory.path());
    let (everything, warnings) = read_series_values(&store, &select_all());
    assert_eq!(
        (everything.len(), warnings.len(), store.size().samples),
        (300, 0, 4_500)
    );
    assert!(
        everything
            .values()
            .all(|values| values.iter().copied().eq((0..15).map(f64::from)))
    );

    for (query, count) in [
        ("m0", 100),
        ("m1{odd=''}", 50),
        ("m1{odd!=''}", 50),
        ("{id=~'1.',odd!='yes'}", 5),
        ("m2{id!~'.*5|2'}", 89),
        ("m0{id='1'}", 0),
        ("{__name__=~'m[01]',absent=~'.*'}", 200),
    ] {
        let matchers = Query::parse(query).unwrap().selectors().unwrap().remove(0);
        let (series, _) = read_series_values(
            &store,
            &Selection::new(&matchers, START + 33 * HOUR..=START + 42 * HOUR),
        );
        assert_eq!(series.len(), count, "{query}");
        assert!(
            series
                .values()
                .all(|values| *values == [11.0, 12.0, 13.0, 14.0]),
            "{query}"
        );
    }

    let after_m1 = Selection {
        after: "__name__\0m1\0id\0zzz".to_owned(),
        ..select_all()
    };
    assert_eq!(read_series_values(&store, &after_m1).0.len(), 100);

    assert_eq!(
        Vec::from_iter(store.labels(&select_all(), None, 9).0),
        ["__name__", "id", "odd"]
    );
    assert_eq!(store.labels(&select_all(), Some("id"), 299).0.len(), 299);

    let single_series = Selection::new(
        &[Matcher::new("id", Operator::Equal, "7").unwrap()],
        0..=i64::MAX,
    );
    assert_eq!(
        Vec::from_iter(store.labels(&single_series, Some("__name__"), 9).0),
        ["m1"]
    );
    assert_eq!(store.exemplars(&single_series, 99).0.len(), 15);
}

#[tokio::test]
async fn corrupt_block_loses_only_its_own_samples() {
    let directory = tempfile::tempdir().unwrap();
    let store = open_store(directory.path());
    fill_heads(&store, directory.path(), 4).await;
    store.close();

    let path = &files_with_extension(directory.path(), "block")[1];
    let intact = fs::read(path).unwrap();
    let in_footer = intact.len() - 5;
    for position in (0..intact.len()).step_by(211).chain([in_footer]) {
        let mut bytes = intact.clone();
        bytes[position] ^= 0x10;
        fs::write(path, bytes).unwrap();

        let store = open_store(directory.path());
        let any_id = [Matcher::new("id", Operator::Matches, ".+").unwrap()];
        let (series, warnings) = read_series_values(&store, &Selection::new(&any_id, 0..=i64::MAX));
        let incomplete = series
            .values()
            .filter(|values| **values == [0.0, 2.0, 3.0])
            .count();
        let complete = series
            .values()
            .filter(|values| **values == [0.0, 1.0, 2.0, 3.0])
            .count();

        assert_eq!(incomplete + complete, 300, "byte {position}");
        assert_eq!(
            store.size().corrupt,
            u64::from(incomplete > 0),
            "byte {position}"
        );
        assert!(
            incomplete == 0 || !warnings.is_empty() || !path.exists(),
            "byte {position}"
        );
        store.close();
    }

    assert_eq!(files_with_extension(directory.path(), "corrupt").len(), 1);
}

#[tokio::test]
async fn wal_survives_a_torn_end_and_a_corrupt_record() {
    let directory = tempfile::tempdir().unwrap();
    let store = open_store(directory.path());
    for (round, text) in (0..).zip([
        "a 1",
        "lost_in_corruption 1\na 2",
        "c 1\na 3\nlost_in_corruption 2",
        "a 4",
    ]) {
        append_text(&store, text, START + round).await;
    }
    store.close();

    let path = &files_with_extension(directory.path(), "wal")[0];
    let mut bytes = fs::read(path).unwrap();
    let position = bytes
        .windows(4)
        .position(|window| window == b"lost")
        .unwrap();
    bytes[position] ^= 1;
    fs::write(path, &bytes[..bytes.len() - 2]).unwrap();

    let store = open_store(directory.path());
    append_text(&store, "a 5\nd 1", START + 9).await;
    store.close();

    let store = open_store(directory.path());
    let expected = [
        ("a{}", vec![1.0, 3.0, 5.0]),
        ("c{}", vec![1.0]),
        ("d{}", vec![1.0]),
    ];
    assert_eq!(
        read_series_values(&store, &select_all()).0,
        expected
            .map(|(key, values)| (key.to_owned(), values))
            .into()
    );
    assert_eq!(store.size().corrupt, 1);
}

#[tokio::test]
async fn a_crash_before_old_files_are_deleted_duplicates_nothing() {
    let directory = tempfile::tempdir().unwrap();
    let copy = tempfile::tempdir().unwrap();
    let copy_all = |from: &Path, to: &Path| {
        for path in [
            files_with_extension(from, "wal"),
            files_with_extension(from, "block"),
        ]
        .concat()
        {
            fs::copy(&path, to.join(path.file_name().unwrap())).unwrap();
        }
    };

    let store = open_store(directory.path());
    fill_heads(&store, directory.path(), 12).await;
    copy_all(directory.path(), copy.path());
    wait_for_maintenance(&store, START + 36 * HOUR, || {
        files_with_extension(directory.path(), "block").len() == 1
    })
    .await;
    store.close();

    copy_all(copy.path(), directory.path());
    fs::write(directory.path().join("00000013-00000013.tmp"), "half").unwrap();

    let size = open_store(directory.path()).size();
    assert_eq!((size.blocks, size.samples), (1, 3_600));
    assert_eq!(fs::read_dir(directory.path()).unwrap().count(), 2);
}

#[tokio::test]
async fn bad_samples_are_dropped_by_reason_and_the_rest_is_stored() {
    let directory = tempfile::tempdir().unwrap();
    let (sender, tapped) = mpsc::channel();
    let tap = Box::new(move |batch: &Batch| sender.send(batch.sample_count()).unwrap());
    let store = Store::open(
        Options {
            series_max: 4,
            series_per_metric_max: 2,
            ..test_options(directory.path())
        },
        Some(tap),
    )
    .unwrap();

    for (text, reason, message) in [
        (
            "a 1\na 1\na 2".to_owned(),
            DropReason::OutOfOrder,
            "a{}: out of order sample",
        ),
        (
            format!("a 1 {}", START - HOUR),
            DropReason::OutOfOrder,
            "out of order",
        ),
        (
            format!("a 1 {}", START + HOUR),
            DropReason::InFuture,
            "10 minutes ahead",
        ),
        ("b 1 0".to_owned(), DropReason::TooOld, "metrics.keep_hours"),
        (
            "x{i=\"1\"} 1\nx{i=\"2\"} 1\nx{i=\"3\"} 1\nb 1".to_owned(),
            DropReason::SeriesLimit,
            "metrics.series_per_metric_max",
        ),
        (
            "c 1".to_owned(),
            DropReason::SeriesLimit,
            "metrics.series_max",
        ),
    ] {
        let drops = append_text(&store, &text, START).await;
        assert_eq!((drops.count(reason), drops.total()), (1, 1), "{text}");
        assert!(drops.message().unwrap().contains(message), "{drops:?}");
    }

    assert_eq!(Vec::from_iter(tapped.try_iter()), [1, 0, 0, 0, 3, 0]);
    assert_eq!(store.largest_values("__name__", 1), [("x".to_owned(), 2)]);

    // A new head accepts new series again, and still rejects what is too late for the old one.
    let drops = append_text(
        &store,
        &format!("c 1\na 1 {}", START - HOUR),
        START + 2 * HOUR,
    )
    .await;
    assert_eq!((drops.count(DropReason::OutOfOrder), drops.total()), (1, 1));
}

#[tokio::test]
async fn late_samples_are_stored_once_and_survive_a_restart_and_a_new_block() {
    let directory = tempfile::tempdir().unwrap();
    let lines = |seconds: &[i64]| {
        String::from_iter(
            seconds
                .iter()
                .map(|it| format!("a {it} {}\n", START + it * 1_000)),
        )
    };
    let now_ms = START + HOUR;
    let read = |store: &Store| {
        let mut samples = Vec::new();
        store
            .select(&Selection::new(&[], START..=now_ms))
            .read(&mut samples);
        Vec::from_iter(samples.iter().map(|sample| sample.value))
    };
    let expected = [0.0, 300.0, 450.0, 590.0, 600.0];

    let store = open_store(directory.path());
    for seconds in [&[300, 600, 0][..], &[590, 0, 300, 450, 450, 600]] {
        assert_eq!(
            append_text(&store, &lines(seconds), now_ms).await.total(),
            0
        );
    }
    let conflicts = format!("a 7 {START}\na 7 {}", START + 300_000);
    assert_eq!(append_text(&store, &conflicts, now_ms).await.total(), 2);
    assert_eq!((read(&store), store.size().samples), (expected.into(), 5));
    store.close();

    let store = open_store(directory.path());
    assert_eq!(read(&store), expected);
    wait_for_maintenance(&store, now_ms + 3 * HOUR, || store.size().blocks == 1).await;
    assert_eq!(read(&store), expected);
}

#[tokio::test]
async fn an_exemplar_under_the_name_of_a_native_histogram_belongs_to_its_last_bucket() {
    let directory = tempfile::tempdir().unwrap();
    let store = open_store(directory.path());
    let mut batch = parse_batch("h_bucket{job=\"a\",le=\"+Inf\"} 1", START);
    batch.start(&mut [("__name__", "h"), ("job", "a")]);
    batch.push_exemplar(
        &mut [("trace_id", "1")],
        Sample {
            time_ms: START,
            value: 0.5,
        },
    );
    store.append(batch, START).await.unwrap();

    let (exemplars, _) = store.exemplars(&Selection::new(&[], START..=START), 10);
    let names = exemplars
        .iter()
        .map(|(series, _)| key::label(series, "__name__"));
    assert_eq!(Vec::from_iter(names), ["h_bucket"]);
}

#[tokio::test]
async fn a_stale_marker_under_the_name_of_a_native_histogram_ends_only_its_series() {
    let directory = tempfile::tempdir().unwrap();
    let store = open_store(directory.path());
    let ended = [
        r#"h_bucket{job="a", le="+Inf"}"#,
        r#"h_bucket{job="a", le="0.5"}"#,
        r#"h_count{job="a"}"#,
        r#"h_sum{job="a"}"#,
        // This gauge shares its name with a classic histogram.
        r#"g{job="a"}"#,
    ];
    let continued = [
        r#"g_bucket{job="a", le="+Inf"}"#,
        r#"h_bucket{job="a", le="+Inf", path="/"}"#,
        r#"h_bucket{job="b", le="+Inf"}"#,
    ];
    let lines = ended.iter().chain(&continued);
    let page = String::from_iter(lines.map(|series| format!("{series} 1\n")));
    append_text(&store, &page, START).await;

    let mut markers = Batch::default();
    for name in ["h", "g"] {
        markers.start(&mut [("__name__", name), ("job", "a")]);
        markers.push(Sample {
            time_ms: START + 1,
            value: diwan_wire_samples::STALE_MARKER,
        });
    }
    assert_eq!(store.append(markers, START + 1).await.unwrap().total(), 0);

    let (series, _) = read_series_values(&store, &select_all());
    assert_eq!(series.len(), ended.len() + continued.len());
    for (name, values) in series {
        let has_marker = values.last().unwrap().is_nan();
        assert_eq!(has_marker, ended.contains(&&*name), "{name}");
    }
}

#[tokio::test]
async fn the_limit_ratio_reaches_one_when_the_memory_of_a_job_is_used_up() {
    let directory = tempfile::tempdir().unwrap();
    let options = Options {
        head_bytes_max: 100_000,
        ..test_options(directory.path())
    };
    let store = Store::open(options, None).unwrap();
    let series = |count| String::from_iter((0..count).map(|id| format!("a{{id=\"{id}\"}} 1\n")));

    assert_eq!(append_text(&store, &series(100), START).await.total(), 0);
    assert!(store.series_limit_ratio() < 0.5);
    assert!(append_text(&store, &series(1_000), START).await.total() > 0);
    assert!((1.0..1.01).contains(&store.series_limit_ratio()));
}

#[tokio::test]
async fn old_blocks_are_deleted_by_age_and_by_size() {
    let directory = tempfile::tempdir().unwrap();
    let options = Options {
        keep_ms: 6 * HOUR,
        ..test_options(directory.path())
    };
    let store = Store::open(options, None).unwrap();

    // The rounds are three hours apart, and the last one is still in the head.
    fill_heads(&store, directory.path(), 6).await;
    wait_for_maintenance(&store, START + 15 * HOUR, || store.size().blocks == 3).await;
    assert_eq!(store.size().samples, 1_200);
    store.close();

    let bytes_max = store.size().bytes - 1;
    let store = Store::open(
        Options {
            bytes_max,
            ..test_options(directory.path())
        },
        None,
    )
    .unwrap();
    wait_for_maintenance(&store, START + 15 * HOUR, || store.size().samples == 900).await;
    assert!(
        read_series_values(&store, &select_all())
            .0
            .values()
            .all(|values| *values == [3.0, 4.0, 5.0])
    );
}

#[tokio::test]
async fn nothing_is_acknowledged_while_the_log_cannot_be_written() {
    let directory = tempfile::tempdir().unwrap();
    let store = Store::open(
        Options {
            bytes_max: 8_000,
            ..test_options(directory.path())
        },
        None,
    )
    .unwrap();

    // A directory in the place of the next log makes its creation fail.
    let obstacle = directory.path().join("00000002.wal");
    fs::create_dir(&obstacle).unwrap();
    let mut acknowledged = 0;
    let error = loop {
        let mut single_sample = parse_batch("", 0);
        single_sample.start(&mut [("__name__", "a")]);
        single_sample.push(Sample {
            time_ms: START + acknowledged,
            value: 1.0,
        });
        match store.append(single_sample, START).await {
            Ok(_) => acknowledged += 1,
            Err(error) => break error,
        }
    };

    assert!(matches!(error, StoreError::Disk(_)));

    fs::remove_dir(obstacle).unwrap();
    append_text(&store, "a 1", START + 9_999).await;
    store.close();
    assert_eq!(
        open_store(directory.path()).size().samples,
        acknowledged as u64 + 1
    );
}

#[tokio::test]
async fn a_clock_that_was_ahead_deletes_nothing_and_blocks_no_later_sample() {
    let directory = tempfile::tempdir().unwrap();
    let store = open_store(directory.path());
    fill_heads(&store, directory.path(), 3).await;

    // The clock is a month ahead for long enough to end a head, and then an hour ahead.
    let month_ahead = START + 720 * HOUR;
    for (now_ms, blocks) in [(month_ahead, 3), (month_ahead + 2 * HOUR, 4)] {
        append_text(&store, "a 1", now_ms).await;
        wait_for_maintenance(&store, now_ms, || store.size().blocks == blocks).await;
    }
    for now_ms in [START + 8 * HOUR, START + 7 * HOUR] {
        assert_eq!(append_text(&store, "a 1", now_ms).await.total(), 0);
    }

    store.close();
    assert_eq!(open_store(directory.path()).size().samples, 904);
}

fn series_of_job(job: &str, metric: &str, count: usize) -> String {
    String::from_iter((0..count).map(|id| format!("{metric}{{job=\"{job}\",id=\"{id}\"}} 1\n")))
}

#[tokio::test]
async fn a_label_explosion_leaves_space_for_other_jobs() {
    let directory = tempfile::tempdir().unwrap();
    let options = Options {
        series_max: 1_000,
        series_per_metric_max: 500,
        ..test_options(directory.path())
    };
    let store = Store::open(options, None).unwrap();

    for (job, metric, sent, dropped) in [
        ("search", "requests", 600, 100),
        ("search", "errors", 600, 300),
        ("payments", "requests", 10, 0),
        ("stock", "requests", 600, 448),
        ("orders", "requests", 10, 0),
    ] {
        let drops = append_text(&store, &series_of_job(job, metric, sent), START).await;
        assert!(
            drops.total().abs_diff(dropped) <= dropped / 100,
            "{job}: {drops:?}"
        );
    }
}

#[tokio::test]
async fn deleted_series_are_gone_from_blocks_and_head_and_free_their_limit() {
    let directory = tempfile::tempdir().unwrap();
    let options = Options {
        series_per_metric_max: 100,
        ..test_options(directory.path())
    };
    let store = Store::open(options, None).unwrap();
    fill_heads(&store, directory.path(), 3).await;
    let now_ms = START + 6 * HOUR + 1;
    assert_eq!(
        append_text(&store, "m0{id=\"new\"} 7", now_ms)
            .await
            .total(),
        1
    );

    // A query that has started before the deletion reads the old files to their end.
    let mut earlier_query = store.select(&select_all());
    let matchers = [Matcher::new("__name__", Operator::Equal, "m0").unwrap()];
    assert_eq!(store.delete_series(&matchers).unwrap(), 100);
    let mut samples = Vec::new();
    earlier_query.read(&mut samples);
    assert_eq!(samples.len(), 3);

    assert_eq!(
        append_text(&store, "m0{id=\"new\"} 7", now_ms)
            .await
            .total(),
        0
    );
    store.close();

    let store = open_store(directory.path());
    let (mut series, warnings) = read_series_values(&store, &select_all());
    assert_eq!(series.remove("m0{id=\"new\"}"), Some(vec![7.0]));
    assert_eq!((series.len(), warnings.len()), (200, 0));
    assert!(series.values().all(|values| *values == [0.0, 1.0, 2.0]));
    assert_eq!(
        store
            .exemplars(&Selection::new(&matchers, 0..=i64::MAX), 9)
            .0,
        []
    );
}

#[tokio::test]
async fn each_delta_is_added_once_and_follows_a_baseline() {
    let directory = tempfile::tempdir().unwrap();
    let append_delta = async |store: &Store, (start_s, end_s): (i64, i64), value, is_new| {
        let mut batch = Batch::default();
        batch.start(&mut [("__name__", "a")]);
        batch.set_delta(Some(Delta {
            start_ms: Some(START + start_s * 1_000),
            previous: None,
            is_new,
        }));
        let time_ms = START + end_s * 1_000;
        batch.push(Sample { time_ms, value });
        store.append(batch, START + 600_000).await.unwrap();
    };

    let store = open_store(directory.path());
    append_delta(&store, (0, 10), 5.0, true).await;
    // A retry adds nothing, but a second sender with the same times does.
    append_delta(&store, (0, 10), 5.0, false).await;
    append_delta(&store, (0, 10), 2.0, true).await;
    append_delta(&store, (10, 20), 1.0, true).await;
    // After a pause, the total is repeated at the start of the delta.
    append_delta(&store, (500, 510), 3.0, true).await;
    store.close();

    // A new process does not know the earlier requests, so it relies on the time of a retry.
    let store = open_store(directory.path());
    append_delta(&store, (500, 510), 3.0, true).await;
    let (series, _) = read_series_values(&store, &select_all());
    assert_eq!(series["a{}"], [0.0, 5.0, 7.0, 8.0, 8.0, 11.0]);
}

#[tokio::test]
async fn appends_are_rejected_while_128_mib_wait_for_the_writer() {
    let directory = tempfile::tempdir().unwrap();
    // The tap blocks the writer until the sender is dropped.
    let (release, released) = mpsc::channel::<()>();
    let tap = Box::new(move |_: &Batch| released.recv().unwrap_or_default());
    let store = Store::open(test_options(directory.path()), Some(tap)).unwrap();

    // Descriptions fill the queue as samples do, but take no time to store.
    let mut batch = Batch::default();
    let text = "x".repeat(500);
    while batch.bytes() < 1 << 20 {
        batch.describe(&text, "gauge", &text, &text);
    }

    let mut context = Context::from_waker(Waker::noop());
    let mut appends = Vec::new();
    for _ in 0..(128 << 20) / batch.bytes() {
        let mut append = Box::pin(store.append(batch.clone(), START));
        assert!(append.as_mut().poll(&mut context).is_pending());
        appends.push(append);
    }

    let rejected = pin!(store.append(batch.clone(), START)).poll(&mut context);
    assert!(matches!(rejected, Poll::Ready(Err(StoreError::Busy))));

    // The queued batches are stored, and so is the retry.
    drop(release);
    for append in appends {
        append.await.unwrap();
    }
    store.append(batch, START).await.unwrap();
}
