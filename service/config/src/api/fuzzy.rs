//! Fuzzy watches: a client learns which configurations or services with a matching name exist.
//!
//! While there are watches, the node lists all names at intervals. Each watch compares the list
//! with the previous one, so a publish or a registration does no work for it.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::{Arc, Once};
use std::time::Duration;

use diwan_core_auth::{ItemKind, Items, Principal};
use diwan_core_cold::ColdCollect as _;
use diwan_wire_nacos::{
    Code, Failure, FuzzyKind, FuzzyPattern, FuzzyPush, FuzzyWatch, ItemName, Payload, push_payload,
    response_payload,
};
use tokio::sync::{Mutex, watch};
use tokio::task::AbortHandle;
use tokio::time::Instant;

use super::users::stored_namespace;
use super::{Configuration, Connection, UnconfirmedRead};

const WATCHES_PER_CONNECTION_MAX: usize = 100;
const PATTERN_BYTES_MAX: usize = 1_024;
const LISTING_INTERVAL_MIN: Duration = Duration::from_millis(200);
/// The interval is at least this many times as long as the last listing took.
const LISTING_COST_FACTOR: u32 = 20;

type Names = Arc<BTreeSet<ItemName>>;

/// The tasks of one session's watches, by kind and pattern.
pub(super) type FuzzyTasks = BTreeMap<(FuzzyKind, String), AbortHandle>;

/// The last list of all names of one kind.
pub(super) struct NameIndex {
    names: watch::Sender<Names>,
    /// The start of the last listing, and the revision of the configurations at that time. The lock
    /// keeps an older list from replacing a newer one.
    last_listing: Mutex<Option<(Instant, u64)>>,
    poller: Once,
}

impl Default for NameIndex {
    fn default() -> Self {
        Self {
            names: watch::Sender::default(),
            last_listing: Mutex::default(),
            poller: Once::new(),
        }
    }
}

/// One pattern of one client.
struct Watch {
    kind: FuzzyKind,
    pattern: FuzzyPattern,
    caller: Principal,
    connection: Arc<Connection>,
}

impl Configuration {
    fn name_index(&self, kind: FuzzyKind) -> &NameIndex {
        &self.name_indexes[kind as usize]
    }

    fn config_names(&self) -> BTreeSet<ItemName> {
        let caller = Principal::unrestricted();
        let live = self.scan(&caller).filter(|(_, item)| item.live.is_some());
        let names = live.map(|(key, _)| ItemName {
            namespace: key.namespace_id().to_owned(),
            group: key.group,
            name: key.data_id,
        });
        names.cold_collect()
    }

    /// Makes the index at least as new as this call.
    async fn refresh_names(&self, kind: FuzzyKind) -> Result<(), Failure> {
        let index = self.name_index(kind);
        let requested = Instant::now();
        let mut last_listing = index.last_listing.lock().await;

        let listing = (Instant::now(), self.revision());
        if last_listing.is_some_and(|(start, revision)| {
            start > requested || kind == FuzzyKind::Config && revision == listing.1
        }) {
            return Ok(());
        }

        let names = match kind {
            FuzzyKind::Config => self.config_names(),
            FuzzyKind::Service => self
                .registry()?
                .service_names()
                .await?
                .into_iter()
                .cold_collect(),
        };
        *last_listing = Some(listing);
        if **index.names.borrow() != names {
            index.names.send_replace(names.into());
        }
        Ok(())
    }

    async fn poll_names(self, kind: FuzzyKind) {
        loop {
            let start = Instant::now();
            if self.name_index(kind).names.receiver_count() > 0 {
                // After an error, the watches keep the last list.
                let _ = self.refresh_names(kind).await;
            }
            let interval = LISTING_INTERVAL_MIN.max(start.elapsed() * LISTING_COST_FACTOR);
            tokio::time::sleep(interval).await;
        }
    }

