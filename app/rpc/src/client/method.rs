use std::borrow::Cow;
use std::sync::{Arc, OnceLock};

use crate::codec::Codecs;
use crate::guard::MethodResources;

/// Client-side description of a method with arguments `A` (a tuple), return value `T` and declared
/// exception `E`.
#[derive(Debug)]
pub struct ClientMethod<A, T, E> {
    pub(crate) name: &'static str,
    pub(crate) signatures: Vec<Cow<'static, str>>,
    pub(crate) codecs: Codecs<A, T, E>,
    pub(crate) resources: OnceLock<Arc<MethodResources>>,
}

impl<A, T, E> ClientMethod<A, T, E> {
    /// Creates a method from its Java name, parameter types and codecs.
    pub fn new(
        name: &'static str,
        signatures: Vec<Cow<'static, str>>,
        codecs: Codecs<A, T, E>,
    ) -> Self {
        Self {
            name,
            signatures,
            codecs,
            resources: OnceLock::new(),
        }
    }
}
