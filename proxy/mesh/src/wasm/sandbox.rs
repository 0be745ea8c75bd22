//! Runs the callbacks of a module, and undoes one that traps.
//!
//! A trap leaves the module's memory half changed, although other requests still have their state
//! in it. The sandbox therefore keeps a copy of the memory and a journal of everything that has
//! entered the module since. WebAssembly is deterministic, so replaying the journal on the copy
//! yields the state before the failed callback. A replay calls no host function and has no outside
//! effect.

use std::cell::Cell;
use std::ops::Range;

use wasmi::{
    Caller, Error, Func, Global, Memory, Store, StoreLimits, StoreLimitsBuilder, TrapCode,
    TypedFunc, Val, ValType,
};

use super::globals;
use super::host::Host;

/// The memory is copied when the journal has reached this size, or the memory's if that is larger.
const JOURNAL_BYTES: usize = 1 << 20;
/// The memory is also copied after this much work, which bounds the time of a replay.
const JOURNAL_FUEL: u64 = 30_000_000;
/// Fuel for the call of a host function, besides one unit for each byte that it transfers.
const HOST_CALL_FUEL: u64 = 500;
const TABLE_ELEMENTS_MAX: usize = 1 << 20;
const ARGUMENTS_MAX: usize = 12;

/// Error from starting a module.
#[derive(Debug, thiserror::Error)]
pub(super) enum StartError {
    #[error("{0}")]
    Instantiate(String),
    #[error("{export}: {reason}{logged}")]
    Callback {
        export: &'static str,
        reason: String,
        logged: String,
    },
}

/// Error from running a callback of a module.
#[derive(Debug, thiserror::Error)]
pub(super) enum CallError {
    /// An earlier trap could not be undone.
    #[error("the instance has failed")]
    Broken,
    #[error("{export}: {}", describe_error(error))]
    Trap { export: &'static str, error: Error },
}

/// The functions that a module may export, in the order of [`EXPORTS`].
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Callback {
    Initialize,
    Main,
    Start,
    ContextCreate,
    VmStart,
    Configure,
    Tick,
    RequestHeaders,
    RequestBody,
    RequestTrailers,
    ResponseHeaders,
    ResponseBody,
    ResponseTrailers,
    CalloutResponse,
    Done,
    Log,
    Delete,
}

const EXPORTS: [&str; 17] = [
    "_initialize",
    "main",
    "_start",
    "proxy_on_context_create",
    "proxy_on_vm_start",
    "proxy_on_configure",
    "proxy_on_tick",
    "proxy_on_request_headers",
    "proxy_on_request_body",
    "proxy_on_request_trailers",
    "proxy_on_response_headers",
    "proxy_on_response_body",
    "proxy_on_response_trailers",
    "proxy_on_http_call_response",
    "proxy_on_done",
    "proxy_on_log",
    "proxy_on_delete",
];

/// The error code that a host function returns to the module.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) struct Status(pub(super) u32);

impl Status {
    pub(super) const NOT_FOUND: Self = Self(1);
    pub(super) const BAD_ARGUMENT: Self = Self(2);
    pub(super) const INVALID_MEMORY_ACCESS: Self = Self(6);
    pub(super) const CAS_MISMATCH: Self = Self(8);
    pub(super) const INTERNAL_FAILURE: Self = Self(10);
    pub(super) const UNIMPLEMENTED: Self = Self(12);
    /// Not a code, but the module's request to stop.
    pub(super) const EXIT: Self = Self(u32::MAX);
}

pub(super) type HostFunction = for<'a> fn(&mut Host, &mut HostCall<'a>) -> Result<(), Status>;

/// The arguments of a host function, and its only way to pass data to the module.
pub(super) struct HostCall<'a> {
    pub(super) arguments: [u64; ARGUMENTS_MAX],
    memory: &'a [u8],
    journal: &'a mut Journal,
    bytes_read: Cell<usize>,
}

impl<'a> HostCall<'a> {
    pub(super) fn u32_argument(&self, index: usize) -> u32 {
        self.arguments[index] as u32
    }

