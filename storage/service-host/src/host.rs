//! The tasks beside a service's state: commands on their way to the log, effects on their way to the leader, and the passing of time.

use std::future::Future;
use std::net::SocketAddr;
use std::pin::Pin;
use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use tokio::sync::{mpsc, oneshot};
use tokio::task::JoinSet;
use tokio::time::{Instant, MissedTickBehavior, interval, sleep, timeout};

use crate::replica::{Signal, State};
use crate::service::Service;

/// The interval at which [`State::clock`] learns of new entries.
const TICK: Duration = Duration::from_millis(50);
/// How long to wait before a command is submitted again: longer each time.
/// While nobody leads.
const LEADERLESS_PAUSE: Duration = Duration::from_millis(20);
const PAUSE: Duration = Duration::from_millis(100);
const PAUSE_MAX: Duration = Duration::from_secs(5);
/// How long to wait before a leader is asked again whether this node is up to date.
const READ_PAUSE: Duration = Duration::from_millis(20);

/// What comes of an entry: the answers to its commands.
pub type Proposal = Pin<Box<dyn Future<Output = Result<Bytes, SubmitError>> + Send>>;
/// Called if this node leads, as soon as it has an entry, which may still be lost with it.
pub type OnTaken = Box<dyn FnOnce() + Send>;
/// Brings an entry to the log, wherever its leader is.
pub type Proposer = Arc<dyn Fn(Bytes, Option<OnTaken>) -> Proposal + Send + Sync>;
/// Waits until this node's state holds whatever was committed when it was called; false if nobody can say so now.
pub type Barrier = Arc<dyn Fn() -> Pin<Box<dyn Future<Output = bool> + Send>> + Send + Sync>;

/// Is told when a client has changed what others rely on: from where, who, what, and whether it was done.
pub type OnChange = Box<dyn Fn(SocketAddr, Option<&str>, &str, bool) + Send + Sync>;

/// Why a command has no answer.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum SubmitError {
    /// It was not carried out and never will be.
    #[error("{0}")]
    NotDone(String),
    /// It may have been carried out, or may be later.
    #[error("outcome unknown: {0}")]
    Unknown(String),
}

/// What a host needs.
pub struct Options<S: Service, G = Signal<S>> {
    /// The state.
    pub state: State<S>,
    /// What its log says.
    pub signals: mpsc::UnboundedReceiver<G>,
    /// The way into the log.
    pub propose: Proposer,
    /// Before the state is read.
    pub barrier: Barrier,
}

/// What comes of commands that need not be durable when they are answered.
pub enum Early<A> {
    /// This node leads and has them, and they may be lost with it. The rest is told later.
    Taken(oneshot::Receiver<Result<Vec<A>, SubmitError>>),
    /// They were carried out.
    Done(Vec<A>),
}

/// Commands that stand side by side in one entry of the log.
struct Request<S: Service> {
    commands: Vec<S::Command>,
    reply: oneshot::Sender<Result<Vec<S::Response>, SubmitError>>,
    taken: Option<oneshot::Sender<()>>,
}

/// A service that runs on this node. Cheap to clone.
pub struct Host<S: Service> {
    state: State<S>,
    requests: mpsc::UnboundedSender<Request<S>>,
    barrier: Barrier,
}

impl<S: Service> Clone for Host<S> {
    fn clone(&self) -> Self {
        Self {
            state: self.state.clone(),
            requests: self.requests.clone(),
            barrier: self.barrier.clone(),
        }
    }
}

/// Starts a host on this thread's runtime. `effects` are those of this node while it leads; a new leader gets what earlier ones left
/// outstanding. `events` are told on every node.
pub fn start<S: Service, G: Into<Signal<S>> + Send + 'static>(
    options: Options<S, G>,
    effects: impl Fn(&Host<S>, S::Effect) + Send + Sync + 'static,
    events: impl Fn(S::Event) + Send + 'static,
) -> Host<S> {
    let (requests, receiver) = mpsc::unbounded_channel();
    let host = Host {
        state: options.state,
        requests,
        barrier: options.barrier,
    };
    tokio::spawn(propose(receiver, options.propose));
    tokio::spawn(host.clone().run(options.signals, effects, events));
    host
}

