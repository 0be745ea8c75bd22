//! Combines the commands of concurrent requests into log entries.

use std::collections::VecDeque;

use crate::service::Service;

/// Collects requests and divides them, in order, into batches that each fit into one log entry.
///
/// `W` is whatever waits for the responses to a request. The batcher has no timer: its owner
/// pushes the requests that are ready and then pops all batches.
pub struct Batcher<S: Service, W> {
    batches: VecDeque<Batch<S, W>>,
}

/// The requests of one log entry.
pub struct Batch<S: Service, W> {
    /// The commands of all requests, in order.
    pub commands: Vec<S::Command>,
    /// The waiter of each request, with the number of its commands.
    pub waiters: Vec<(W, usize)>,
    bytes: usize,
}

impl<S: Service, W> Batch<S, W> {
    pub(crate) fn single(commands: Vec<S::Command>, waiter: W) -> Self {
        Self {
            waiters: vec![(waiter, commands.len())],
            bytes: commands.iter().map(S::bytes).sum(),
            commands,
        }
    }
}

impl<S: Service, W> Default for Batcher<S, W> {
    fn default() -> Self {
        Self {
            batches: VecDeque::new(),
        }
    }
}

impl<S: Service, W> Batcher<S, W> {
    /// Adds a request. Its commands always stay in one batch. A request that exceeds the limits of
    /// [`Service`] gets a batch of its own, which the log may reject as too large.
    pub fn push(
        &mut self,
        commands: impl AsRef<[S::Command]> + IntoIterator<Item = S::Command>,
        waiter: W,
    ) {
        let count = commands.as_ref().len();
        let bytes: usize = commands.as_ref().iter().map(S::bytes).sum();
        match self.batches.back_mut() {
            Some(last)
                if last.commands.len() + count <= S::BATCH_MAX
                    && last.bytes + bytes <= S::BATCH_BYTES_MAX =>
            {
                last.commands.extend(commands);
                last.waiters.push((waiter, count));
                last.bytes += bytes;
            }
            _ => self.batches.push_back(Batch {
                commands: commands.into_iter().collect(),
                waiters: vec![(waiter, count)],
                bytes,
            }),
        }
    }

    /// Removes the oldest batch.
    pub fn pop(&mut self) -> Option<Batch<S, W>> {
        self.batches.pop_front()
    }

    /// Returns true if no request is waiting.
    pub fn is_empty(&self) -> bool {
        self.batches.is_empty()
    }
}
