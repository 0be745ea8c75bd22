//! The ownership of objects and their grace period, with several clusters on one prefix.

use std::time::Duration;

use diwan_service_mq::segment::{
    Access, AdoptionScope, ObjectInventory, ReviewFindings, SegmentError,
};
use diwan_service_mq::state::{Broker, Command, Position, Segment};
use diwan_service_role::Epoch;

use crate::log::{TestLog, test_message};

const DUE_MS: u64 = 5_000;

fn original_epoch() -> Epoch {
    Epoch::default()
}

fn restored_epoch(origin: &str) -> Epoch {
    Epoch::from_suffix(origin)
}

/// A segment with one message, which each cluster may upload.
struct TieredSegmentFixture {
    log: TestLog,
    segment: Segment,
    position: Position,
}

impl TieredSegmentFixture {
    fn new() -> Self {
        let mut log = TestLog::default();
        log.put(test_message("order"));
        let segment = log.seal_and_write();
        let position = log.records("t", 0, 0)[0].1.place;
        Self {
            log,
            segment,
            position,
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

    fn inventory(&self, cluster: &Epoch) -> ObjectInventory {
        self.log.segments.store.inventory(cluster.clone()).unwrap()
    }

    fn release(&self, cluster: &Epoch) {
        self.inventory(cluster)
            .release_segment(&self.segment, DUE_MS)
            .unwrap();
    }

    /// Runs the review of a cluster that still needs the segment.
    fn review(&self, cluster: &Epoch) -> ReviewFindings {
        let state = self.log.state.lock().frozen_view();
        self.inventory(cluster).review(&state, u64::MAX).unwrap()
    }

    /// Runs the review of a cluster that has forgotten the segment.
    fn review_without_segment(&self, cluster: &Epoch, now_ms: u64) -> ReviewFindings {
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

    fn object_keys(&self) -> Vec<String> {
        let objects = self.log.segments.tier.objects.lock();
        objects.keys().cloned().collect()
    }

    fn has_object(&self, segment: &Segment) -> bool {
        self.object_keys()
            .contains(&segment.object_name(segment.object.unwrap()))
    }
}

#[test]
fn a_released_object_stays_until_its_grace_period_has_ended() {
    for cluster in [
        original_epoch(),
        restored_epoch("a"),
        restored_epoch("a").next(1, 2),
    ] {
        let fixture = TieredSegmentFixture::tiered_by(&cluster);
        fixture.release(&cluster);

        let findings = fixture.review_without_segment(&cluster, DUE_MS - 1);
        assert_eq!(
            findings.released_bytes,
            fixture.segment.object.unwrap().bytes
        );
        assert!(fixture.has_object(&fixture.segment));

        fixture.review_without_segment(&cluster, DUE_MS);
        assert_eq!(fixture.object_keys(), [""; 0], "{cluster:?}");
    }
}

#[test]
fn object_is_kept_while_the_state_refers_to_its_segment() {
    let fixture = TieredSegmentFixture::tiered_by(&original_epoch());
    fixture.release(&original_epoch());

    assert_eq!(fixture.review(&original_epoch()), ReviewFindings::default());
    assert!(fixture.has_object(&fixture.segment));
}

#[test]
fn unrelated_cluster_does_not_delete_an_object() {
    let fixture = TieredSegmentFixture::tiered_by(&original_epoch());

    for unrelated in [
        original_epoch(),
        original_epoch().next(1, 2),
        restored_epoch("a"),
    ] {
        fixture.review_without_segment(&unrelated, u64::MAX);
        assert_eq!(fixture.object_keys().len(), 1, "{unrelated:?}");
    }
}

#[test]
fn only_the_owner_and_its_later_epochs_delete_an_object() {
    let recovered = original_epoch().next(1, 2);
    for (owner, cluster, is_deleted) in [
        (original_epoch(), restored_epoch("a"), false),
        (restored_epoch("a"), original_epoch(), false),
        (restored_epoch("a"), restored_epoch("b"), false),
        (restored_epoch("a"), recovered.clone(), false),
        (recovered.clone(), original_epoch(), false),
        (original_epoch(), recovered.clone(), true),
        (restored_epoch("a"), restored_epoch("a").next(1, 2), true),
    ] {
        let fixture = TieredSegmentFixture::tiered_by(&owner);
        fixture.release(&cluster);
        fixture.review_without_segment(&cluster, DUE_MS);

        assert_eq!(
            fixture.has_object(&fixture.segment),
            !is_deleted,
            "{owner:?}, {cluster:?}"
        );
    }
}

#[test]
fn clusters_that_upload_the_same_segment_get_separate_objects() {
    let mut fixture = TieredSegmentFixture::new();
    let clusters = [original_epoch(), restored_epoch("a"), restored_epoch("b")];
    let uploads = clusters.each_ref().map(|cluster| fixture.upload(cluster));
    fixture.log.segments.store.delete_copy(&uploads[0]).unwrap();

    let objects = fixture
        .object_keys()
        .into_iter()
        .filter(|key| key.ends_with(".seg"));
    assert_eq!(objects.count(), clusters.len());

    for (cluster, upload) in clusters.iter().zip(&uploads) {
        fixture.log.segments.reopen();
        let read =
            fixture
                .log
                .segments
                .store
                .read_message(upload, fixture.position, Access::Blocking);
        assert_eq!(read.unwrap().unwrap().1.body, "order");

        fixture.release(cluster);
        fixture.review_without_segment(cluster, DUE_MS);
        assert!(!fixture.has_object(upload));
    }
    assert_eq!(fixture.object_keys(), [""; 0]);
}

#[test]
fn a_restored_cluster_uploads_no_corrupt_file() {
    let fixture = TieredSegmentFixture::new();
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
            .upload(&fixture.segment, &restored_epoch("a"));
        assert!(
            matches!(upload, Err(SegmentError::Corrupt(..))),
            "byte {index}"
        );
    }
    assert_eq!(fixture.object_keys(), [""; 0]);
}

#[test]
fn restored_cluster_reports_endangered_and_missing_inherited_objects() {
    let fixture = TieredSegmentFixture::tiered_by(&original_epoch());
    let report = || {
        let findings = fixture.review(&restored_epoch("a"));
        [findings.inherited, findings.endangered, findings.missing]
    };
    assert_eq!(report(), [1, 0, 0]);

    fixture.release(&original_epoch());
    assert_eq!(report(), [1, 1, 0]);

    fixture.review_without_segment(&original_epoch(), DUE_MS);
    assert_eq!(report(), [0, 0, 1]);
}

#[test]
fn superseded_epoch_cannot_delete_objects_of_the_recovered_cluster() {
    let fixture = TieredSegmentFixture::tiered_by(&original_epoch());
    let recovered = original_epoch().next(1, 2);

    fixture.release(&original_epoch());
    assert_eq!(fixture.review(&recovered), ReviewFindings::default());
    fixture.release(&original_epoch());
    fixture.review_without_segment(&original_epoch(), u64::MAX);

    assert!(fixture.has_object(&fixture.segment));
}

#[test]
fn an_adoption_cancels_the_deletion_and_transfers_the_right_to_delete() {
    let fixture = TieredSegmentFixture::tiered_by(&original_epoch());
    let state = fixture.log.state.lock().frozen_view();
    let copy = restored_epoch("a");
    fixture.release(&original_epoch());

    assert_eq!(fixture.adopt(&copy, &state, AdoptionScope::Needed), 1);
    assert_eq!(fixture.adopt(&copy, &state, AdoptionScope::Needed), 0);
    assert_eq!(fixture.review(&copy), ReviewFindings::default());
    for cluster in [&original_epoch(), &copy] {
        fixture.review_without_segment(cluster, u64::MAX);
        assert!(fixture.has_object(&fixture.segment));
    }

    fixture.release(&copy);
    fixture.review_without_segment(&copy, DUE_MS);
    assert_eq!(fixture.object_keys(), [""; 0]);
}

#[test]
fn an_object_that_the_state_does_not_need_is_adopted_only_on_request() {
    let fixture = TieredSegmentFixture::tiered_by(&original_epoch());
    let empty = Broker::default();
    let copy = restored_epoch("a");
    assert_eq!(fixture.adopt(&copy, &empty, AdoptionScope::Needed), 0);

    let scope_all = AdoptionScope::All { due_ms: DUE_MS };
    assert_eq!(fixture.adopt(&copy, &empty, scope_all), 1);
    assert_eq!(fixture.adopt(&copy, &empty, scope_all), 0);
    fixture.review_without_segment(&copy, DUE_MS - 1);
    assert!(fixture.has_object(&fixture.segment));

    fixture.review_without_segment(&copy, DUE_MS);
    assert_eq!(fixture.object_keys(), [""; 0]);
}
