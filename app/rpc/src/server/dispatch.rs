//! The path of a request through the server.

use std::borrow::Cow;
use std::cell::Cell;
use std::rc::Rc;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering::Relaxed};
use std::time::Duration;

use diwan_bolt::{Kind, Status, write_entry};
use diwan_hessian::{Decoder, Limits};
use diwan_net::bolt::{Handler, Incoming as BoltIncoming};
use diwan_sofarpc::{Error, Request};

use super::blocking::BlockingPool;
use super::callers::Callers;
use super::method::{Watched, deserialization_failed, send_failure};
use super::{
    Arguments, Finish, Incoming, MethodDescriptor, MethodWorker, RequestInfo, ServerFilter,
};
use crate::Context;
use crate::guard::{message, read_arguments};
use crate::phase_timings::PhaseTimings;

/// Size of the fixed header of a Bolt request frame.
const REQUEST_HEAD_BYTES: usize = 22;

/// A published service on one worker.
pub(super) struct Entry {
    pub(super) name: String,
    pub(super) ready: Arc<AtomicBool>,
    pub(super) methods: Vec<(MethodDescriptor, Rc<dyn MethodWorker>)>,
    /// Guard resources and metrics of each method.
    pub(super) callers: Vec<Callers>,
}

/// Routes each request to its method. Each worker has its own dispatcher.
pub(super) struct Dispatcher {
    /// Sorted by name.
    pub(super) services: Vec<Entry>,
    /// Index of the most recently requested service, which is usually also the next one.
    pub(super) last: Cell<usize>,
    pub(super) filters: Arc<[Arc<dyn ServerFilter>]>,
    pub(super) blocking: BlockingPool,
    pub(super) limits: Limits,
}

impl Handler for Dispatcher {
    fn request(&self, incoming: BoltIncoming<'_>) {
        let BoltIncoming {
            frame,
            mut responder,
            ..
        } = incoming;
        let now = responder.connection().now();
        let mut timings = PhaseTimings::begin(|| "".into());
        let mut decoder = Decoder::with(frame.content, None, self.limits);
        let request = match Request::read(&frame, &mut decoder) {
            Ok(request) => request,
            // No handler exists for requests of this class.
            Err(Error::Class { found, .. }) => {
                let message = format!("No user processor found for request: {found}");
                return send_failure(&mut responder, Status::ServerException, &message);
            }
            Err(error) => {
                let message = deserialization_failed(&error.to_string());
                return send_failure(&mut responder, Status::ServerDeserialException, &message);
            }
        };

        let timeout_ms = match frame.head.kind {
            Kind::Request { timeout_ms } if timeout_ms > 0 => Some(timeout_ms as u64),
            _ => None,
        };
        let remain_ms = request
            .deadline_remain_ms
            .map(|remain| remain.max(0) as u64);
        let deadline = [timeout_ms, remain_ms]
            .into_iter()
            .flatten()
            .min()
            .map(|ms| now + Duration::from_millis(ms));
        let mut header = Cow::Borrowed(frame.header);
        for (key, value) in &request.trace {
            write_entry(header.to_mut(), key, value);
        }
        let context = Context::new(&header, now, deadline);
        timings.end(|details| &mut details.deserialization);
        timings.tell(|details| {
            details.queue = Some(now.elapsed());
            details.invoke_type = context.entry("type").unwrap_or("sync").to_owned().into();
            let parts = [frame.class, frame.header, frame.content].map(<[u8]>::len);
            details.request_bytes = Some(REQUEST_HEAD_BYTES + parts.iter().sum::<usize>());
        });
        let mut finish = Finish {
            responder,
            timings,
            context: Some(context),
            watched: None,
            guarded: None,
            wait: None,
        };

        if let Err(refusal) = self.before(&request, &mut finish) {
            return finish.error(&refusal);
        }
        finish.timings.end(|details| &mut details.filters);
        // The error codes and wording are SOFARPC's
        // (`sofastack/sofa-rpc:.../log-codes.properties`).
        let Some(entry) = self.find_service(&request.service) else {
            return finish.error(&format!(
                "RPC-020100010: RPC cannot find service: [{}] ",
                request.service
            ));
        };
        match find_method(&entry.methods, &request) {
            Some((place, is_exact)) => {
                let caller = finish.context.as_ref().and_then(|context| context.caller());
                let resources = entry.callers[place].of(caller.unwrap_or_default());
                let count = request.signatures.as_ref().map(|known| known.len());
                let looked_at = match count.filter(|_| resources.look_at_arguments()) {
                    Some(count) => {
                        let mut reader = Decoder::with(frame.content, None, self.limits);
                        // Skip to the arguments. This cannot fail, because the same bytes were
                        // parsed above.
                        let _ = Request::read(&frame, &mut reader);
                        read_arguments(count, &mut reader)
                    }
                    None => Default::default(),
                };
                if let Err(refused) = finish.enter(resources, looked_at, now) {
                    return finish.error(&message(&refused));
                }
                let method = &entry.methods[place].1;
                let unmatched = (!is_exact).then(|| no_such_method(&request));
                let arguments = match request.signatures {
                    Some(_) => Arguments::Hessian(&mut decoder),
                    None => Arguments::Other {
                        codec: frame.head.codec,
                        content: frame.content,
                    },
                };
                let blocking = &self.blocking;
                method.clone().call(Incoming {
                    arguments,
                    finish,
                    blocking,
                    unmatched,
                });
            }
            None => finish.error(&no_such_method(&request)),
        }
    }
}

