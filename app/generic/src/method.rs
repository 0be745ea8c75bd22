//! Resolves method signatures when the caller gives no parameter types.
//!
//! A server matches signatures exactly and executes nothing if none matches. It is therefore safe
//! to try other signatures that fit the arguments. The signature that matches is cached.

use std::collections::HashMap;

use diwan_app_rpc::{ErrorKind, RpcError};
use diwan_wire_hessian::{Throwable, Value};
use parking_lot::Mutex;
use serde_json::Value as Json;

use diwan_wire_java::{
    ConversionError, InferredType, Types, alternatives_with_doubles, infer_type, to_value,
};

/// Maximum number of signatures to try before reporting that the method does not exist.
const SIGNATURES_TRIED_MAX: usize = 400;
/// Maximum number of retries after the server fails to deserialize the arguments.
const DECODE_RETRIES_MAX: usize = 16;
/// Maximum number of missing arguments to fill with null. `PADDED_SIGNATURES_TRIED_MAX` limits the
/// signatures tried for each count.
const NULL_ARGUMENTS_MAX: usize = 2;
const PADDED_SIGNATURES_TRIED_MAX: usize = 100;
/// Maximum number of cached signatures per method name and argument count.
const OVERLOADS_MAX: usize = 8;
/// Maximum number of cached methods.
const CACHED_METHODS_MAX: usize = 10_000;

/// Cache of a service's resolved method signatures, keyed by method name and argument count.
#[derive(Default)]
pub struct SignatureCache(Mutex<HashMap<(String, usize), Vec<Signature>>>);

/// The parameter types of a method.
type Signature = Vec<String>;

/// A method to call, with its JSON arguments and any known parameter types.
pub struct MethodCall<'a, J> {
    pub interface: &'a str,
    pub method: &'a str,
    pub arguments: &'a [J],
    pub declared_types: Option<&'a [String]>,
    pub types: &'a Types,
    /// Allows the method to have more parameters than there are arguments (the rest are null), or
    /// fewer. Seata's saga engine does the same (`apache/incubator-seata:saga/seata-saga-spring`,
    /// `SpringBeanServiceInvoker.java`).
    pub allows_arity_mismatch: bool,
}

/// Error of a generic call.
pub enum CallError {
    /// The arguments cannot be converted to the parameter types. No request was sent.
    Argument(String),
    /// The server has no such method. Holds the error, the first signature tried, and the number of
    /// other signatures tried.
    NoMethod(Box<RpcError<Throwable>>, String, usize),
    Call(Box<RpcError<Throwable>>),
}

