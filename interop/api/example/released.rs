// These items break in `changed.rs`.
pub fn removed() {}
pub fn retyped(_: u32) {}
pub enum GainsVariant { A }
pub enum VariantGainsField { A { a: u8 } }
pub enum BecomesNonExhaustive { A }
pub enum BecomesAlias { A }
pub struct GainsField { pub a: u8 }
pub struct GainsPrivateField { pub a: u8 }
pub struct TupleGainsField(pub u8);
pub struct LosesSend { a: u8 }
#[derive(Clone)]
pub struct LosesClone { a: u8 }
pub trait GainsMethod {}
pub trait LosesDefault { fn run(&self) {} }
pub trait LosesDyn {}
pub struct ChangesDefault<T = u8>(T);
pub fn changes_foreign_type(_: std::collections::hash_set::IntoIter<u8>) {}
pub struct GainsBound<T>(T);
impl<T> GainsBound<T> { pub fn a() {} pub fn b() {} }
mod private { pub struct Leaked { pub a: u8 } }
pub fn leak() -> private::Leaked { loop {} }

// These items change compatibly.
#[non_exhaustive]
pub enum Open { A }
#[non_exhaustive]
pub struct OpenOptions { pub a: u8 }
pub struct Opaque(u8);
pub trait GainsDefault {}
pub enum OldEnum { A }
pub struct OldStruct { a: u8 }
pub fn convert(old: OldEnum) -> OldStruct { loop {} }
pub mod deep { pub struct Moved; }
pub fn hidden() {}
