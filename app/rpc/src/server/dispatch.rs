//! The path of a request through the server, for every binding: lookup, filters, guard rules and
//! the method.

use std::borrow::Cow;
use std::cell::Cell;
use std::rc::Rc;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering::Relaxed};

use diwan_wire_hessian::Limits;

use super::blocking::BlockingPool;
use super::callers::Callers;
use super::finish::FilteredRequest;
use super::{
    Arguments, Finish, Incoming, MethodDescriptor, MethodWorker, Rejection, RequestInfo,
    ServerFilter,
};
use crate::binding::ServiceKey;
use crate::codec::MethodInfo;
use crate::guard::{self, blocked_message, read_arguments};
use crate::value_encoding::ValueEncoding;

/// A published service on one worker.
pub(crate) struct ServiceEntry {
    pub(crate) name: String,
    pub(crate) ready: Arc<AtomicBool>,
    pub(crate) has_fastjson2: bool,
    pub(crate) methods: Vec<MethodEntry>,
}

/// A method of a published service on one worker.
pub(crate) struct MethodEntry {
    pub(crate) descriptor: MethodDescriptor,
    pub(crate) info: MethodInfo,
    /// The parameter types as Dubbo2 sends them.
    #[cfg(feature = "dubbo")]
    pub(crate) jvm_descriptor: String,
    pub(super) worker: Rc<dyn MethodWorker>,
    /// Guard resources and metrics.
    pub(super) callers: Callers,
}

/// Routes each request to its method. Each worker has its own dispatcher.
pub(crate) struct Dispatcher {
    /// Sorted by name.
    pub(crate) services: Vec<ServiceEntry>,
    /// Index of the most recently requested service, which is usually also the next one.
    pub(super) last: Cell<usize>,
    pub(super) filters: Arc<[Arc<dyn ServerFilter>]>,
    pub(super) blocking: BlockingPool,
    pub(crate) limits: Limits,
    /// Maximum size of a request, or of one message of a stream.
    pub(crate) request_bytes_max: usize,
}

/// Creates a dispatcher on the current worker.
pub(crate) type Dispatchers = Arc<dyn Fn() -> Rc<Dispatcher> + Send + Sync>;

/// The names that a request contains, and the result of looking them up.
pub(crate) struct RequestTarget<'a> {
    /// Unique name of the service.
    pub(crate) service: Cow<'a, str>,
    pub(crate) method: &'a str,
    pub(crate) has_service: bool,
    /// The method, and whether its parameter types matched exactly.
    pub(crate) found: Option<(&'a MethodEntry, bool)>,
}

impl<'a> RequestTarget<'a> {
    /// Describes a request for the service `key`, which resolved to `entry`.
    pub(crate) fn new(
        key: ServiceKey<'_>,
        entry: Option<&'a ServiceEntry>,
        method: &'a str,
        found: Option<(&'a MethodEntry, bool)>,
    ) -> Self {
        Self {
            service: entry.map_or_else(|| key.unique_name().into(), |entry| (&entry.name).into()),
            // Filters must see the declared name, however the request spelled it.
            method: found.map_or(method, |(found, _)| found.descriptor.name),
            has_service: entry.is_some(),
            found,
        }
    }

    /// Returns the error message, with SOFARPC's codes and wording
    /// (`sofastack/sofa-rpc:.../log-codes.properties`).
    pub(crate) fn not_found_message(&self) -> String {
        let service = &self.service;
        let method = self.method;
        if self.has_service {
            format!("RPC-020100011: Cannot find invoke method: [{method}], service: [{service}] ")
        } else {
            format!("RPC-020100010: RPC cannot find service: [{service}] ")
        }
    }
}

impl ServiceEntry {
    pub(crate) fn is_ready(&self) -> bool {
        self.ready.load(Relaxed)
    }

    pub(crate) fn find_by_name(&self, name: &str) -> Option<&MethodEntry> {
        self.methods
            .iter()
            .find(|method| method.descriptor.name == name)
    }