    /// Returns the bytes whose address and length are the arguments from `index`.
    pub(super) fn bytes_argument(&self, index: usize) -> Result<&'a [u8], Status> {
        self.read(self.u32_argument(index), self.u32_argument(index + 1))
    }

    pub(super) fn read(&self, address: u32, length: u32) -> Result<&'a [u8], Status> {
        let bytes = self
            .memory
            .get(address as usize..address as usize + length as usize)
            .ok_or(Status::INVALID_MEMORY_ACCESS)?;
        self.bytes_read.set(self.bytes_read.get() + bytes.len());
        Ok(bytes)
    }

    /// Writes `bytes` to the address in the argument at `index`.
    pub(super) fn write(&mut self, index: usize, bytes: &[u8]) -> Result<(), Status> {
        let address = self.u32_argument(index);
        let bytes = self.journal.append(|out| out.extend_from_slice(bytes));
        self.journal
            .steps
            .push(JournalStep::Write { address, bytes });
        Ok(())
    }

    /// Copies the bytes that `fill` appends into a new allocation of the module. The arguments from
    /// `index` receive its address and length.
    pub(super) fn return_with(
        &mut self,
        index: usize,
        fill: impl FnOnce(&mut Vec<u8>),
    ) -> Result<(), Status> {
        let out = [self.u32_argument(index), self.u32_argument(index + 1)];
        let bytes = self.journal.append(fill);
        self.journal
            .steps
            .push(JournalStep::Allocate { out, bytes });
        Ok(())
    }

    pub(super) fn return_bytes(&mut self, index: usize, bytes: &[u8]) -> Result<(), Status> {
        self.return_with(index, |out| out.extend_from_slice(bytes))
    }
}

#[derive(Default)]
struct Journal {
    steps: Vec<JournalStep>,
    /// The data to which the steps refer.
    bytes: Vec<u8>,
    fuel_used: u64,
}

/// An input to the module. The steps of a host function end with `Return`.
#[derive(Clone)]
enum JournalStep {
    Call(Callback, [u32; 5]),
    Write { address: u32, bytes: Range<usize> },
    Allocate { out: [u32; 2], bytes: Range<usize> },
    Return(Status),
}

impl Journal {
    fn append(&mut self, fill: impl FnOnce(&mut Vec<u8>)) -> Range<usize> {
        let start = self.bytes.len();
        fill(&mut self.bytes);
        start..self.bytes.len()
    }

    fn size(&self) -> usize {
        self.bytes.len() + self.steps.len() * size_of::<JournalStep>()
    }
}

/// The data in the module's store.
pub(super) struct StoreData {
    host: Host,
    journal: Journal,
    /// The index of the next step, during a replay.
    replaying: Option<usize>,
    limits: StoreLimits,
    /// The module's memory and allocator, once it is instantiated.
    exports: Option<(Memory, Option<TypedFunc<u32, u32>>)>,
}

/// Executes a host function, or repeats its effects during a replay.
///
/// A host function never writes to the module's memory itself. It appends its effects to the
/// journal, and they are applied from there, so that a first run and a replay take the same path.
pub(super) fn call_host(
    function: HostFunction,
    mut caller: Caller<'_, StoreData>,
    arguments: &[Val],
    results: &mut [Val],
) -> Result<(), Error> {
    let (memory, allocator) = caller
        .data()
        .exports
        .ok_or_else(|| Error::new("the start function calls the host"))?;
    let (bytes, data) = memory.data_and_store_mut(&mut caller);
    let first_step = data.replaying.unwrap_or(data.journal.steps.len());

    // A replay skips the host function and applies only the steps that the journal has recorded.
    let fuel = match data.replaying {
        None => HOST_CALL_FUEL + record_host_call(function, arguments, bytes, data)?,
        Some(_) => HOST_CALL_FUEL,
    };

    // The steps of this call end with its return value.
    let count = data
        .journal
        .steps
        .iter()
        .skip(first_step)
        .position(|step| matches!(step, JournalStep::Return(_)));
    let last_step = first_step + count.ok_or_else(|| Error::new("the replay has diverged"))?;
    // The allocator may call the host itself. Its steps follow those of this call.
    data.replaying = data.replaying.map(|_| last_step + 1);

    let fuel_left = caller
        .get_fuel()?
        .checked_sub(fuel)
        .ok_or(TrapCode::OutOfFuel)?;
    caller.set_fuel(fuel_left)?;

    for index in first_step..=last_step {
        let (address, bytes) = match caller.data().journal.steps[index].clone() {
            JournalStep::Write { address, bytes } => (address, bytes),
            JournalStep::Allocate { out, bytes } => {
                let address = allocate_in_module(&mut caller, memory, allocator, bytes.len(), out)?;
                (address, bytes)
            }
            JournalStep::Return(Status::EXIT) => return Err(Error::i32_exit(0)),
            JournalStep::Return(status) => {
                results
                    .iter_mut()
                    .filter(|result| result.ty() == ValType::I32)
                    .for_each(|result| *result = Val::I32(status.0 as i32));
                break;
            }
            JournalStep::Call(..) => return Err(Error::new("the replay has diverged")),
        };

        let (memory, data) = memory.data_and_store_mut(&mut caller);
        let target = memory
            .get_mut(address as usize..address as usize + bytes.len())
            .ok_or(TrapCode::MemoryOutOfBounds)?;
        target.copy_from_slice(&data.journal.bytes[bytes]);
    }
    Ok(())
}

