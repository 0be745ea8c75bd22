//! Calls of Java methods by Dubbo2 and Triple, including Dubbo's built-in `$echo` and `$invoke`
//! (`apache/dubbo:dubbo-rpc/dubbo-rpc-api/src/main/java/org/apache/dubbo/rpc/filter/{EchoFilter,GenericFilter}.java`).

use std::fmt::Display;
use std::rc::Rc;
use std::sync::Arc;

use diwan_core_net::Connection;
use diwan_wire_hessian::{
    Decoder, Dialect, Encode, Encoder, Kind, Limits, Throwable, Value, ValueRef, array_of,
};
use diwan_wire_java::{ConversionError, TooComplex, from_plain_json, generalize, realize};

use super::{
    Dispatcher, Finish, MethodEntry, Payload, Rejection, RequestTarget, Respond, SendResult,
    ServiceEntry,
};
use crate::Context;
use crate::binding::ServiceKey;
use crate::value_encoding::ValueEncoding;

/// A request whose arguments are consecutive Hessian values.
pub(crate) struct Invocation<'a> {
    pub(crate) service: ServiceKey<'a>,
    pub(crate) method: &'a str,
    pub(crate) count: usize,
    pub(crate) arguments: &'a [u8],
    pub(crate) form: ValueEncoding,
}

impl Dispatcher {
    /// Runs a request. `is_exact` compares its parameter types with those of a method.
    pub(crate) fn invoke(
        &self,
        call: &Invocation<'_>,
        is_exact: impl Fn(&MethodEntry) -> bool,
        mut reply: impl Respond + 'static,
        context: Arc<Context>,
    ) {
        let entry = self.find_by_key(call.service);
        let argument_decoder = || call.form.decoder(call.arguments, self.limits);

        // Dubbo's built-in methods `$echo` and `$invoke` are recognized by name and argument count.
        let error_text = match (entry, call.method, call.count) {
            (Some(entry), ..) if call.form == ValueEncoding::Fastjson2 && !entry.has_fastjson2 => {
                Some(
                    "this service lacks the codec fastjson2: set prefer-serialization to hessian2"
                        .into(),
                )
            }
            (Some(_), "$echo", 1) => match argument_decoder().value() {
                Ok(value) => reply.send_value(Payload::Hessian(&value), &[]).err(),
                Err(error) => Some(error.to_string()),
            },
            (Some(entry), "$invoke" | "$invokeAsync", 3) => {
                match GenericCall::read(&mut argument_decoder(), entry, &context) {
                    Ok(generic) => {
                        let target = RequestTarget::new(
                            call.service,
                            Some(entry),
                            &generic.method,
                            generic.found,
                        );
                        // The result is converted to maps and lists, unless the caller asked for it
                        // unchanged.
                        let finish = if context.entry("generic") == Some(RAW_RETURN) {
                            Finish::new(reply, context)
                        } else {
                            Finish::new(GenericReply(reply), context)
                        };
                        return self.dispatch_hessian(
                            &target,
                            &generic.arguments,
                            ValueEncoding::Plain,
                            finish,
                        );
                    }
                    Err(error) => Some(format!("invalid generic call: {error}")),
                }
            }
            _ => {
                let found =
                    entry.and_then(|entry| entry.find_method(call.method, call.count, is_exact));
                let target = RequestTarget::new(call.service, entry, call.method, found);
                let finish = Finish::new(reply, context);
                return self.dispatch_hessian(&target, call.arguments, call.form, finish);
            }
        };

        if let Some(error_text) = error_text {
            reply.reject(Rejection::BadRequest, &error_text);
        }
    }
}

/// The generic mode in which the result is not converted to maps.
const RAW_RETURN: &str = "raw.return";

