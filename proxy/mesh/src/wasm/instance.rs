//! The running modules of a worker, with their timers and callouts.

use std::cell::{Cell, RefCell};
use std::rc::{Rc, Weak};
use std::sync::Arc;
use std::time::Duration;

use tokio::task::JoinHandle;
use tokio::time::{Instant, MissedTickBehavior, interval_at};

use super::host::{DeferredEffects, Host, StreamState};
use super::plugin::Plugin;
use super::properties::Properties;
use super::sandbox::{Callback, Sandbox, StartError};
use super::stream::Stream;
use crate::callout::Callout;
use crate::failure::{Cause, Failure};
use crate::http::BufferedResponse;
use crate::metrics::Downstream as Counter;
use crate::request::Request;
use crate::worker::Worker;

/// Maximum number of instances that were replaced at their memory limit and still have requests.
const RETIRED_MAX: usize = 4;

/// The current instance of each plugin. An instance that is replaced lives on until its last
/// request has ended.
#[derive(Default)]
pub(crate) struct Instances {
    current: RefCell<Vec<(Arc<Plugin>, Rc<Instance>)>>,
    retired: RefCell<Vec<Weak<Instance>>>,
}

impl Instances {
    /// Starts the plugins of a new configuration, so that their timers run without any request.
    pub(crate) fn start(&self, plugins: &[Arc<Plugin>]) {
        self.current.take();
        for plugin in plugins {
            // A request reports the error, after another attempt.
            let _ = self.get_or_start(plugin);
        }
    }

    fn get_or_start(&self, plugin: &Arc<Plugin>) -> Result<Rc<Instance>, StartError> {
        let mut current = self.current.borrow_mut();
        if let Some(index) = current
            .iter()
            .position(|(running_plugin, _)| Arc::ptr_eq(running_plugin, plugin))
        {
            let instance = &current[index].1;
            let mut retired = self.retired.borrow_mut();
            retired.retain(|instance| instance.strong_count() > 0);
            if !instance.sandbox.borrow().needs_replacement()
                || retired.len() >= RETIRED_MAX && Rc::strong_count(instance) > 1
            {
                return Ok(instance.clone());
            }
            retired.push(Rc::downgrade(&current.swap_remove(index).1));
        }

        let sandbox = Sandbox::start(Host::new(plugin.clone()))?;
        let instance = Rc::new(Instance {
            sandbox: RefCell::new(sandbox),
            last_context: Cell::new(0),
            timer: Cell::new(None),
        });

        let effects = instance.with_host(|host| std::mem::take(&mut host.effects));
        instance.apply_effects(effects);
        current.push((plugin.clone(), instance.clone()));
        Ok(instance)
    }

    /// Creates the context of a request.
    pub(crate) fn open(
        &self,
        plugin: &Arc<Plugin>,
        request: &dyn Request,
    ) -> Result<Rc<Stream>, Failure> {
        let properties = Properties::from_request(request);
        let instance = self
            .get_or_start(plugin)
            .map_err(|error| report_failure(plugin, Some(&properties), &error.to_string()))?;

        let id = instance.with_host(|host| {
            // Allocate the next context ID that is not in use. IDs wrap around within the positive
            // range of an `i32`.
            let mut ids = std::iter::successors(Some(instance.last_context.get()), |id| {
                Some(id.wrapping_add(1) & i32::MAX as u32)
            })
            .skip(1);
            let id = ids
                .find(|id| ![0, plugin.root_context].contains(id) && !host.streams.contains_key(id))
                .unwrap_or_default();
            host.streams.insert(
                id,
                StreamState {
                    messages: Default::default(),
                    properties,
                    failure: None,
                    has_trapped: false,
                },
            );
            id
        });
        instance.last_context.set(id);

        if instance
            .call(
                id,
                Callback::ContextCreate,
                [id, plugin.root_context, 0, 0, 0],
                0,
            )
            .is_err()
        {
            let failure = instance.with_host(|host| host.streams.remove(&id)?.failure);
            return Err(
                failure.unwrap_or(Failure::new(Cause::Internal, "a WebAssembly filter failed"))
            );
        }

        Ok(Rc::new(Stream::new(instance, id)))
    }
}

