//! Object identity: values that several fields, or the value itself, refer to.

use std::any::Any;
use std::borrow::Cow;
use std::fmt;
use std::ops::Deref;
use std::sync::{Arc, OnceLock, Weak};

use crate::decode::{Decode, Decoder};
use crate::encode::{Encode, Encoder};
use crate::error::{Error, Result};
use crate::java_type::JavaType;

/// A value with Java object identity. It is encoded once and then referenced, and all references
/// decode to the same value.
///
/// A reference to a value that is still being decoded, such as a child's `parent`, becomes weak.
/// All other references are strong. Strong references therefore point only to completed values, so
/// cycles do not leak memory.
pub struct Shared<T>(SharedPointer<T>);

/// A strong or weak reference. The cell is empty only while its value is being decoded.
enum SharedPointer<T> {
    Strong(Arc<OnceLock<T>>),
    Weak(Weak<OnceLock<T>>),
}

/// A strong reference to the value of a [`Shared`].
pub struct SharedRef<T>(Arc<OnceLock<T>>);

impl<T> Shared<T> {
    /// Wraps a value, giving it a new identity.
    pub fn new(value: T) -> Self {
        Shared(SharedPointer::Strong(Arc::new(OnceLock::from(value))))
    }

    /// Creates a value that can refer to itself. `make` receives a weak reference to the value that
    /// it returns.
    pub fn new_cyclic(make: impl FnOnce(Shared<T>) -> T) -> Self {
        let cell = Arc::new(OnceLock::new());
        let value = make(Shared(SharedPointer::Weak(Arc::downgrade(&cell))));
        // The cell is new, so setting it cannot fail.
        let _ = cell.set(value);
        Shared(SharedPointer::Strong(cell))
    }

    /// Returns the value, or `None` if this is a weak reference whose target has been dropped or is
    /// incomplete.
    pub fn get(&self) -> Option<SharedRef<T>> {
        let cell = self.cell()?;
        cell.get()?;
        Some(SharedRef(cell))
    }

    /// Returns a weak reference to the same value.
    pub fn downgrade(&self) -> Self {
        match &self.0 {
            SharedPointer::Strong(cell) => Shared(SharedPointer::Weak(Arc::downgrade(cell))),
            SharedPointer::Weak(cell) => Shared(SharedPointer::Weak(cell.clone())),
        }
    }

    /// Returns whether this is a weak reference, which does not keep the value alive.
    pub fn is_weak(&self) -> bool {
        matches!(self.0, SharedPointer::Weak(_))
    }

    /// Returns whether both references point to the same value.
    pub fn ptr_eq(&self, other: &Self) -> bool {
        match (self.cell(), other.cell()) {
            (Some(a), Some(b)) => Arc::ptr_eq(&a, &b),
            _ => false,
        }
    }

    fn cell(&self) -> Option<Arc<OnceLock<T>>> {
        match &self.0 {
            SharedPointer::Strong(cell) => Some(cell.clone()),
            SharedPointer::Weak(cell) => cell.upgrade(),
        }
    }
}

impl<T> Clone for Shared<T> {
    fn clone(&self) -> Self {
        match &self.0 {
            SharedPointer::Strong(cell) => Shared(SharedPointer::Strong(cell.clone())),
            SharedPointer::Weak(cell) => Shared(SharedPointer::Weak(cell.clone())),
        }
    }
}

/// Compares the values of strong edges. Weak edges close a cycle, and are all equal.
impl<T: PartialEq> PartialEq for Shared<T> {
    fn eq(&self, other: &Self) -> bool {
        match (&self.0, &other.0) {
            (SharedPointer::Strong(left), SharedPointer::Strong(right)) => left == right,
            _ => self.is_weak() && other.is_weak(),
        }
    }
}

impl<T> Deref for SharedRef<T> {
    type Target = T;

    fn deref(&self) -> &T {
        self.0
            .get()
            .expect("Shared::get checked that the cell is set")
    }
}

/// Prints a weak reference as `Shared(..)`, because its target may be the value that is being
/// printed.
impl<T: fmt::Debug> fmt::Debug for Shared<T> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match &self.0 {
            SharedPointer::Strong(cell) => f.debug_tuple("Shared").field(&cell.get()).finish(),
            SharedPointer::Weak(_) => f.write_str("Shared(..)"),
        }
    }
}

/// Encodes a dangling weak reference as null.
impl<T: Encode + Send + Sync + 'static> Encode for Shared<T> {
    fn encode(&self, e: &mut Encoder<'_>) {
        match self.cell() {
            Some(cell) if cell.get().is_some() => e.write_shared(&cell, |e| {
                if let Some(value) = cell.get() {
                    value.encode(e);
                }
            }),
            _ => e.null(),
        }
    }
}

impl<'de, T: Decode<'de> + Send + Sync + 'static> Decode<'de> for Shared<T> {
    fn decode(d: &mut Decoder<'de>) -> Result<Self> {
        let start = d.position();
        if let Some(number) = d.take_reference()? {
            if let Some(shared) = find_decoded_value(d, number) {
                return Ok(shared);
            }
            // The target was decoded as another type, so decode it again as `T`.
            d.rewind(start);
            return decode_and_register(d, number);
        }
        let number = d.next_container_number()?;
        decode_and_register(d, number)
    }

    fn absent() -> Option<Self> {
        T::absent().map(Shared::new)
    }
}

/// Returns the value that was decoded from container `number`, if it has type `T`.
fn find_decoded_value<T: Send + Sync + 'static>(d: &Decoder<'_>, number: u32) -> Option<Shared<T>> {
    let cell = d
        .shared_value(number)?
        .clone()
        .downcast::<OnceLock<T>>()
        .ok()?;
    Some(Shared(if d.is_open(number) {
        SharedPointer::Weak(Arc::downgrade(&cell))
    } else {
        SharedPointer::Strong(cell)
    }))
}

/// Decodes a value and registers it as container `number`, unless it turns out not to be a
/// container.
fn decode_and_register<'de, T: Decode<'de> + Send + Sync + 'static>(
    d: &mut Decoder<'de>,
    number: u32,
) -> Result<Shared<T>> {
    let cell: Arc<OnceLock<T>> = Arc::default();
    let erased: Arc<dyn Any + Send + Sync> = cell.clone();
    let previous = d.set_shared_value(number, Some(erased));

    let offset = d.position();
    let value = T::decode(d)?;

    // A scalar has no reference number, so the number still belongs to the next container.
    if !d.is_registered(number) {
        d.set_shared_value(number, previous);
    }

    match cell.set(value) {
        Ok(()) => Ok(Shared(SharedPointer::Strong(cell))),
        // The cell is new and only this function sets it.
        Err(_) => Err(Error::Cycle {
            offset,
            target: offset,
        }),
    }
}

impl<T: JavaType> JavaType for Shared<T> {
    fn java_type() -> Cow<'static, str> {
        T::java_type()
    }

    fn java_boxed() -> Cow<'static, str> {
        T::java_boxed()
    }
}
