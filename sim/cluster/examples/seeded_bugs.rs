//! Searches for the first seeds that detect each seeded bug.
//!
//! Usage: `seeded_bugs FIRST COUNT [BUG [PART OF THE VIOLATION]]`.

use diwan_storage_raft::seeded_bugs::{Bug, Bugs};

fn main() {
    // The arguments are the first seed, the number of seeds, and optionally the name of one bug and
    // a string that the violation must contain.
    let mut arguments = std::env::args().skip(1);
    let mut next_number = || {
        arguments
            .next()
            .and_then(|argument| argument.parse::<u64>().ok())
            .unwrap_or(0)
    };
    let first_seed = next_number();
    let seed_count = next_number();
    let only_bug = arguments.next();
    let violation_filter = arguments.next().unwrap_or_default();

    let searches = Bug::ALL.map(|bug| (format!("{bug:?}"), Bugs::of(bug), false));
    let page_cache = ("PageCache".to_owned(), Bugs::default(), true);
    for (name, bugs, trusts_page_cache) in searches.into_iter().chain([page_cache]) {
        if only_bug.as_ref().is_some_and(|only_bug| *only_bug != name) {
            continue;
        }

        let detections = (first_seed..first_seed + seed_count).filter_map(|seed| {
            let report = diwan_sim_cluster::run_simulation(&diwan_sim_cluster::Options {
                bugs,
                trusts_page_cache,
                minutes: 1,
                ..diwan_sim_cluster::Options::new(seed)
            });
            let violation = report
                .violation
                .filter(|violation| violation.what.contains(&violation_filter))?;
            Some(format!("seed {seed}: {violation}"))
        });

        // Print the first three detections, each cut to 160 characters.
        for detection in detections.take(3) {
            println!(
                "{name}: {}",
                detection.chars().take(160).collect::<String>()
            );
        }
        println!("{name}: done");
    }
}