/// Runs a host function, and records its effects and its status in the journal. Returns the number
/// of bytes that it has read and written, each of which costs fuel.
fn record_host_call(
    function: HostFunction,
    arguments: &[Val],
    memory: &[u8],
    data: &mut StoreData,
) -> Result<u64, Error> {
    let to_u64 = |value: &Val| {
        value
            .i32()
            .map(|value| u64::from(value as u32))
            .or(value.i64().map(|value| value as u64))
    };
    let arguments = std::array::from_fn(|index| arguments.get(index).and_then(to_u64).unwrap_or(0));

    let journal_bytes_before = data.journal.bytes.len();
    let mut call = HostCall {
        arguments,
        memory,
        journal: &mut data.journal,
        bytes_read: Cell::new(0),
    };
    let status = function(&mut data.host, &mut call)
        .err()
        .unwrap_or(Status(0));

    let transferred_bytes = call.bytes_read.get() + call.journal.bytes.len() - journal_bytes_before;
    data.journal.steps.push(JournalStep::Return(status));

    // A callback that fills the journal beyond its limit is treated like one that runs too long.
    if data.journal.size() > JOURNAL_BYTES + 2 * data.host.plugin.program.memory_bytes_max {
        return Err(TrapCode::OutOfFuel.into());
    }
    Ok(transferred_bytes as u64)
}

/// Allocates `length` bytes with the module's allocator, and returns their address. Also stores the
/// address at `out[0]` and the length at `out[1]`, where the module expects them.
fn allocate_in_module(
    caller: &mut Caller<'_, StoreData>,
    memory: Memory,
    allocator: Option<TypedFunc<u32, u32>>,
    length: usize,
    out: [u32; 2],
) -> Result<u32, Error> {
    let allocator = allocator.ok_or_else(|| {
        Error::new("the module exports neither proxy_on_memory_allocate nor malloc")
    })?;
    let address = if length == 0 {
        0
    } else {
        allocator.call(&mut *caller, length as u32)?
    };
    if address == 0 && length > 0 {
        return Err(TrapCode::GrowthOperationLimited.into());
    }

    memory.write(&mut *caller, out[0] as usize, &address.to_le_bytes())?;
    memory.write(
        &mut *caller,
        out[1] as usize,
        &(length as u32).to_le_bytes(),
    )?;
    Ok(address)
}

/// An instantiated module.
struct Guest {
    store: Store<StoreData>,
    memory: Memory,
    globals: Vec<Global>,
    /// Each callback with its numbers of parameters and results, which differ between ABI versions.
    callbacks: [Option<(Func, usize, usize)>; EXPORTS.len()],
}

impl Guest {
    /// Instantiates the plugin's module within its limits, and looks up its memory, allocator,
    /// globals and callbacks.
    fn new(host: Host) -> Result<Self, Error> {
        let program = host.plugin.program.clone();
        let limits = StoreLimitsBuilder::new()
            .memory_size(program.memory_bytes_max)
            .table_elements(TABLE_ELEMENTS_MAX)
            .tables(4);
        let data = StoreData {
            host,
            journal: Journal::default(),
            replaying: None,
            limits: limits.trap_on_grow_failure(true).build(),
            exports: None,
        };

        let mut store = Store::new(program.module.engine(), data);
        store.limiter(|data| &mut data.limits);
        store.set_fuel(program.fuel.for_start())?;

        let instance = program
            .linker
            .instantiate_and_start(&mut store, &program.module)?;
        let memory = instance
            .get_memory(&store, "memory")
            .ok_or_else(|| Error::new("it does not export its memory"))?;
        let allocator = ["proxy_on_memory_allocate", "malloc"]
            .into_iter()
            .find_map(|name| instance.get_typed_func(&store, name).ok());
        store.data_mut().exports = Some((memory, allocator));

        // A checkpoint must include the mutable globals, which are exported under generated names.
        let globals = (0..).map_while(|index| {
            instance.get_global(&store, &format!("{}{index}", globals::EXPORT_NAME_PREFIX))
        });
        let globals = globals
            .filter(|global| {
                global.ty(&store).mutability().is_mut() && global.ty(&store).content().is_num()
            })
            .collect();

        let callbacks = EXPORTS.map(|name| {
            instance.get_func(&store, name).map(|function| {
                (
                    function,
                    function.ty(&store).params().len(),
                    function.ty(&store).results().len(),
                )
            })
        });

        Ok(Self {
            store,
            memory,
            globals,
            callbacks,
        })
    }