impl<J: AsRef<Json>> MethodCall<'_, J> {
    /// Returns the candidate signatures, most likely first.
    fn candidate_signatures(&self, cache: &SignatureCache) -> Vec<Vec<String>> {
        let count = self.arguments.len();
        let mut candidates = Vec::new();

        // Unless the caller declared every type, start with the known overloads of the method, and
        // with the signatures that worked before.
        if !self.is_declared() {
            let mut methods = self.types.overloads(self.interface, self.method);
            methods.retain(|types| self.allows_arity_mismatch || types.len() == count);
            // Prefer an exact number of parameters, then more parameters, then fewer.
            methods.sort_by_key(|types| (types.len() != count, types.len() < count));
            candidates.extend(methods.into_iter().map(<[String]>::to_vec));
            let cache = cache.0.lock();
            let cached = cache.get(&(self.method.to_owned(), count));
            candidates.extend(cached.into_iter().flatten().cloned());
        }

        // Then guess: list the possible types of each argument, and combine them.
        let mut choices: Vec<Vec<String>> = (0..count)
            .map(|index| {
                match self
                    .declared_types
                    .and_then(|declared_types| declared_types.get(index))
                {
                    Some(declared) => vec![declared.clone()],
                    None => candidate_types(self.arguments[index].as_ref(), self.types),
                }
            })
            .collect();

        let padding_max = if self.allows_arity_mismatch && self.declared_types.is_none() {
            NULL_ARGUMENTS_MAX
        } else {
            0
        };
        // Each further round assumes one more parameter, which receives null.
        for null_padding in 0..=padding_max {
            // Order the combinations by their total distance from the best guess for each argument.
            let distance_max: usize = choices.iter().map(|options| options.len() - 1).sum();
            let len_max = candidates.len()
                + if null_padding == 0 {
                    SIGNATURES_TRIED_MAX
                } else {
                    PADDED_SIGNATURES_TRIED_MAX
                };
            for distance in 0..=distance_max {
                append_combinations(
                    &choices,
                    distance,
                    len_max,
                    &mut Vec::new(),
                    &mut candidates,
                );
            }
            choices.push(candidate_types(&Json::Null, self.types));
        }

        candidates
    }

    /// Calls the method, retrying with other signatures while the server finds no match. `attempt`
    /// sends one request with the given signature and values.
    ///
    /// # Errors
    ///
    /// Fails if the arguments fit no signature, the method does not exist, or the call itself
    /// fails.
    pub async fn call<F>(
        &self,
        cache: &SignatureCache,
        attempt: impl Fn(Vec<String>, Vec<Value<'static>>) -> F,
    ) -> Result<Value<'static>, CallError>
    where
        F: Future<Output = Result<Value<'static>, RpcError<Throwable>>>,
    {
        let mut tried = Vec::new();
        let mut conversion_error = None;
        let mut not_found_error = None;
        let mut decode_errors = Vec::new();
        let mut signatures = self.candidate_signatures(cache).into_iter();
        let mut retry_signature = None;

        while let Some(types) = retry_signature.take().or_else(|| signatures.next()) {
            let (signature, values) =
                match self.convert_arguments(&types, self.arguments.iter().map(J::as_ref)) {
                    Ok(converted) => converted,
                    Err(error) => {
                        conversion_error.get_or_insert_with(|| error.to_string());
                        continue;
                    }
                };
            if tried.contains(&signature) {
                continue;
            }

            // If Dubbo cannot decode the arguments, a field may need a double instead of an exact
            // number.
            let mut result = attempt(signature.clone(), values).await;
            if result.as_ref().is_err_and(is_undecodable_for_dubbo) {
                for values in self.alternatives_with_doubles(&types) {
                    result = attempt(signature.clone(), values).await;
                    if !result.as_ref().is_err_and(is_undecodable_for_dubbo) {
                        break;
                    }
                }
            }

            match result {
                Err(error) if is_no_method(&error) => {
                    not_found_error.get_or_insert(error);
                    tried.push(signature);
                }
                // Retry with the type that the server's error message revealed.
                Err(error)
                    if error.kind() == Some(ErrorKind::BadRequest)
                        && self.types.learn_from_error(&error.to_string()) =>
                {
                    retry_signature = Some(types);
                }
                // A server that matches signatures loosely may still need a different argument
                // type.
                Err(error)
                    if error.kind() == Some(ErrorKind::BadRequest)
                        && !self.is_declared()
                        && decode_errors.len() < DECODE_RETRIES_MAX =>
                {
                    decode_errors.push(error);
                    tried.push(signature);
                }
                Err(error) => {
                    // An exception comes from the method itself, so the signature was right.
                    if matches!(error, RpcError::Exception(_) | RpcError::Thrown(_)) {
                        self.cache_signature(cache, types);
                    }
                    return Err(CallError::Call(Box::new(error)));
                }
                Ok(response) => {
                    self.cache_signature(cache, types);
                    return Ok(response);
                }
            }
        }

        // No signature worked. Report the error of the attempt that got furthest.
        if !decode_errors.is_empty() {
            return Err(CallError::Call(Box::new(decode_errors.swap_remove(0))));
        }
        Err(match (not_found_error, conversion_error) {
            (Some(error), _) => {
                let first = format!("{}({})", self.method, tried[0].join(","));
                CallError::NoMethod(Box::new(error), first, tried.len() - 1)
            }
            (None, conversion_error) => CallError::Argument(conversion_error.unwrap_or_default()),
        })
    }

    /// Returns the distinct values that differ from the exact ones by having doubles.
    fn alternatives_with_doubles(&self, types: &[String]) -> Vec<Vec<Value<'static>>> {
        let exact: Vec<Json> = self.arguments.iter().map(J::as_ref).cloned().collect();

        let mut alternatives = Vec::new();
        for arguments in [exact.clone()]
            .into_iter()
            .chain(alternatives_with_doubles(exact))
        {
            if let Ok((_, values)) = self.convert_arguments(types, arguments.iter())
                && !alternatives.contains(&values)
            {
                alternatives.push(values);
            }
        }
        alternatives.into_iter().skip(1).collect()
    }

    fn convert_arguments<'j>(
        &self,
        types: &[String],
        mut arguments: impl Iterator<Item = &'j Json>,
    ) -> Result<(Vec<String>, Vec<Value<'static>>), ArgumentError> {
        let mut signature = Vec::with_capacity(types.len());
        let mut values = Vec::with_capacity(types.len());

        for (number, type_name) in (1..).zip(types) {
            let argument = arguments.next().unwrap_or(&Json::Null);
            let converted = to_value(argument, Some(type_name), self.types);
            let (value, type_name) = converted.map_err(|error| ArgumentError { number, error })?;
            values.push(value);
            signature.push(type_name);
        }

        Ok((signature, values))
    }

    fn is_declared(&self) -> bool {
        self.declared_types
            .is_some_and(|declared| declared.len() >= self.arguments.len())
    }

    fn cache_signature(&self, cache: &SignatureCache, types: Vec<String>) {
        if self.is_declared() {
            return;
        }

        let mut cache = cache.0.lock();
        if cache.len() >= CACHED_METHODS_MAX {
            cache.clear();
        }

        let cached = cache
            .entry((self.method.to_owned(), self.arguments.len()))
            .or_default();
        // Put the latest match first, because a redeployed server may have different signatures.
        if cached.first() != Some(&types) {
            cached.retain(|other| *other != types);
            cached.insert(0, types);
            cached.truncate(OVERLOADS_MAX);
        }
    }
}