/// How many groups of commands, each of which stays together, an entry of the log takes from the first one on. That one always fits: the log
/// says if it is too large.
pub fn entry_takes<'c, S: Service>(groups: impl Iterator<Item = &'c [S::Command]>) -> usize {
    let (mut count, mut bytes) = (0, 0);
    let fit = groups.take_while(|commands| {
        let is_first = count == 0;
        count += commands.len();
        bytes += commands.iter().map(S::bytes).sum::<usize>();
        is_first || count <= S::BATCH_MAX && bytes <= S::BATCH_BYTES_MAX
    });
    fit.count()
}

/// What has come since the last entry becomes the next one; entries do not wait for each other.
async fn propose<S: Service>(mut requests: mpsc::UnboundedReceiver<Request<S>>, propose: Proposer) {
    let mut batch = Vec::new();
    while !batch.is_empty() || requests.recv_many(&mut batch, S::BATCH_MAX).await > 0 {
        let fits = entry_takes::<S>(batch.iter().map(|one| &one.commands[..]));
        let (mut commands, mut replies, mut taken) = (Vec::new(), Vec::new(), Vec::new());
        for one in batch.drain(..fits) {
            taken.extend(one.taken);
            replies.push((one.commands.len(), one.reply));
            commands.extend(one.commands);
        }
        let on_taken = (!taken.is_empty()).then(|| -> OnTaken {
            Box::new(move || {
                for one in taken {
                    // Whoever has given up needs no answer.
                    let _ = one.send(());
                }
            })
        });
        let proposal = propose(S::encode(&commands), on_taken);
        tokio::spawn(async move {
            let answers = proposal.await.map(|content| S::decode_answers(&content));
            let mut answers = answers.map(Vec::into_iter);
            for (count, reply) in replies {
                let its = match &mut answers {
                    Ok(answers) => Ok(answers.by_ref().take(count).collect::<Vec<_>>()),
                    Err(why) => Err(why.clone()),
                };
                let _ = reply.send(match its {
                    Ok(its) if its.len() < count => Err(unknown_command()),
                    its => its,
                });
            }
        });
    }
}

fn unknown_command() -> SubmitError {
    SubmitError::NotDone("the log does not know this command".into())
}

/// The answer to a single command.
fn only<A>(answers: Vec<A>) -> Result<A, SubmitError> {
    answers.into_iter().next().ok_or_else(unknown_command)
}

impl<S: Service> Host<S> {
    /// The state on this node.
    pub fn state(&self) -> &State<S> {
        &self.state
    }

    /// Carries a command out, on whichever node the leader is.
    /// # Errors
    /// It was not carried out, or that is unknown.
    pub async fn submit(&self, command: S::Command) -> Result<S::Response, SubmitError> {
        only(self.submit_all(vec![command]).await?)
    }

    /// The same for commands that come together: they are carried out one after the other, with nothing between them. The log has a limit for
    /// an entry: see [`Service::BATCH_BYTES_MAX`].
    /// # Errors
    /// None was carried out, or that is unknown.
    pub async fn submit_all(
        &self,
        commands: Vec<S::Command>,
    ) -> Result<Vec<S::Response>, SubmitError> {
        let stopped = || SubmitError::Unknown("the host has stopped".into());
        let (reply, answers) = oneshot::channel();
        let request = Request {
            commands,
            reply,
            taken: None,
        };
        self.requests.send(request).map_err(|_| stopped())?;
        answers.await.map_err(|_| stopped())?
    }

    /// The same for commands that may be lost with the leader: if that is this node, they wait for no disk.
    /// # Errors
    /// Those of [`submit_all`](Self::submit_all).
    pub async fn submit_early(
        &self,
        commands: Vec<S::Command>,
    ) -> Result<Early<S::Response>, SubmitError> {
        let stopped = || SubmitError::Unknown("the host has stopped".into());
        let (reply, mut answer) = oneshot::channel();
        let (tell, taken) = oneshot::channel();
        let request = Request {
            commands,
            reply,
            taken: Some(tell),
        };
        self.requests.send(request).map_err(|_| stopped())?;
        tokio::select! {
            biased;
            done = &mut answer => Ok(Early::Done(done.map_err(|_| stopped())??)),
            Ok(()) = taken => Ok(Early::Taken(answer)),
        }
    }