    /// Runs a callback, and returns its result. It is `None` if the module has no such callback.
    fn run(&mut self, callback: Callback, arguments: [u32; 5]) -> Result<Option<i32>, Error> {
        let Some((function, parameters, results)) = self.callbacks[callback as usize] else {
            return Ok(None);
        };
        let arguments = arguments.map(|value| Val::I32(value as i32));
        let mut result = [Val::I32(0)];
        function.call(
            &mut self.store,
            &arguments[..parameters.min(arguments.len())],
            &mut result[..results.min(1)],
        )?;
        Ok(result[0].i32().filter(|_| results > 0))
    }
}

/// A running module.
pub(super) struct Sandbox {
    guest: Guest,
    /// The memory and the globals at the start of the journal.
    checkpoint: (Vec<u8>, Vec<Val>),
    /// Whether a trap could not be undone, so that no callback may run any more.
    is_broken: bool,
    /// Whether the module has reached its memory limit, which a leak makes permanent.
    is_exhausted: bool,
}

impl Sandbox {
    /// Instantiates and configures a module. The error describes why that failed.
    pub(super) fn start(host: Host) -> Result<Self, StartError> {
        let plugin = host.plugin.clone();
        let mut guest =
            Guest::new(host).map_err(|error| StartError::Instantiate(describe_error(&error)))?;
        let root_context = plugin.root_context;
        let is_reactor = guest.callbacks[Callback::Initialize as usize].is_some();

        // A WASI reactor is initialized with `_initialize`, and a WASI command with `_start`.
        let entry: &[_] = if is_reactor {
            &[Callback::Initialize, Callback::Main]
        } else {
            &[Callback::Start]
        };
        // Each call has a context ID, and the size of the configuration that it may read.
        let setup_calls = [
            (Callback::ContextCreate, root_context, 0),
            (
                Callback::VmStart,
                root_context,
                plugin.program.configuration.len(),
            ),
            (
                Callback::Configure,
                root_context,
                plugin.configuration.len(),
            ),
        ];

        for (callback, context, size) in entry.iter().map(|entry| (*entry, 0, 0)).chain(setup_calls)
        {
            guest.store.data_mut().host.is_configuring = callback == Callback::Configure;
            let reason = match guest.run(callback, [context, size as u32, 0, 0, 0]) {
                Ok(Some(0)) if matches!(callback, Callback::VmStart | Callback::Configure) => {
                    "it returned false".to_owned()
                }
                // `_start` may end by exiting, which is not a failure.
                Err(error) if callback != Callback::Start || error.i32_exit_status().is_none() => {
                    describe_error(&error)
                }
                _ => continue,
            };

            let logged = guest
                .store
                .data()
                .host
                .last_log
                .iter()
                .map(|line| format!(" after logging {line:?}"));
            return Err(StartError::Callback {
                export: EXPORTS[callback as usize],
                reason,
                logged: logged.collect(),
            });
        }

        let mut sandbox = Self {
            guest,
            checkpoint: Default::default(),
            is_broken: false,
            is_exhausted: false,
        };
        sandbox.save_checkpoint();
        Ok(sandbox)
    }

    pub(super) fn host(&mut self) -> &mut Host {
        &mut self.guest.store.data_mut().host
    }

    /// Returns whether new requests should get a new instance.
    pub(super) fn needs_replacement(&self) -> bool {
        self.is_broken || self.is_exhausted
    }