impl Dispatcher {
    fn before(&self, request: &Request<'_>, finish: &mut Finish) -> Result<(), String> {
        if self.filters.is_empty() {
            return Ok(());
        }
        let Some(context) = &finish.context else {
            return Ok(());
        };
        let remote = finish.responder.connection().remote();
        let info = RequestInfo {
            service: &request.service,
            method: &request.method,
            remote,
            context,
        };
        for filter in self.filters.iter() {
            filter.before(&info)?;
        }
        finish.watched = Some(Box::new(Watched {
            filters: self.filters.clone(),
            service: request.service.to_string(),
            method: request.method.to_string(),
            remote,
            began: finish.responder.connection().now(),
        }));
        Ok(())
    }

    fn find_service(&self, name: &str) -> Option<&Entry> {
        let last = self.services.get(self.last.get())?;
        let entry = if last.name == name {
            last
        } else {
            let index = self
                .services
                .binary_search_by(|entry| entry.name.as_str().cmp(name))
                .ok()?;
            self.last.set(index);
            &self.services[index]
        };
        entry.ready.load(Relaxed).then_some(entry)
    }
}

fn no_such_method(request: &Request<'_>) -> String {
    format!(
        "RPC-020100011: Cannot find invoke method: [{}], service: [{}] ",
        request.method, request.service
    )
}

/// Finds a method and returns its index and whether the signature matched exactly. Falls back to
/// matching the name and argument count, because non-Java clients cannot always supply Java types.
fn find_method(
    methods: &[(MethodDescriptor, Rc<dyn MethodWorker>)],
    request: &Request<'_>,
) -> Option<(usize, bool)> {
    let named = || {
        let descriptors = methods.iter().map(|(descriptor, _)| descriptor).enumerate();
        descriptors.filter(|(_, descriptor)| descriptor.name == request.method)
    };
    let Some(signatures) = &request.signatures else {
        // Other codecs carry no signatures, so method names must be unique.
        return named().next().map(|(place, _)| (place, true));
    };
    let exact = |descriptor: &MethodDescriptor| {
        descriptor.signatures.len() == signatures.len()
            && descriptor
                .signatures
                .iter()
                .zip(signatures)
                .all(|(ours, theirs): (&Cow<'_, str>, _)| ours == theirs)
    };
    let guess = || named().find(|(_, descriptor)| descriptor.signatures.len() == signatures.len());
    match named().find(|(_, descriptor)| exact(descriptor)) {
        Some((place, _)) => Some((place, true)),
        None => guess().map(|(place, _)| (place, false)),
    }
}
