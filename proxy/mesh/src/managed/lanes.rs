//! Follows the lanes that the nodes derive for gateways, and saves them for a start without nodes.

use std::sync::Arc;

use diwan_app_nacos::ConfigContent;
use diwan_core_rollout::{GATEWAY_DATA_ID, GatewayLanes, LANE_HEADER};
use tokio::sync::watch;

use crate::headers::is_valid_field;
use crate::lanes::Lanes;
use crate::state_directory::StateDirectory;

#[derive(Clone)]
pub(super) struct LaneFollower {
    pub(super) lanes: Arc<Lanes>,
    pub(super) published: watch::Receiver<Option<ConfigContent>>,
    pub(super) state: StateDirectory,
    pub(super) state_key: String,
}

impl LaneFollower {
    /// Applies the published lanes, or else the saved ones, and follows them in the background.
    pub(super) fn start(mut self) {
        let saved: ConfigContent = self
            .state
            .load::<Option<String>>(&self.state_key)
            .flatten()
            .map(Arc::from);
        let published = self.published.borrow().clone();
        if !published.is_some_and(|content| self.apply(&content)) {
            self.apply(&saved);
        }

        self.published.mark_changed();
        diwan_core_cold::spawn(self.follow(saved));
    }

    async fn follow(mut self, mut saved: ConfigContent) {
        while self.published.changed().await.is_ok() {
            let published = self.published.borrow_and_update().clone();
            let Some(content) = published else { continue };
            if !self.apply(&content) || content == saved {
                continue;
            }

            let text = content.as_deref().map(str::to_owned);
            match self.state.save(&self.state_key, text).await {
                Ok(()) => saved = content,
                Err(error) => {
                    tracing::warn!(directory = %self.state.0.display(), %error, "cannot save the lanes")
                }
            }
        }
    }

    /// Returns false for an invalid document, which a user may have published under that name.
    fn apply(&self, content: &ConfigContent) -> bool {
        let is_valid_name = |name: &str| is_valid_field(LANE_HEADER.as_bytes(), name.as_bytes());
        let parse = |text| {
            let document: GatewayLanes = serde_json::from_str(text).ok()?;
            let has_valid_names = document.lanes.iter().all(|lane| is_valid_name(&lane.name));
            has_valid_names.then_some(document)
        };

        let document = content.as_deref().and_then(parse);
        if content.is_some() && document.is_none() {
            tracing::error!("{GATEWAY_DATA_ID} is invalid; keeping the previous lanes");
            return false;
        }
        self.lanes.replace(document);
        true
    }
}