/// An argument that does not fit its parameter type.
#[derive(Debug, thiserror::Error)]
#[error("argument {number}: {error}")]
struct ArgumentError {
    /// The position of the argument, starting at 1.
    number: usize,
    error: ConversionError,
}

fn is_no_method(error: &RpcError<Throwable>) -> bool {
    error.kind() == Some(ErrorKind::NotFound) && error.to_string().contains("find invoke method")
}

/// Dubbo does not name the field that it cannot decode, so its type cannot be learned.
fn is_undecodable_for_dubbo(error: &RpcError<Throwable>) -> bool {
    is_no_method(error) && error.to_string().contains("RpcInvocation [")
}

/// Appends to `candidates` each combination of `choices` whose indexes sum to `distance`, up to
/// `len_max` entries in total.
fn append_combinations(
    choices: &[Vec<String>],
    distance: usize,
    len_max: usize,
    prefix: &mut Vec<String>,
    candidates: &mut Vec<Vec<String>>,
) {
    let Some((first, rest)) = choices.split_first() else {
        if distance == 0 {
            candidates.push(prefix.clone());
        }
        return;
    };

    for (index, type_name) in first.iter().enumerate().take(distance + 1) {
        if candidates.len() >= len_max {
            return;
        }
        prefix.push(type_name.clone());
        append_combinations(rest, distance - index, len_max, prefix, candidates);
        prefix.pop();
    }
}

const INTEGER_CANDIDATES: &[&str] = &[
    "int",
    "java.lang.Integer",
    "java.lang.Long",
    "long",
    "java.math.BigDecimal",
    "java.lang.Object",
    "java.lang.String",
    "double",
    "java.lang.Double",
    "short",
    "java.lang.Short",
    "java.lang.Number",
    "byte",
    "java.lang.Byte",
    "float",
    "java.lang.Float",
    "java.math.BigInteger",
    "java.util.Date",
];
const DECIMAL_CANDIDATES: &[&str] = &[
    "double",
    "java.math.BigDecimal",
    "java.lang.Double",
    "java.lang.Object",
    "java.lang.String",
    "float",
    "java.lang.Float",
    "java.lang.Number",
    "java.io.Serializable",
    "java.lang.Comparable",
];
const STRING_CANDIDATES: &[&str] = &[
    "java.lang.String",
    "java.lang.Object",
    "java.lang.Long",
    "java.lang.Integer",
    "java.math.BigDecimal",
    "java.lang.CharSequence",
    "long",
    "int",
    "java.util.Date",
    "java.util.UUID",
    "java.time.LocalDate",
    "java.time.LocalDateTime",
    "char",
    "java.lang.Character",
    "java.io.Serializable",
];