    /// Runs a callback that is given a body of `body_bytes`. If it fails, the module is in
    /// its earlier state again, and the error describes the failure.
    pub(super) fn call(
        &mut self,
        callback: Callback,
        arguments: [u32; 5],
        body_bytes: u64,
    ) -> Result<Option<i32>, CallError> {
        if self.is_broken {
            return Err(CallError::Broken);
        }

        let store = &mut self.guest.store;
        let fuel = store
            .data()
            .host
            .plugin
            .program
            .fuel
            .for_callback(body_bytes);

        // The journal records the call, so that a replay can repeat it.
        let steps = &mut store.data_mut().journal.steps;
        let steps_before_call = steps.len();
        steps.push(JournalStep::Call(callback, arguments));
        let result = store
            .set_fuel(fuel)
            .and_then(|()| self.guest.run(callback, arguments));

        let store = &mut self.guest.store;
        let fuel_left = store.get_fuel().unwrap_or(0);
        let memory_bytes = self.guest.memory.data_size(&*store);
        let journal = &mut store.data_mut().journal;
        journal.fuel_used += fuel - fuel_left;

        // Undo a failed call. Otherwise, take a new checkpoint once a replay would be too costly.
        if let Err(error) = &result {
            journal.steps.truncate(steps_before_call);
            self.is_exhausted |= error.as_trap_code() == Some(TrapCode::GrowthOperationLimited);
            self.is_broken = self.restore_checkpoint().is_err();
        } else if journal.size() > memory_bytes.max(JOURNAL_BYTES)
            || journal.fuel_used > JOURNAL_FUEL
        {
            self.save_checkpoint();
        }

        result.map_err(|error| CallError::Trap {
            export: EXPORTS[callback as usize],
            error,
        })
    }

    /// Copies the module's state, and starts a new journal.
    fn save_checkpoint(&mut self) {
        let Guest {
            store,
            memory,
            globals,
            ..
        } = &mut self.guest;
        memory.data(&*store).clone_into(&mut self.checkpoint.0);
        self.checkpoint.1 = globals.iter().map(|global| global.get(&*store)).collect();

        let journal = &mut store.data_mut().journal;
        journal.fuel_used = 0;
        journal.steps.clear();
        journal.bytes.clear();
        journal.bytes.shrink_to(2 * JOURNAL_BYTES);
    }

    /// Rebuilds the module's state from the copy and the journal. It needs a new instance, because
    /// a memory cannot shrink.
    fn restore_checkpoint(&mut self) -> Result<(), Error> {
        let mut guest = Guest::new(Host::for_validation(self.host().plugin.clone()))?;

        // Restore the memory and the globals. A memory grows in pages of 2^16 bytes.
        let missing_bytes = self
            .checkpoint
            .0
            .len()
            .saturating_sub(guest.memory.data_size(&guest.store));
        guest
            .memory
            .grow(&mut guest.store, missing_bytes as u64 >> 16)?;
        guest
            .memory
            .write(&mut guest.store, 0, &self.checkpoint.0)?;
        for (global, value) in guest.globals.iter().zip(&self.checkpoint.1) {
            global.set(&mut guest.store, value.clone())?;
        }

        // Replay the callbacks. Each one advances `replaying` past the steps of its host calls.
        let journal = std::mem::take(&mut self.guest.store.data_mut().journal);
        guest.store.set_fuel(journal.fuel_used.saturating_mul(2))?;
        guest.store.data_mut().journal = journal;

        let mut next_step = 0;
        while let Some(step) = guest.store.data().journal.steps.get(next_step) {
            let JournalStep::Call(callback, arguments) = *step else {
                return Err(Error::new("the replay has diverged"));
            };
            guest.store.data_mut().replaying = Some(next_step + 1);
            guest.run(callback, arguments)?;
            next_step = guest
                .store
                .data_mut()
                .replaying
                .take()
                .unwrap_or(usize::MAX);
        }

        // The new instance continues with the real host state instead of its temporary one.
        std::mem::swap(&mut guest.store.data_mut().host, self.host());
        self.guest = guest;
        self.save_checkpoint();
        Ok(())
    }
}

fn describe_error(error: &Error) -> String {
    match error.as_trap_code() {
        Some(TrapCode::OutOfFuel) => "it used up its fuel".to_owned(),
        Some(TrapCode::GrowthOperationLimited) => "it reached its memory limit".to_owned(),
        _ if error.i32_exit_status().is_some() => "it exited".to_owned(),
        _ => error.to_string(),
    }
}
