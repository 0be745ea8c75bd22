//! The ownership of objects and their grace period, with several clusters on one prefix.

use std::time::Duration;

use diwan_mq::segment::{Access, AdoptionScope, Findings, Inventory, SegmentError};
use diwan_mq::state::{Broker, Command, Position, Segment};
use diwan_role::Epoch;

use crate::log::{Log, message};

const DUE_MS: u64 = 5_000;

fn original() -> Epoch {
    Epoch::default()
}

fn restored(origin: &str) -> Epoch {
    Epoch::from_suffix(origin)
}

/// A segment with one message, which each cluster may upload.
struct Fixture {
    log: Log,
    segment: Segment,
    place: Position,
}

impl Fixture {
    fn new() -> Self {
        let mut log = Log::default();
        log.put(message("order"));
        let segment = log.seal();
        let place = log.records("t", 0, 0)[0].1.place;
        Self {
            log,
            segment,
            place,
        }
    }

    /// Returns a fixture whose state refers to the object that `cluster` has uploaded.
    fn tiered_by(cluster: &Epoch) -> Self {
        let mut fixture = Self::new();
        fixture.segment = fixture.upload(cluster);
        fixture.log.apply(Command::Tiered {
            segment: fixture.segment.last,
            object: fixture.segment.object.unwrap(),
        });
        fixture
    }

    fn upload(&self, cluster: &Epoch) -> Segment {
        let object = self
            .log
            .segments
            .store
            .upload(&self.segment, cluster)
            .unwrap();
        Segment {
            object: Some(object),
            ..self.segment
        }
    }

    fn inventory(&self, cluster: &Epoch) -> Inventory {
        self.log.segments.store.inventory(cluster.clone()).unwrap()
    }

    fn release(&self, cluster: &Epoch) {
        self.inventory(cluster)
            .release(&self.segment, DUE_MS)
            .unwrap();
    }

    /// Runs the review of a cluster that still needs the segment.
    fn review(&self, cluster: &Epoch) -> Findings {
        let state = self.log.state.lock().frozen();
        self.inventory(cluster).review(&state, u64::MAX).unwrap()
    }

    /// Runs the review of a cluster that has forgotten the segment.
    fn review_without_segment(&self, cluster: &Epoch, now_ms: u64) -> Findings {
        self.inventory(cluster)
            .review(&Broker::default(), now_ms)
            .unwrap()
    }

    fn adopt(&self, cluster: &Epoch, state: &Broker, scope: AdoptionScope) -> u64 {
        self.inventory(cluster)
            .adopt(state, scope, Duration::MAX)
            .unwrap()
            .adopted
    }

    fn keys(&self) -> Vec<String> {
        let objects = self.log.segments.tier.objects.lock().unwrap();
        objects.keys().cloned().collect()
    }

    fn exists(&self, segment: &Segment) -> bool {
        self.keys()
            .contains(&segment.object_name(segment.object.unwrap()))
    }
}

#[test]
fn a_released_object_stays_until_its_grace_period_has_ended() {
    for cluster in [original(), restored("a"), restored("a").next(1, 2)] {
        let fixture = Fixture::tiered_by(&cluster);
        fixture.release(&cluster);

        let findings = fixture.review_without_segment(&cluster, DUE_MS - 1);
        assert_eq!(
            findings.released_bytes,
            fixture.segment.object.unwrap().bytes
        );
        assert!(fixture.exists(&fixture.segment));

        fixture.review_without_segment(&cluster, DUE_MS);
        assert_eq!(fixture.keys(), [""; 0], "{cluster:?}");
    }
}

#[test]
fn an_object_stays_while_the_state_has_its_segment() {
    let fixture = Fixture::tiered_by(&original());
    fixture.release(&original());

    assert_eq!(fixture.review(&original()), Findings::default());
    assert!(fixture.exists(&fixture.segment));
}

#[test]
fn an_unrelated_cluster_leaves_an_object_alone() {
    let fixture = Fixture::tiered_by(&original());

    for unrelated in [original(), original().next(1, 2), restored("a")] {
        fixture.review_without_segment(&unrelated, u64::MAX);
        assert_eq!(fixture.keys().len(), 1, "{unrelated:?}");
    }
}

#[test]
fn only_the_owner_and_its_later_epochs_delete_an_object() {
    let recovered = original().next(1, 2);
    for (owner, cluster, is_deleted) in [
        (original(), restored("a"), false),
        (restored("a"), original(), false),
        (restored("a"), restored("b"), false),
        (restored("a"), recovered.clone(), false),
        (recovered.clone(), original(), false),
        (original(), recovered.clone(), true),
        (restored("a"), restored("a").next(1, 2), true),
    ] {
        let fixture = Fixture::tiered_by(&owner);
        fixture.release(&cluster);
        fixture.review_without_segment(&cluster, DUE_MS);

        assert_eq!(
            fixture.exists(&fixture.segment),
            !is_deleted,
            "{owner:?}, {cluster:?}"
        );
    }
}

