use std::sync::Arc;

use diwan_wire_hessian::{Decoder, Dialect, Encoder, Kind};

use super::channel::EncodeHessian;
use super::{CallInfo, Provider};
use crate::attachments::Entries;

/// Restricts the providers that a call may use. Routers are applied in sequence
/// (`sofastack/sofa-rpc:core/api/src/main/java/com/alipay/sofa/rpc/client/RouterChain.java`).
pub trait Router: Send + Sync + 'static {
    /// Returns true if the call may be sent to this provider.
    fn allows(&self, call: &CallInfo<'_>, provider: &Provider) -> bool;
}

/// The providers that a call may still use, each with its index in the consumer's list.
pub(crate) type Candidates<'p> = Vec<(usize, &'p Provider)>;

/// A router that sees all providers, so that it can fall back to others if none matches.
pub(crate) trait ListRouter: Send + Sync {
    fn route(&self, call: &RoutedCall<'_>, candidates: &mut Candidates<'_>);
}

/// The routing rules that a [`Discovery`](super::Discovery) has for a service.
#[doc(hidden)]
pub struct Routing(pub(crate) Arc<dyn ListRouter>);

/// The parts of a call that routing rules can test.
pub(crate) struct RoutedCall<'a> {
    pub(crate) method: &'a str,
    pub(crate) entries: Entries<'a>,
    pub(crate) arguments: Option<&'a EncodeHessian<'a>>,
}

impl RoutedCall<'_> {
    pub(crate) fn attachment(&self, key: &str) -> Option<&str> {
        let found = self.entries.attachments().filter(|(name, _)| *name == key);
        found.last().map(|(_, value)| value)
    }

    /// Returns a string, a number, a boolean or an enum constant as Java's `String.valueOf` does.
    pub(crate) fn argument(&self, index: usize) -> Option<String> {
        let mut bytes = Vec::new();
        self.arguments?(&mut Encoder::new(Dialect::Draft, &mut bytes));
        let mut decoder = Decoder::new(&bytes);
        (0..index).try_for_each(|_| decoder.skip()).ok()?;

        let argument = decoder.value().ok()?;
        Some(match argument.kind() {
            Kind::Null => "null".to_owned(),
            Kind::Bool(flag) => flag.to_string(),
            Kind::Int(number) => number.to_string(),
            Kind::Long(number) => number.to_string(),
            Kind::Double(number) => format!("{number:?}"),
            Kind::Str(text) => text.to_owned(),
            _ if argument.root().len() == 1 => argument.fields().next()?.1.as_str()?.to_owned(),
            _ => return None,
        })
    }
}