    /// Finds a method, and returns whether its parameter types matched exactly. Falls back to
    /// matching the name and argument count, because non-Java clients cannot always supply Java
    /// types.
    #[inline]
    pub(crate) fn find_method(
        &self,
        name: &str,
        count: usize,
        is_exact: impl Fn(&MethodEntry) -> bool,
    ) -> Option<(&MethodEntry, bool)> {
        let mut fallback = None;
        for method in &self.methods {
            if method.descriptor.name == name && method.descriptor.signatures.len() == count {
                if is_exact(method) {
                    return Some((method, true));
                }
                fallback.get_or_insert((method, false));
            }
        }
        fallback
    }
}

impl Dispatcher {
    /// Runs a request. `for_rules` decodes its arguments, if a guard rule needs them.
    #[inline(always)]
    pub(crate) fn dispatch(
        &self,
        target: &RequestTarget<'_>,
        arguments: Arguments<'_, '_>,
        for_rules: impl FnOnce() -> guard::Arguments,
        mut finish: Finish,
    ) {
        if !self.filters.is_empty()
            && let Err(message) = self.run_filters(target, &mut finish)
        {
            return finish.reject(Rejection::Filter, &message);
        }
        finish.timings.end_phase(|details| &mut details.filters);

        let Some((method, is_exact)) = target.found else {
            return finish.reject(Rejection::NotFound, &target.not_found_message());
        };

        let caller = finish.context.as_ref().and_then(|context| context.caller());
        let resources = method.callers.resources_for(caller.unwrap_or_default());
        let rule_arguments = resources.need_arguments().then(for_rules);
        let now = finish.connection().now();
        if let Err(refused) =
            finish.check_guard_rules(resources, rule_arguments.unwrap_or_default(), now)
        {
            return finish.reject(Rejection::Limit, &blocked_message(&refused));
        }

        method.worker.clone().call(Incoming {
            arguments,
            finish,
            blocking: &self.blocking,
            unmatched: (!is_exact).then(|| target.not_found_message()),
        });
    }

    /// Runs a request whose arguments are consecutive Hessian values.
    pub(crate) fn dispatch_hessian(
        &self,
        target: &RequestTarget<'_>,
        arguments: &[u8],
        form: ValueEncoding,
        finish: Finish,
    ) {
        let open = || form.decoder(arguments, self.limits);
        let mut decoder = open();
        let count = target
            .found
            .map_or(0, |(method, _)| method.descriptor.signatures.len());
        let for_rules = || read_arguments(count, &mut open());
        self.dispatch(target, Arguments::Hessian(&mut decoder), for_rules, finish);
    }

    /// Runs a request whose arguments are in a codec other than Hessian.
    pub(crate) fn dispatch_content(
        &self,
        target: &RequestTarget<'_>,
        codec: u8,
        content: &[u8],
        finish: Finish,
    ) {
        self.dispatch(
            target,
            Arguments::Other { codec, content },
            Default::default,
            finish,
        );
    }

    fn run_filters(&self, target: &RequestTarget<'_>, finish: &mut Finish) -> Result<(), String> {
        let remote = finish.remote();
        let Some(context) = &finish.context else {
            return Ok(());
        };

        let info = RequestInfo {
            service: &target.service,
            method: target.method,
            remote,
            context,
        };
        for filter in self.filters.iter() {
            filter.before(&info)?;
        }

        finish.filtered = Some(Box::new(FilteredRequest {
            filters: self.filters.clone(),
            service: target.service.to_string(),
            method: target.method.to_owned(),
            remote,
            started_at: finish.connection().now(),
        }));
        Ok(())
    }

    /// Finds a ready service by its unique name.
    pub(super) fn find_service(&self, name: &str) -> Option<&ServiceEntry> {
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
        entry.is_ready().then_some(entry)
    }

    /// Returns the services of an interface, with the parts of their names.
    pub(crate) fn services_of<'s>(
        &'s self,
        interface: &str,
    ) -> impl Iterator<Item = (ServiceKey<'s>, &'s ServiceEntry)> {
        let first = self
            .services
            .partition_point(|entry| entry.name.as_str() < interface);
        self.services[first..]
            .iter()
            .take_while(move |entry| entry.name.starts_with(interface))
            .map(|entry| (ServiceKey::parse(&entry.name), entry))
            .filter(move |(key, _)| key.interface == interface)
    }

    /// Finds a ready service. A request without a version also matches the only version of its
    /// interface and group, because plain gRPC and HTTP clients send none.
    pub(crate) fn find_by_key(&self, wanted: ServiceKey<'_>) -> Option<&ServiceEntry> {
        let mut candidate = None;
        let mut candidates = 0;
        for (key, entry) in self.services_of(wanted.interface) {
            if key == wanted {
                return entry.is_ready().then_some(entry);
            }
            if key.group == wanted.group {
                (candidate, candidates) = (Some(entry), candidates + 1);
            }
        }
        candidate.filter(|entry| wanted.version.is_none() && candidates == 1 && entry.is_ready())
    }
}
