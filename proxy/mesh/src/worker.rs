use std::cell::RefCell;
use std::collections::HashMap;
use std::rc::Rc;
use std::sync::Arc;
use std::sync::mpsc::Sender;
use std::time::Duration;

use diwan_random::random;
use tokio::time::sleep;

use crate::cluster::{Cluster, Host};
use crate::config::Snapshot;
use crate::http::Pool;
use crate::rpc::{Codec, Upstream};
use crate::timers::Timers;
use crate::upgrade::Moving;

/// One thread of the proxy and all that its connections share. Nothing of it is seen by other threads.
pub(crate) struct Worker {
    /// Which shard of every counter is this worker's.
    pub(crate) index: usize,
    snapshot: RefCell<Arc<Snapshot>>,
    pub(crate) timers: Timers,
    /// Connections for calls, by host and protocol.
    upstreams: RefCell<HashMap<usize, Rc<Upstream>, foldhash::fast::RandomState>>,
    pub(crate) http: Pool,
}

/// How often it is seen which hosts have gone.
const SWEEP: Duration = Duration::from_secs(1);

thread_local! {
    static CURRENT: RefCell<Option<Rc<Worker>>> = const { RefCell::new(None) };
}

/// Between 0 and 100, without 100.
pub(crate) fn random_percent() -> f64 {
    (random() >> 11) as f64 / (1u64 << 53) as f64 * 100.0
}

impl Worker {
    /// Makes this thread a worker; called before its first connection.
    pub(crate) fn start(index: usize, snapshot: Arc<Snapshot>) {
        let worker = Rc::new(Self {
            index,
            snapshot: RefCell::new(snapshot),
            timers: Timers::new(),
            upstreams: RefCell::default(),
            http: Pool::default(),
        });
        let timed = worker.clone();
        tokio::task::spawn_local(async move { timed.timers.run().await });
        let swept = Rc::downgrade(&worker);
        tokio::task::spawn_local(async move {
            while let Some(worker) = swept.upgrade() {
                worker.sweep();
                drop(worker);
                sleep(SWEEP).await;
            }
        });
        CURRENT.set(Some(worker));
    }

    /// The worker of this thread.
    ///
    /// # Panics
    /// On a thread that is none.
    pub(crate) fn current() -> Rc<Self> {
        let worker = CURRENT.with_borrow(Clone::clone);
        worker.expect("the proxy's connections live on its workers")
    }

    pub(crate) fn snapshot(&self) -> Arc<Snapshot> {
        self.snapshot.borrow().clone()
    }

    /// New requests see another configuration.
    pub(crate) fn set_snapshot(&self, snapshot: Arc<Snapshot>) {
        self.snapshot.replace(snapshot);
        self.sweep();
    }

    /// Connections to hosts that their clusters have no more end when their requests have.
    fn sweep(&self) {
        let mut leaving = Vec::new();
        self.upstreams.borrow_mut().retain(|_, upstream| {
            let stays = !upstream.host.has_left();
            if !stays {
                leaving.push(upstream.clone());
            }
            stays
        });
        self.http.sweep();
        for upstream in leaving {
            upstream.leave();
        }
    }

    /// This process ends: another one gets every call that waits for a host.
    pub(crate) fn move_calls(&self, to: &Sender<Moving>) {
        for upstream in self.upstreams.borrow().values() {
            tokio::task::spawn_local(upstream.clone().move_calls(to.clone()));
        }
    }

    /// The connection to a host, which may still be on its way.
    pub(crate) fn upstream(
        self: &Rc<Self>,
        cluster: &Arc<Cluster>,
        host: &Arc<Host>,
        codec: &'static dyn Codec,
    ) -> Rc<Upstream> {
        let key = host.id << 2 | codec.index();
        if let Some(upstream) = self.upstreams.borrow().get(&key) {
            upstream.set_cluster(cluster);
            return upstream.clone();
        }
        let upstream = Upstream::dial(self, cluster, host, codec);
        self.upstreams.borrow_mut().insert(key, upstream.clone());
        upstream
    }

    /// The next call to its host gets another connection.
    pub(crate) fn forget(&self, upstream: &Rc<Upstream>) {
        let key = upstream.host.id << 2 | upstream.codec.index();
        let mut upstreams = self.upstreams.borrow_mut();
        if upstreams
            .get(&key)
            .is_some_and(|current| Rc::ptr_eq(current, upstream))
        {
            upstreams.remove(&key);
        }
    }
}
