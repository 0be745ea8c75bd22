pub fn retyped(_: u64) {}
pub enum GainsVariant { A, B }
pub enum VariantGainsField { A { a: u8, b: u8 } }
#[non_exhaustive]
pub enum BecomesNonExhaustive { A }
pub enum Aliased { A }
pub type BecomesAlias = Aliased;
pub struct GainsField { pub a: u8, pub b: u8 }
pub struct GainsPrivateField { pub a: u8, b: u8 }
pub struct TupleGainsField(pub u8, u8);
pub struct LosesSend { a: std::sync::MutexGuard<'static, u8> }
pub struct LosesClone { a: u8 }
pub trait GainsMethod { fn run(&self); }
pub trait LosesDefault { fn run(&self); }
pub trait LosesDyn { fn run<T>(&self) {} }
pub struct ChangesDefault<T = u16>(T);
pub fn changes_foreign_type(_: std::collections::btree_set::IntoIter<u8>) {}
pub struct GainsBound<T>(T);
impl<T> GainsBound<T> { pub fn a() {} }
impl<T: Clone> GainsBound<T> { pub fn b() {} }
pub struct TupleError(pub u8);
mod private { pub struct Leaked { pub b: u8 } }
pub fn leak() -> private::Leaked { loop {} }
pub enum NewError { A }

#[non_exhaustive]
pub enum Open { A, B }
#[non_exhaustive]
pub struct OpenOptions { pub a: u8, pub b: u8 }
#[derive(Clone)]
pub struct Opaque { a: u8, b: u8 }
pub trait GainsDefault { fn run(&self) {} }
pub enum NewEnum { A }
pub use NewEnum as OldEnum;
pub struct NewStruct { a: u8 }
pub type OldStruct = NewStruct;
pub fn convert(new: NewEnum) -> NewStruct { loop {} }
pub struct Moved;
pub mod deep { pub use crate::Moved; }
#[doc(hidden)]
pub fn hidden() {}
#[non_exhaustive]
pub enum OpenError { A }
