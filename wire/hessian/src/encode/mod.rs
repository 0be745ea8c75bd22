//! The encoder, which appends values to a buffer and chooses the same encodings as Java.

mod container;
mod scalar;
mod shared;
mod text;

use std::any::Any;
use std::collections::BTreeMap;
use std::sync::Arc;

use smallvec::SmallVec;

use crate::class::Class;
use crate::dialect::Dialect;
use crate::value::WrittenNodes;

/// Encodes the values of one body, which share class definitions, type names and reference numbers.
///
/// The encoder does not allocate for up to eight classes, eight type names and sixteen open lists.
pub struct Encoder<'a> {
    out: &'a mut Vec<u8>,
    dialect: Dialect,
    /// Reference number of the next list, map or object.
    next_reference: u32,
    classes: SmallVec<[ClassSlot; 8]>,
    /// Locations in `out` of the type names written so far.
    types: SmallVec<[OutputRange; 8]>,
    /// For each open list, whether it needs an end tag.
    lists: SmallVec<[bool; 16]>,
    /// Rarely needed state, allocated on first use.
    rare: Option<Box<RareState>>,
}

#[derive(Default)]
struct RareState {
    /// See [`Encoder::write_constant_names`].
    constant_names: bool,
    /// See [`Encoder::adapt_time_classes`].
    adapts_time_classes: bool,
    marks_exact_types: bool,
    /// Indexes of class definitions by their bytes, for those beyond `LINEAR_SEARCH_MAX`.
    /// `type_numbers` does the same for type names.
    class_numbers: BTreeMap<Box<[u8]>, u32>,
    type_numbers: BTreeMap<Box<[u8]>, u32>,
    /// Reference numbers of the `Shared` values written so far, by address. The stored handle
    /// prevents the address from being reused.
    shared: BTreeMap<usize, (u32, Arc<dyn Any + Send + Sync>)>,
    /// The parts of each `Value` arena that have been written, by arena ID.
    written: BTreeMap<u64, WrittenNodes>,
}

/// A class definition that was written.
#[derive(Clone, Copy)]
struct ClassSlot {
    /// The static class of this definition, if any. Lookups compare its address first.
    class: Option<&'static Class>,
    /// Location of the definition in `out`. Definitions with equal bytes are the same class.
    definition: OutputRange,
}

/// A range of the output.
#[derive(Clone, Copy)]
struct OutputRange {
    start: usize,
    end: usize,
}

/// Number of classes and types that are searched linearly. Further ones use a map, so that
/// re-encoding hostile input is not quadratic.
const LINEAR_SEARCH_MAX: usize = 16;

/// The extra field of an enum constant after [`Encoder::mark_exact_types`]. Java ignores it.
pub const ENUM_MARKER: &str = "$enum";

/// A type that can be encoded as Hessian. Encoding cannot fail.
#[diagnostic::on_unimplemented(
    message = "`{Self}` has no Java counterpart",
    note = "add `#[derive(diwan::Hessian)]` and `#[hessian(class = \"..\")]` to your own types"
)]
pub trait Encode {
    /// Appends the value.
    fn encode(&self, e: &mut Encoder<'_>);
}

impl<'a> Encoder<'a> {
    /// Creates an encoder that appends one body to `out`.
    #[inline]
    pub fn new(dialect: Dialect, out: &'a mut Vec<u8>) -> Self {
        Encoder {
            out,
            dialect,
            next_reference: 0,
            classes: SmallVec::new(),
            types: SmallVec::new(),
            lists: SmallVec::new(),
            rare: None,
        }
    }

    /// Writes each constant of a derived enum as a string instead of an object, as JSON and Dubbo's
    /// generic calls represent it.
    pub fn write_constant_names(&mut self) {
        self.rare.get_or_insert_default().constant_names = true;
    }

    #[inline]
    pub(crate) fn writes_constant_names(&self) -> bool {
        self.rare.as_ref().is_some_and(|rare| rare.constant_names)
    }

    /// Writes the `java.time` objects of a dynamic value with the classes of this dialect. SOFA
    /// Hessian and Dubbo have their own classes for them.
    pub fn adapt_time_classes(&mut self) {
        self.rare.get_or_insert_default().adapts_time_classes = true;
    }

    /// Keeps the types that Hessian does not distinguish, for a body that is converted to another
    /// format. A `byte`, `short`, `float` or `char` becomes an object of its boxed class with the
    /// field `value`, and an enum constant gets the field [`ENUM_MARKER`].
    pub fn mark_exact_types(&mut self) {
        self.rare_state_mut().marks_exact_types = true;
    }

    #[inline]
    pub(crate) fn marks_exact_types(&self) -> bool {
        self.rare
            .as_ref()
            .is_some_and(|rare| rare.marks_exact_types)
    }

    /// Starts the object that marks the next scalar as a value of `class`, if that is wanted.
    #[inline]
    pub(crate) fn mark_boxed_class(&mut self, class: &str) -> &mut Self {
        if self.marks_exact_types() {
            self.object_dyn(class, &["value"]);
        }
        self
    }

    /// Returns the class to write in place of `class`, if it differs.
    pub(crate) fn adapted_class(&self, class: &[u8]) -> Option<Vec<u8>> {
        self.rare.as_ref().filter(|rare| rare.adapts_time_classes)?;
        crate::types::handle_class_in_dialect(self.dialect, str::from_utf8(class).ok()?)
            .map(String::into_bytes)
    }

    /// Returns the encoder's dialect.
    #[inline]
    pub fn dialect(&self) -> Dialect {
        self.dialect
    }

    /// Appends a value. `e.value(&x)` is equivalent to `x.encode(&mut e)`.
    #[inline]
    pub fn value<T: Encode + ?Sized>(&mut self, value: &T) {
        value.encode(self);
    }

    fn rare_state_mut(&mut self) -> &mut RareState {
        self.rare.get_or_insert_default()
    }

    #[inline]
    fn is_draft(&self) -> bool {
        self.dialect == Dialect::Draft
    }
}