/// Returns the Java types that a JSON value may represent, most likely first.
fn candidate_types(argument: &Json, types: &Types) -> Vec<String> {
    let guess = infer_type(argument);
    let first = guess.signature().to_owned();

    let others: &[&str] = match &guess {
        InferredType::Null => &[
            "java.lang.String",
            "java.lang.Long",
            "java.lang.Integer",
            "java.math.BigDecimal",
            "java.util.List",
            "java.util.Map",
            "java.util.Date",
            "java.lang.Boolean",
            "java.lang.Double",
        ],
        InferredType::Bool => &["java.lang.Boolean", "java.lang.Object", "java.lang.String"],
        InferredType::Int | InferredType::Long => INTEGER_CANDIDATES,
        InferredType::Real => DECIMAL_CANDIDATES,
        InferredType::Text => STRING_CANDIDATES,
        InferredType::List => &[
            "java.util.Collection",
            "java.util.ArrayList",
            "java.util.Set",
            "[Ljava.lang.String;",
            "[Ljava.lang.Long;",
            "[J",
            "[I",
            "[Ljava.lang.Object;",
            "java.lang.Object",
            "java.lang.Iterable",
        ],
        InferredType::Map => &["java.util.HashMap", "java.lang.Object"],
        InferredType::Said(class) => match class.as_str() {
            "int" | "long" | "short" | "byte" => INTEGER_CANDIDATES,
            "double" | "float" | "java.math.BigDecimal" | "java.math.BigInteger" => {
                DECIMAL_CANDIDATES
            }
            "java.util.Date" | "java.sql.Timestamp" => &[
                "java.util.Date",
                "java.lang.Object",
                "java.lang.Long",
                "long",
            ],
            _ => &[
                "java.lang.Object",
                "java.io.Serializable",
                "java.lang.Comparable",
            ],
        },
    };

    // The known supertypes of the guess are more likely than the general alternatives.
    let parents = types.parents(&first).map(str::to_owned).collect::<Vec<_>>();
    let others = others.iter().map(ToString::to_string);

    let mut candidates = vec![first];
    for candidate in parents.into_iter().chain(others) {
        if !candidates.contains(&candidate) {
            candidates.push(candidate);
        }
    }
    candidates
}

#[cfg(test)]
mod tests {
    #![allow(clippy::unwrap_used, reason = "tests")]

    use std::cell::RefCell;
    use std::sync::Arc;

    use diwan_app_rpc::client::block_on;
    use serde_json::json;

    use super::*;

    /// Calls a mock Java server that matches types exactly. Returns the number of attempts and the
    /// outcome.
    ///
    /// A prefix of `server_signature` selects a variant: `fills ` allows a different number of
    /// arguments, and `reads ` makes the server report a mismatch as a bad request.
    fn call_mock_server(
        cache: &SignatureCache,
        types: &Types,
        server_signature: &str,
        arguments: Json,
        declared: Option<&[&str]>,
    ) -> (usize, String) {
        let arguments: Vec<Arc<Json>> = arguments
            .as_array()
            .unwrap()
            .iter()
            .cloned()
            .map(Arc::new)
            .collect();
        let declared: Option<Vec<String>> =
            declared.map(|names| names.iter().map(ToString::to_string).collect());

        let method_call = MethodCall {
            interface: "com.shop.facade.ShopService",
            method: "reserve",
            arguments: &arguments,
            declared_types: declared.as_deref(),
            types,
            allows_arity_mismatch: server_signature.starts_with("fills "),
        };

        let matches_loosely = server_signature.starts_with("reads ");
        let server_signature = server_signature
            .trim_start_matches("fills ")
            .trim_start_matches("reads ");

        let attempts = RefCell::new(0);
        let server = |signature: Vec<String>, values: Vec<Value<'static>>| {
            *attempts.borrow_mut() += 1;
            let is_match = signature.join(",") == server_signature;
            let kind = if matches_loosely {
                ErrorKind::BadRequest
            } else {
                ErrorKind::NotFound
            };
            async move {
                if is_match {
                    Ok(Value::list(None, values))
                } else {
                    Err(RpcError::Failed {
                        kind,
                        service: "s".into(),
                        method: "reserve".into(),
                        addr: None,
                        message: "RPC-020100011: Cannot find invoke method: [reserve]".into(),
                    })
                }
            }
        };

