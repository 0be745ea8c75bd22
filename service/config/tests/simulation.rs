//! Simulation of three nodes whose leaders crash. Every acknowledged change must survive.

use std::collections::BTreeMap;

use diwan_service_config::state::{
    About, Announcement, Command, CommandResult, Configs, Key, Publish, md5_of,
};
use diwan_sim_cluster::service::{Script, run_simulation};
use diwan_sim_cluster::{BoxError, Random};

/// Simulated publishers, with the newest acknowledged revision and value of each configuration.
#[derive(Clone, Default)]
struct Publishers {
    acknowledged: BTreeMap<Key, (u64, String)>,
    published: u64,
}

impl Script for Publishers {
    type Service = Configs;

    fn initial_service(&self) -> Configs {
        Configs::default()
    }

    fn next_command(&mut self, random: &mut Random) -> Command {
        self.published += 1;
        let key = Key::new("", "g", &format!("key-{}", random.below(5))).unwrap();

        match random.below(10) {
            0 => Command::Remove { key, gray: None },
            1 => Command::Rollback {
                key,
                number: None,
                author: "who".into(),
            },
            _ => Command::Publish(Publish {
                key,
                about: About::default(),
                kept: Default::default(),
                expected_md5: None,
                gray: None,
                content: format!("value {}", self.published).into(),
            }),
        }
    }

    fn on_response(&mut self, command: &Command, response: CommandResult) {
        if let (Command::Publish(publish), Ok(revision)) = (command, response) {
            let acknowledged = self.acknowledged.entry(publish.key.clone()).or_default();
            *acknowledged = acknowledged
                .clone()
                .max((revision, md5_of(&publish.content)));
        }
    }

    fn perform_effect(&mut self, announcement: Announcement) -> Command {
        Command::Announced(announcement)
    }

    fn check(&self, state: &Configs) -> Result<(), BoxError> {
        for (key, (revision, md5)) in &self.acknowledged {
            let item = state.item(key).ok_or(format!("{key} is gone"))?;
            let releases = item.live.iter().chain(&item.earlier);
            let newest = releases.map(|release| release.revision).max().unwrap_or(0);
            let live = item.live.as_ref().map(|release| &release.md5);
            if newest < *revision || item.revision == *revision && live != Some(md5) {
                return Err(format!("{key}: release {revision} is lost").into());
            }
        }
        Ok(())
    }
}

#[test]
fn no_acknowledged_release_is_lost() {
    let mut leader_crashes = 0;
    for seed in diwan_sim_cluster::seed_range(0..diwan_sim_cluster::sample_size(200)) {
        let report = run_simulation(seed, Publishers::default());
        assert!(report.violation.is_none(), "{report}");
        leader_crashes += report.counts.get("leaders crashed");
    }
    assert!(
        leader_crashes > diwan_sim_cluster::sample_size(200),
        "{leader_crashes}"
    );
}
