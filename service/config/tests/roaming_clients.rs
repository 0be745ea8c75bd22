//! Tests of clients that switch between lagging nodes while values change. No client may see an
//! older value after a newer one, and each must end with the current value.

use std::time::Duration;

use diwan_service_config::state::{Audience, Command, md5_of};
use diwan_sim_cluster::Random;
use tokio::time::{Instant, sleep};

use crate::cluster::{Cluster, test_key};

/// A client that switches between nodes. Its value contains a sequence number.
struct RoamingClient {
    ip: String,
    value: String,
}

impl RoamingClient {
    fn sequence_number(&self) -> u32 {
        self.value
            .split('=')
            .nth(1)
            .map_or(0, |number| number.parse().unwrap())
    }

    /// Long-polls a node briefly, and fetches the value if it has changed.
    async fn poll_and_fetch(&mut self, cluster: &Cluster, node: usize) {
        let md5 = if self.value.is_empty() {
            String::new()
        } else {
            md5_of(&self.value)
        };

        let form = format!("Listening-Configs=limits%02g%02{md5}%01");
        let node = &cluster.nodes[node];
        let headers = [("Long-Pulling-Timeout", "700")];
        let path = "/nacos/v1/cs/configs/listener";
        let (status, changed) = node
            .request_text(&self.ip, "POST", path, &headers, &form)
            .await;
        assert_eq!(status, 200, "{changed}");

        if !changed.is_empty() {
            self.value = node.read_value(&self.ip).await;
        }
    }
}

#[tokio::test(start_paused = true)]
async fn roaming_clients_never_see_an_older_value_and_converge() {
    for seed in 0..10 {
        let mut random = Random::new(seed);
        let cluster = Cluster::new(3);
        cluster.nodes[0].publish("a=1", None).await;

        let mut clients: Vec<RoamingClient> = (0..5)
            .map(|number| RoamingClient {
                ip: format!("10.0.0.{number}"),
                value: String::new(),
            })
            .collect();

        // Each step cuts off a follower, reconnects it or publishes. Then a client polls a random
        // node.
        let mut newest_number = 1;
        for _ in 0..60 {
            let lagging_node = 1 + random.below(2) as usize;
            match random.below(4) {
                0 => cluster.set_cut_off(lagging_node, true),
                1 => cluster.set_cut_off(lagging_node, false),
                _ => {
                    newest_number += 1;
                    cluster.nodes[0]
                        .publish(&format!("a={newest_number}"), None)
                        .await;
                }
            }

            let client = random.below(5) as usize;
            let before = clients[client].sequence_number();
            clients[client]
                .poll_and_fetch(&cluster, random.below(3) as usize)
                .await;
            let after = clients[client].sequence_number();
            assert!(after >= before, "seed {seed}: {after} after {before}");
        }

        // Once all nodes are connected, one poll brings every client up to date.
        (1..3).for_each(|node| cluster.set_cut_off(node, false));
        for client in &mut clients {
            client
                .poll_and_fetch(&cluster, random.below(3) as usize)
                .await;
            assert_eq!(client.sequence_number(), newest_number, "seed {seed}");
        }

        // After a rollout is halted, no client keeps the gray value, whichever node it used.
        let half_of_clients = Audience::Percent(50);
        cluster.nodes[0]
            .publish("a=1000", Some(half_of_clients))
            .await;
        for client in &mut clients {
            client
                .poll_and_fetch(&cluster, random.below(3) as usize)
                .await;
        }

        cluster.set_cut_off(1, true);
        let halt = Command::Remove {
            key: test_key(),
            gray: Some("rollout".to_owned()),
        };
        cluster.nodes[0]
            .configuration
            .apply_change(&crate::cluster::unrestricted_caller(), halt)
            .await
            .unwrap();
        cluster.set_cut_off(1, false);

        // The polls must return because of the change, not because they time out.
        let start = Instant::now();
        for client in &mut clients {
            client
                .poll_and_fetch(&cluster, random.below(3) as usize)
                .await;
            assert_eq!(client.sequence_number(), newest_number, "seed {seed}");
        }
        assert!(start.elapsed() < Duration::from_secs(10));
        sleep(Duration::from_millis(1)).await;
    }
}