        let output = match block_on(method_call.call(cache, server)) {
            Ok(value) => diwan_wire_java::from_value(&value).to_string(),
            Err(CallError::Argument(reason)) => reason,
            Err(CallError::NoMethod(_, first, others)) => format!("no {first} and {others}"),
            Err(CallError::Call(error)) => error.to_string(),
        };
        (attempts.into_inner(), output)
    }

    #[test]
    fn a_method_is_found_by_its_name_and_remembered() {
        let cache = SignatureCache::default();
        let types = Types::default();
        let server_signature =
            "java.lang.String,java.lang.Long,java.math.BigDecimal,java.lang.Integer";
        let arguments = json!(["b1", 7, 99.5, 2]);

        let (attempts, output) =
            call_mock_server(&cache, &types, server_signature, arguments.clone(), None);
        assert_eq!(output, r#"["b1",7,{"$decimal":"99.5"},2]"#);
        assert!((2..100).contains(&attempts), "{attempts}");
        assert_eq!(
            call_mock_server(&cache, &types, server_signature, arguments, None).0,
            1
        );

        // The cached signature also applies to values that suggest other types.
        let other = call_mock_server(
            &cache,
            &types,
            server_signature,
            json!([null, 5_000_000_000_i64, 3, 2]),
            None,
        );
        assert_eq!(other, (1, r#"[null,5000000000,{"$decimal":"3"},2]"#.into()));
    }

    #[test]
    fn decode_failure_is_retried_with_another_type() {
        let types = Types::default();
        let money = json!([{"$decimal": "99.50"}]);
        let attempts = call_mock_server(
            &SignatureCache::default(),
            &types,
            "reads double",
            money.clone(),
            None,
        );
        assert_eq!(attempts.1, "[99.5]");

        let (attempts, output) = call_mock_server(
            &SignatureCache::default(),
            &types,
            "reads nothing",
            money,
            None,
        );
        assert!(
            attempts <= DECODE_RETRIES_MAX + 1 && output.contains("reserve"),
            "{attempts} {output}"
        );
    }

    /// A saga step without `Input`, as in Seata's first sample, can call a method that has
    /// parameters.
    #[test]
    fn missing_arguments_are_filled_with_null() {
        let cache = SignatureCache::default();
        let types = Types::default();
        let (attempts, output) =
            call_mock_server(&cache, &types, "fills java.util.Map", json!([]), None);
        assert!(attempts > 1 && output == "[null]", "{attempts} {output}");
        assert_eq!(
            call_mock_server(&cache, &types, "fills java.util.Map", json!([]), None),
            (1, output)
        );
        assert_eq!(
            call_mock_server(&SignatureCache::default(), &types, "int", json!([]), None).1,
            "no reserve() and 0"
        );
    }

    #[test]
    fn missing_method_error_names_the_first_signature_tried() {
        let cache = SignatureCache::default();
        let types = Types::default();
        let (attempts, output) =
            call_mock_server(&cache, &types, "", json!(["a", 1, 2, 3, 4, 5]), None);
        assert!(
            attempts <= SIGNATURES_TRIED_MAX
                && output.starts_with("no reserve(java.lang.String,int,"),
            "{attempts} {output}"
        );

        let declared = Some(&["java.lang.String"][..]);
        assert_eq!(
            call_mock_server(&cache, &types, "", json!(["a"]), declared),
            (1, "no reserve(java.lang.String) and 0".into())
        );

        let declared = Some(&["int"][..]);
        assert_eq!(
            call_mock_server(&cache, &types, "", json!(["a"]), declared),
            (0, "argument 1: \"a\" is not a valid int".into())
        );
    }

    #[test]
    fn known_interface_resolves_in_one_attempt() {
        let mut types = Types::default();
        let jar = include_bytes!("../../../bin/diwan/tests/data/shop.jar");
        types.add_jar(jar, &[]).unwrap();
        let server_signature = "java.lang.String,java.lang.String,java.lang.Integer";

        let outcome = call_mock_server(
            &SignatureCache::default(),
            &types,
            server_signature,
            json!(["b", "A", 2]),
            None,
        );
        assert_eq!(outcome, (1, r#"["b","A",2]"#.into()));
    }
}
