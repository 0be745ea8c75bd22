//! The sagas' metrics.

use diwan_metrics::Readings;

use crate::host::Counts;

/// A participant: its service, how many calls it is given at once, and for how many it had no room.
type Participant = (String, (usize, u64));

pub(crate) fn read(counts: &Counts, rooms: &[Participant], readings: &Readings) {
    let figures = [
        (
            "living",
            "Sagas that run, are recovered, wait for a decision, or have ended not long ago",
            counts.living,
        ),
        ("running", "Sagas that are on their way", counts.running),
        (
            "stuck",
            "Sagas that did not end well: they are tried again, or wait for a decision",
            counts.stuck,
        ),
        (
            "calls",
            "Calls of participants that have no outcome yet",
            counts.calls,
        ),
    ];
    readings.add_all("diwan_saga_", figures);
    for (service, (places, refused)) in rooms {
        let labels = [("service", &**service)];
        readings.add(
            "diwan_saga_participant_places",
            "Calls that a participant is given at once",
            &labels,
            *places as f64,
        );
        readings.add(
            "diwan_saga_participant_busy_total",
            "Calls for which a participant had no room: they are made again",
            &labels,
            *refused as f64,
        );
    }
}