#[test]
fn clusters_that_upload_the_same_segment_get_separate_objects() {
    let mut fixture = Fixture::new();
    let clusters = [original(), restored("a"), restored("b")];
    let uploads = clusters.each_ref().map(|cluster| fixture.upload(cluster));
    fixture.log.segments.store.delete_copy(&uploads[0]).unwrap();

    let objects = fixture
        .keys()
        .into_iter()
        .filter(|key| key.ends_with(".seg"));
    assert_eq!(objects.count(), clusters.len());

    for (cluster, upload) in clusters.iter().zip(&uploads) {
        fixture.log.segments.reopen();
        let read = fixture
            .log
            .segments
            .store
            .message(upload, fixture.place, Access::Blocking);
        assert_eq!(read.unwrap().unwrap().1.body, "order");

        fixture.release(cluster);
        fixture.review_without_segment(cluster, DUE_MS);
        assert!(!fixture.exists(upload));
    }
    assert_eq!(fixture.keys(), [""; 0]);
}

#[test]
fn a_restored_cluster_uploads_no_corrupt_file() {
    let fixture = Fixture::new();
    let path = &fixture.log.segments.files()[0];
    let intact = std::fs::read(path).unwrap();

    for index in 0..intact.len() {
        let mut corrupt = intact.clone();
        corrupt[index] ^= 1;
        std::fs::write(path, corrupt).unwrap();

        let upload = fixture
            .log
            .segments
            .store
            .upload(&fixture.segment, &restored("a"));
        assert!(
            matches!(upload, Err(SegmentError::Corrupt(..))),
            "byte {index}"
        );
    }
    assert_eq!(fixture.keys(), [""; 0]);
}

#[test]
fn a_copy_reports_the_deletion_of_an_inherited_object_before_and_after_it_happens() {
    let fixture = Fixture::tiered_by(&original());
    let report = || {
        let findings = fixture.review(&restored("a"));
        [findings.inherited, findings.endangered, findings.missing]
    };
    assert_eq!(report(), [1, 0, 0]);

    fixture.release(&original());
    assert_eq!(report(), [1, 1, 0]);

    fixture.review_without_segment(&original(), DUE_MS);
    assert_eq!(report(), [0, 0, 1]);
}

#[test]
fn the_members_that_a_recovery_left_out_delete_nothing_that_the_new_epoch_needs() {
    let fixture = Fixture::tiered_by(&original());
    let recovered = original().next(1, 2);

    fixture.release(&original());
    assert_eq!(fixture.review(&recovered), Findings::default());
    fixture.release(&original());
    fixture.review_without_segment(&original(), u64::MAX);

    assert!(fixture.exists(&fixture.segment));
}

#[test]
fn an_adoption_cancels_the_deletion_and_transfers_the_right_to_delete() {
    let fixture = Fixture::tiered_by(&original());
    let state = fixture.log.state.lock().frozen();
    let copy = restored("a");
    fixture.release(&original());

    assert_eq!(fixture.adopt(&copy, &state, AdoptionScope::Needed), 1);
    assert_eq!(fixture.adopt(&copy, &state, AdoptionScope::Needed), 0);
    assert_eq!(fixture.review(&copy), Findings::default());
    for cluster in [&original(), &copy] {
        fixture.review_without_segment(cluster, u64::MAX);
        assert!(fixture.exists(&fixture.segment));
    }

    fixture.release(&copy);
    fixture.review_without_segment(&copy, DUE_MS);
    assert_eq!(fixture.keys(), [""; 0]);
}

#[test]
fn an_object_that_the_state_does_not_need_is_adopted_only_on_request() {
    let fixture = Fixture::tiered_by(&original());
    let empty = Broker::default();
    let copy = restored("a");
    assert_eq!(fixture.adopt(&copy, &empty, AdoptionScope::Needed), 0);

    let all = AdoptionScope::All { due_ms: DUE_MS };
    assert_eq!(fixture.adopt(&copy, &empty, all), 1);
    assert_eq!(fixture.adopt(&copy, &empty, all), 0);
    fixture.review_without_segment(&copy, DUE_MS - 1);
    assert!(fixture.exists(&fixture.segment));

    fixture.review_without_segment(&copy, DUE_MS);
    assert_eq!(fixture.keys(), [""; 0]);
}