/// The reason why the arguments of `$invoke` are invalid.
#[derive(Debug, thiserror::Error)]
enum GenericCallError {
    #[error("the mode {0:?} is not supported; use generic=true")]
    UnsupportedMode(String),
    #[error("the method name is not a string")]
    MethodNameNotString,
    #[error(transparent)]
    Hessian(#[from] diwan_wire_hessian::Error),
    #[error(transparent)]
    Conversion(#[from] ConversionError),
    #[error(transparent)]
    TooComplex(#[from] TooComplex),
}

/// The decoded arguments of `$invoke(method, types, arguments)`.
struct GenericCall<'e> {
    method: String,
    found: Option<(&'e MethodEntry, bool)>,
    arguments: Vec<u8>,
}

impl<'e> GenericCall<'e> {
    /// Reads the three arguments of `$invoke`: the method's name, its parameter types and its
    /// arguments. Finds the method, and encodes the arguments again with its declared types.
    fn read(
        decoder: &mut Decoder<'_>,
        entry: &'e ServiceEntry,
        context: &Context,
    ) -> Result<Self, GenericCallError> {
        let mode = context.entry("generic").unwrap_or("true");
        if !["true", "false", "", RAW_RETURN].contains(&mode) {
            return Err(GenericCallError::UnsupportedMode(mode.to_owned()));
        }

        let values = decoder.values(3)?;
        let types = &values[1];
        let argument_values = &values[2];
        let method = values[0]
            .as_str()
            .ok_or(GenericCallError::MethodNameNotString)?;
        let types = types
            .items()
            .map(|name| class_name(name.as_str().unwrap_or_default()));
        let types: Vec<String> = types.take(argument_values.items().len()).collect();

        // A caller may leave out the types of a method that is not overloaded.
        let found = entry.find_method(method, argument_values.items().len(), |method| {
            types.is_empty() || method.descriptor.signatures == types
        });

        let mut arguments = Vec::new();
        let mut encoder = Encoder::new(Dialect::Final, &mut arguments);
        let declared = found
            .iter()
            .flat_map(|(method, _)| &method.descriptor.signatures);
        for (value, declared) in argument_values.items().zip(declared) {
            write_argument(value, declared, &mut encoder)?;
        }
        drop(encoder);

        Ok(Self {
            method: method.to_owned(),
            found,
            arguments,
        })
    }
}

/// Converts a type as written in Java source, such as `int[]`, to its class name.
fn class_name(name: &str) -> String {
    /// The JVM's limit.
    const DIMENSIONS_MAX: usize = 255;
    let element = name.trim_end_matches("[]");
    let dimensions = ((name.len() - element.len()) / 2).min(DIMENSIONS_MAX);
    (0..dimensions).fold(element.to_owned(), |name, _| array_of(&name))
}

fn write_argument(
    value: ValueRef<'_>,
    declared: &str,
    encoder: &mut Encoder<'_>,
) -> Result<(), GenericCallError> {
    match value.kind() {
        // Gateways pass numbers and dates as strings.
        Kind::Str(text) => from_plain_json(&text.into(), Some(declared))?.encode(encoder),
        _ => realize(value, encoder)?,
    }
    Ok(())
}

/// Sends the result of a generic call, in which the application's objects are maps.
struct GenericReply<R>(R);

impl<R: Respond> Respond for GenericReply<R> {
    fn connection(&self) -> &Rc<Connection> {
        self.0.connection()
    }

    fn defer(&mut self) {
        self.0.defer();
    }

    fn codec(&self) -> u8 {
        self.0.codec()
    }

    fn send_value(&mut self, value: Payload<'_>, entries: &[(String, String)]) -> SendResult {
        let Payload::Hessian(value) = value else {
            return self.0.send_value(value, entries);
        };

        let mut typed = Vec::new();
        let mut general = Vec::new();
        let mut encoder = Encoder::new(Dialect::Final, &mut typed);
        encoder.write_constant_names();
        value.encode(&mut encoder);
        drop(encoder);

        let typed_value = decode_value(&typed).map_err(|error| error.to_string())?;
        generalize(
            typed_value.root(),
            &mut Encoder::new(Dialect::Final, &mut general),
        )
        .map_err(|error| error.to_string())?;
        let general_value = decode_value(&general).map_err(|error| error.to_string())?;
        self.0.send_value(Payload::Hessian(&general_value), entries)
    }

    fn send_exception(
        &mut self,
        hessian: Option<&dyn Encode>,
        message: &dyn Display,
        entries: &[(String, String)],
    ) -> SendResult {
        let Some(generic) = hessian.and_then(generic_exception) else {
            return self.0.send_exception(hessian, message, entries);
        };
        self.0.send_exception(Some(&generic), message, entries)
    }

    fn reject(&mut self, rejection: Rejection, message: &str) -> Option<usize> {
        self.0.reject(rejection, message)
    }
}

/// Wraps an exception, because a generic caller does not have its class.
fn generic_exception(exception: &dyn Encode) -> Option<Throwable> {
    const CLASS: &str = "org.apache.dubbo.rpc.service.GenericException";

    let mut bytes = Vec::new();
    exception.encode(&mut Encoder::new(Dialect::Final, &mut bytes));
    let mut decoder = Decoder::with(&bytes, Some(Dialect::Final), Limits::default());
    let thrown = decoder
        .get::<Throwable>()
        .ok()
        .filter(|thrown| thrown.class != CLASS)?;

    let mut generic = Throwable::new(CLASS, thrown.to_string());
    let message = thrown.message.map_or_else(Value::null, Value::str);
    generic.fields = vec![
        ("exceptionClass".into(), Value::str(thrown.class)),
        ("exceptionMessage".into(), message),
    ];
    Some(generic)
}

fn decode_value(bytes: &[u8]) -> diwan_wire_hessian::Result<Value<'_>> {
    let mut decoder = Decoder::with(bytes, Some(Dialect::Final), Limits::default());
    decoder.value()
}