/// Logs and counts the failure of a module, and returns the error for the caller.
fn report_failure(plugin: &Plugin, request: Option<&Properties>, reason: &str) -> Failure {
    tracing::warn!(
        plugin = plugin.program.name,
        reason,
        "a WebAssembly filter failed"
    );

    if let Some(request) = request {
        request
            .metrics
            .add(Worker::current().index, Counter::WasmFailed, 1);
    }

    Failure::new(
        Cause::Internal,
        format!("a WebAssembly filter failed in {reason}"),
    )
}

/// Marks a callback that has trapped. Its request has been given the failure.
pub(super) struct Trapped;

pub(super) struct Instance {
    sandbox: RefCell<Sandbox>,
    last_context: Cell<u32>,
    timer: Cell<Option<JoinHandle<()>>>,
}

impl Drop for Instance {
    fn drop(&mut self) {
        self.timer.take().iter().for_each(JoinHandle::abort);
    }
}

impl Instance {
    pub(super) fn with_host<T>(&self, access: impl FnOnce(&mut Host) -> T) -> T {
        access(self.sandbox.borrow_mut().host())
    }

    /// Runs a callback on behalf of `context`. If it traps, the request with that context fails.
    pub(super) fn call(
        self: &Rc<Self>,
        context: u32,
        callback: Callback,
        arguments: [u32; 5],
        body_bytes: u64,
    ) -> Result<Option<i32>, Trapped> {
        let mut sandbox = self.sandbox.borrow_mut();
        sandbox.host().context = context;
        let result = sandbox.call(callback, arguments, body_bytes);

        let host = sandbox.host();
        let effects = std::mem::take(&mut host.effects);
        let result = result.map_err(|error| {
            let stream = host.streams.get_mut(&context);
            let failure = report_failure(
                &host.plugin,
                stream.as_ref().map(|stream| &stream.properties),
                &error.to_string(),
            );
            if let Some(stream) = stream {
                stream.has_trapped = true;
                stream.fail(failure);
            }
            Trapped
        })?;

        drop(sandbox);
        self.apply_effects(effects);
        Ok(result)
    }

    fn apply_effects(self: &Rc<Self>, effects: DeferredEffects) {
        for (token, context, callout) in effects.callouts {
            self.with_host(|host| host.callouts_in_flight += 1);
            tokio::task::spawn_local(run_callout(Rc::downgrade(self), token, context, callout));
        }
        if let Some(period) = effects.tick_period {
            let timer = (!period.is_zero())
                .then(|| tokio::task::spawn_local(run_tick_timer(Rc::downgrade(self), period)));
            self.timer.replace(timer).iter().for_each(JoinHandle::abort);
        }
    }
}

async fn run_tick_timer(instance: Weak<Instance>, period: Duration) {
    let mut ticks = interval_at(Instant::now() + period, period);
    ticks.set_missed_tick_behavior(MissedTickBehavior::Delay);

    loop {
        ticks.tick().await;
        let Some(instance) = instance.upgrade() else {
            return;
        };
        let root = instance.with_host(|host| host.plugin.root_context);
        if instance
            .call(root, Callback::Tick, [root, 0, 0, 0, 0], 0)
            .is_err()
        {
            // A timer that loops would otherwise keep the worker busy all the time.
            ticks.reset_after(period.max(Duration::from_secs(1)));
        }
    }
}

/// Sends a callout and passes its response to the module. A failed callout has no headers.
async fn run_callout(instance: Weak<Instance>, token: u32, context: u32, callout: Callout) {
    let response = match callout.send().await {
        Ok(response) => BufferedResponse {
            headers: super::http::response_map(response.status, &response.headers),
            ..response
        },
        Err(failure) => {
            tracing::debug!(problem = %failure.text, "a callout of a WebAssembly filter failed");
            BufferedResponse::default()
        }
    };

    let Some(instance) = instance.upgrade() else {
        return;
    };
    let [headers, body, trailers] = [
        response.headers.len(),
        response.body.len(),
        response.trailers.len(),
    ]
    .map(|size| size as u32);

    let root = instance.with_host(|host| {
        (host.callout_response, host.callouts_in_flight) = (response, host.callouts_in_flight - 1);
        host.plugin.root_context
    });

    let _ = instance.call(
        context,
        Callback::CalloutResponse,
        [root, token, headers, body, trailers],
        u64::from(body),
    );
    instance.with_host(|host| host.callout_response = BufferedResponse::default());
}