    pub(super) async fn handle_fuzzy_watch(
        &self,
        caller: &Principal,
        connection: &Arc<Connection>,
        (kind, request): (FuzzyKind, FuzzyWatch),
    ) -> Result<Payload, Failure> {
        let text = &request.group_key_pattern;
        let invalid = || {
            Failure::new(
                Code::BadParameter,
                "invalid pattern: use NAMESPACE>>GROUP>>NAME",
            )
        };
        let pattern = FuzzyPattern::parse(text)
            .filter(|_| text.len() <= PATTERN_BYTES_MAX)
            .ok_or_else(invalid)?;
        let session = connection.session.get().ok_or_else(invalid)?;
        let task_key = (kind, text.clone());
        let success = Ok(response_payload(kind.response_class(), Ok(())));

        if request.watch_type == "CANCEL_WATCH" {
            session
                .fuzzy_tasks
                .lock()
                .remove(&task_key)
                .inspect(AbortHandle::abort);
            return success;
        }
        if !caller.may_read_part_of(&stored_namespace(pattern.namespace())) {
            let message = format!(
                "authorization failed: no right in the namespace {}",
                pattern.namespace()
            );
            return Err(Failure::new(Code::Forbidden, message));
        }

        // A lagging node would report configurations as deleted that the client has seen elsewhere.
        if kind == FuzzyKind::Config && !self.is_ready().await {
            return Err(UnconfirmedRead.into());
        }
        self.refresh_names(kind).await?;
        let index = self.name_index(kind);
        index
            .poller
            .call_once(|| drop(diwan_core_cold::spawn(self.clone().poll_names(kind))));

        let mut tasks = session.fuzzy_tasks.lock();
        tasks.remove(&task_key).inspect(AbortHandle::abort);
        if tasks.len() >= WATCHES_PER_CONNECTION_MAX {
            return Err(Failure::new(
                Code::TooManyPatterns,
                "fuzzy watch pattern over limit",
            ));
        }

        let watch = Watch {
            kind,
            pattern,
            caller: caller.clone(),
            connection: connection.clone(),
        };
        let names = index.names.subscribe();
        let task = diwan_core_cold::spawn(async move { watch.push_changes(request, names).await });
        tasks.insert(task_key, task.abort_handle());
        success
    }
}

impl Watch {
    /// Returns the matching names that the client may read, as it stores them.
    fn matching_keys(&self, names: &Names) -> BTreeSet<String> {
        let start = ItemName {
            namespace: self.pattern.namespace().to_owned(),
            ..ItemName::default()
        };
        let namespace = stored_namespace(&start.namespace);
        let is_readable = |item: &ItemName| {
            self.caller.may_read(&Items {
                namespace: &namespace,
                group: &item.group,
                kind: match self.kind {
                    FuzzyKind::Config => ItemKind::Config,
                    FuzzyKind::Service => ItemKind::Service,
                },
                name: &item.name,
            })
        };

        names
            .range(&start..)
            .take_while(|item| item.namespace == start.namespace)
            .filter(|item| self.pattern.matches(item) && is_readable(item))
            .map(|item| self.kind.format_key(item))
            .cold_collect()
    }

    async fn send_pushes(&self, pushes: Vec<FuzzyPush>) -> Option<()> {
        let session = self.connection.session.get()?;
        for (class, content) in pushes {
            let push = push_payload(class, session.next_push_id(), content);
            session.pushes.send(Ok(push)).await.ok()?;
        }
        Some(())
    }

    /// Runs until the client's stream closes. Between two changes it keeps only the shared list.
    async fn push_changes(
        &self,
        request: FuzzyWatch,
        mut index: watch::Receiver<Names>,
    ) -> Option<()> {
        let session = self.connection.session.get()?;
        let mut sent_names = index.borrow_and_update().clone();
        let pushes = self
            .kind
            .sync_pushes(&request, &self.matching_keys(&sent_names));
        drop(request);
        self.send_pushes(pushes).await?;

        loop {
            tokio::select! {
                changed = index.changed() => changed.ok()?,
                () = session.pushes.closed() => return None,
            }

            let previous = self.matching_keys(&sent_names);
            sent_names = index.borrow_and_update().clone();
            let current = self.matching_keys(&sent_names);
            let changes = previous.symmetric_difference(&current);
            let pushes = changes.map(|key| self.kind.change_push(key, current.contains(key)));
            self.send_pushes(pushes.collect()).await?;
        }
    }
}