    /// Waits until the state on this node holds whatever was committed when this was called, for `wait_max` at most. Whether it does.
    pub async fn read(&self, wait_max: Duration) -> bool {
        read(std::slice::from_ref(&self.barrier), wait_max).await
    }

    /// Submits a command that must not be carried out twice, again while it is certain that nothing was done, for `wait_max` at most.
    /// # Errors
    /// Those of the last attempt.
    pub async fn submit_once(
        &self,
        command: S::Command,
        wait_max: Duration,
    ) -> Result<S::Response, SubmitError>
    where
        S::Command: Clone,
    {
        only(self.submit_all_once(vec![command], wait_max).await?)
    }

    /// The same for commands that come together.
    /// # Errors
    /// Those of the last attempt.
    pub async fn submit_all_once(
        &self,
        commands: Vec<S::Command>,
        wait_max: Duration,
    ) -> Result<Vec<S::Response>, SubmitError>
    where
        S::Command: Clone,
    {
        let until = Instant::now() + wait_max;
        loop {
            match self.submit_all(commands.clone()).await {
                Err(SubmitError::NotDone(_)) if Instant::now() < until => {
                    sleep(LEADERLESS_PAUSE).await;
                }
                answer => return answer,
            }
        }
    }

    /// Submits a command that does no harm when it is carried out twice, until there is an answer or `wait_max` is over.
    /// # Errors
    /// Those of the last attempt.
    pub async fn submit_repeatedly(
        &self,
        command: S::Command,
        wait_max: Duration,
    ) -> Result<S::Response, SubmitError>
    where
        S::Command: Clone,
    {
        let began = Instant::now();
        let mut pause = PAUSE;
        loop {
            match self.submit(command.clone()).await {
                Err(why) if began.elapsed() <= wait_max => {
                    tracing::warn!(%why, "a command is not in the log yet");
                }
                answer => return answer,
            }
            sleep(pause).await;
            pause = PAUSE_MAX.min(pause * 2);
        }
    }

    async fn run<G: Into<Signal<S>>>(
        self,
        mut signals: mpsc::UnboundedReceiver<G>,
        effects: impl Fn(&Self, S::Effect) + Send + Sync,
        events: impl Fn(S::Event) + Send,
    ) {
        let mut timer = interval(TICK);
        timer.set_missed_tick_behavior(MissedTickBehavior::Delay);
        // Replacing the set aborts the timer of the previous leadership.
        let mut leader_timer = JoinSet::new();
        loop {
            tokio::select! {
                signal = signals.recv() => match signal.map(Into::into) {
                    None => return,
                    Some(Signal::Leads { epoch }) => {
                        self.take_over(epoch, &effects).await;
                        leader_timer = JoinSet::new();
                        leader_timer.spawn(crate::timer::run(self.clone(), epoch));
                    }
                    Some(Signal::Follows(_)) => leader_timer.abort_all(),
                    Some(Signal::Effects(all)) => all.into_iter().for_each(|one| effects(&self, one)),
                    Some(Signal::Events(all)) => all.into_iter().for_each(&events),
                },
                _ = timer.tick() => {
                    self.state.clock();
                }
            }
        }
    }

    /// Repeats the effects of earlier leaders that have no outcome.
    async fn take_over(&self, epoch: u64, effects: &impl Fn(&Self, S::Effect)) {
        let mut count = 0;
        for piece in 0.. {
            let outstanding = self.state.lock().outstanding(epoch, piece);
            let Some(outstanding) = outstanding else {
                break;
            };
            count += outstanding.len();
            outstanding.into_iter().for_each(|one| effects(self, one));
            tokio::task::yield_now().await;
        }
        let service = std::any::type_name::<S>();
        tracing::info!(service, epoch, outstanding = count, "this node leads");
    }
}

/// Waits until this node has of several logs whatever was committed when this was called, for `wait_max` at most. Whether it has.
pub async fn read(barriers: &[Barrier], wait_max: Duration) -> bool {
    let all = async {
        for barrier in barriers {
            while !barrier().await {
                sleep(READ_PAUSE).await;
            }
        }
    };
    timeout(wait_max, all).await.is_ok()
}
