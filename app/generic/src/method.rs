//! Resolves method signatures when the caller gives no parameter types.
//!
//! A server matches signatures exactly and executes nothing if none matches. It is therefore safe
//! to try other signatures that fit the arguments. The signature that matches is cached.

use std::collections::HashMap;
use std::sync::{Mutex, PoisonError};

use diwan_hessian::{Throwable, Value};
use diwan_rpc::{ErrorKind, RpcError};
use serde_json::Value as Json;

use diwan_java::Types;
use diwan_java::{Guess, alternatives_with_doubles, guess, to_value};

/// Maximum number of signatures to try before reporting that the method does not exist.
const ASKED_MAX: usize = 400;
/// Maximum number of retries after the server fails to deserialize the arguments.
const UNREAD_MAX: usize = 16;
/// Maximum number of missing arguments to fill with null. `FILLED_ASKED_MAX` limits the signatures
/// tried for each count.
const FILLED_MAX: usize = 2;
const FILLED_ASKED_MAX: usize = 100;
/// Maximum number of cached signatures per method name and argument count.
const OVERLOADS_MAX: usize = 8;
/// Maximum number of cached methods.
const FOUND_MAX: usize = 10_000;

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
    pub declared: Option<&'a [String]>,
    pub types: &'a Types,
    /// Allows the method to have more parameters than there are arguments (the rest are null), or
    /// fewer. Seata's saga engine does the same (`apache/incubator-seata:saga/seata-saga-spring`,
    /// `SpringBeanServiceInvoker.java`).
    pub fills: bool,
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
    fn signatures(&self, found: &SignatureCache) -> Vec<Vec<String>> {
        let count = self.arguments.len();
        let mut all = Vec::new();
        if self.declared.is_none_or(|declared| declared.len() < count) {
            let mut methods = self.types.methods(self.interface, self.method);
            methods.retain(|types| self.fills || types.len() == count);
            methods.sort_by_key(|types| (types.len() != count, types.len() < count));
            all.extend(methods.into_iter().map(<[String]>::to_vec));
            let found = found.0.lock().unwrap_or_else(PoisonError::into_inner);
            let known = found.get(&(self.method.to_owned(), count));
            all.extend(known.into_iter().flatten().cloned());
        }
        let mut choices: Vec<Vec<String>> = (0..count)
            .map(|place| match self.declared.and_then(|it| it.get(place)) {
                Some(declared) => vec![declared.clone()],
                None => suggested(self.arguments[place].as_ref(), self.types),
            })
            .collect();
        let more = if self.fills && self.declared.is_none() {
            FILLED_MAX
        } else {
            0
        };
        for filled in 0..=more {
            // Order the combinations by their total distance from the best guess for each argument.
            let most: usize = choices.iter().map(|of| of.len() - 1).sum();
            let room = all.len()
                + if filled == 0 {
                    ASKED_MAX
                } else {
                    FILLED_ASKED_MAX
                };
            for distance in 0..=most {
                combine(&choices, distance, room, &mut Vec::new(), &mut all);
            }
            choices.push(suggested(&Json::Null, self.types));
        }
        all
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
        found: &SignatureCache,
        attempt: impl Fn(Vec<String>, Vec<Value<'static>>) -> F,
    ) -> Result<Value<'static>, CallError>
    where
        F: Future<Output = Result<Value<'static>, RpcError<Throwable>>>,
    {
        let (mut asked, mut misfit, mut missing) = (Vec::new(), None, None);
        let mut unread = Vec::new();
        let mut signatures = self.signatures(found).into_iter();
        let mut again = None;
        while let Some(types) = again.take().or_else(|| signatures.next()) {
            let (signature, values) =
                match self.values(&types, self.arguments.iter().map(J::as_ref)) {
                    Ok(both) => both,
                    Err(why) => {
                        misfit.get_or_insert(why);
                        continue;
                    }
                };
            if asked.contains(&signature) {
                continue;
            }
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
                    missing.get_or_insert(error);
                    asked.push(signature);
                }
                // Retry with the type that the server's error message revealed.
                Err(error)
                    if error.kind() == Some(ErrorKind::BadRequest)
                        && self.types.learn(&error.to_string()) =>
                {
                    again = Some(types);
                }
                // A server that matches signatures loosely may still need a different argument
                // type.
                Err(error)
                    if error.kind() == Some(ErrorKind::BadRequest)
                        && !self.is_declared()
                        && unread.len() < UNREAD_MAX =>
                {
                    unread.push(error);
                    asked.push(signature);
                }
                Err(error) => {
                    if matches!(error, RpcError::Exception(_) | RpcError::Thrown(_)) {
                        self.remember(found, types);
                    }
                    return Err(CallError::Call(Box::new(error)));
                }
                Ok(answer) => {
                    self.remember(found, types);
                    return Ok(answer);
                }
            }
        }
        if !unread.is_empty() {
            return Err(CallError::Call(Box::new(unread.swap_remove(0))));
        }
        Err(match (missing, misfit) {
            (Some(error), _) => {
                let first = format!("{}({})", self.method, asked[0].join(","));
                CallError::NoMethod(Box::new(error), first, asked.len() - 1)
            }
            (None, misfit) => CallError::Argument(misfit.unwrap_or_default()),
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
            if let Ok((_, values)) = self.values(types, arguments.iter())
                && !alternatives.contains(&values)
            {
                alternatives.push(values);
            }
        }
        alternatives.into_iter().skip(1).collect()
    }

    fn values<'j>(
        &self,
        types: &[String],
        mut arguments: impl Iterator<Item = &'j Json>,
    ) -> Result<(Vec<String>, Vec<Value<'static>>), String> {
        let mut signature = Vec::with_capacity(types.len());
        let mut values = Vec::with_capacity(types.len());
        for (number, of) in types.iter().enumerate() {
            let argument = arguments.next().unwrap_or(&Json::Null);
            let converted = to_value(argument, Some(of), self.types);
            let (value, of) = converted.map_err(|why| format!("argument {}: {why}", number + 1))?;
            values.push(value);
            signature.push(of);
        }
        Ok((signature, values))
    }

    fn is_declared(&self) -> bool {
        self.declared
            .is_some_and(|declared| declared.len() >= self.arguments.len())
    }

    fn remember(&self, found: &SignatureCache, types: Vec<String>) {
        if self.is_declared() {
            return;
        }
        let mut found = found.0.lock().unwrap_or_else(PoisonError::into_inner);
        if found.len() >= FOUND_MAX {
            found.clear();
        }
        let known = found
            .entry((self.method.to_owned(), self.arguments.len()))
            .or_default();
        // Put the latest match first, because a redeployed server may have different signatures.
        if known.first() != Some(&types) {
            known.retain(|other| *other != types);
            known.insert(0, types);
            known.truncate(OVERLOADS_MAX);
        }
    }
}

fn is_no_method(error: &RpcError<Throwable>) -> bool {
    error.kind() == Some(ErrorKind::NotFound) && error.to_string().contains("find invoke method")
}

/// Dubbo does not name the field that it cannot decode, so its type cannot be learned.
fn is_undecodable_for_dubbo(error: &RpcError<Throwable>) -> bool {
    is_no_method(error) && error.to_string().contains("RpcInvocation [")
}

/// Appends to `all` each combination of `choices` whose indexes sum to `distance`, up to `room`
/// entries in total.
fn combine(
    choices: &[Vec<String>],
    distance: usize,
    room: usize,
    taken: &mut Vec<String>,
    all: &mut Vec<Vec<String>>,
) {
    let Some((first, rest)) = choices.split_first() else {
        if distance == 0 {
            all.push(taken.clone());
        }
        return;
    };
    for (place, of) in first.iter().enumerate().take(distance + 1) {
        if all.len() >= room {
            return;
        }
        taken.push(of.clone());
        combine(rest, distance - place, room, taken, all);
        taken.pop();
    }
}

const WHOLE: &[&str] = &[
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
const REAL: &[&str] = &[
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
const TEXT: &[&str] = &[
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
fn suggested(argument: &Json, types: &Types) -> Vec<String> {
    let guess = guess(argument);
    let first = guess.signature().to_owned();
    let others: &[&str] = match &guess {
        Guess::Null => &[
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
        Guess::Bool => &["java.lang.Boolean", "java.lang.Object", "java.lang.String"],
        Guess::Int | Guess::Long => WHOLE,
        Guess::Real => REAL,
        Guess::Text => TEXT,
        Guess::List => &[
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
        Guess::Map => &["java.util.HashMap", "java.lang.Object"],
        Guess::Said(class) => match class.as_str() {
            "int" | "long" | "short" | "byte" => WHOLE,
            "double" | "float" | "java.math.BigDecimal" | "java.math.BigInteger" => REAL,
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
    let parents = types.parents(&first).map(str::to_owned).collect::<Vec<_>>();
    let others = others.iter().map(ToString::to_string);
    let mut all = vec![first];
    for one in parents.into_iter().chain(others) {
        if !all.contains(&one) {
            all.push(one);
        }
    }
    all
}

#[cfg(test)]
mod tests {
    #![allow(clippy::unwrap_used, reason = "tests")]

    use std::cell::RefCell;
    use std::sync::Arc;

    use diwan_rpc::client::block_on;
    use serde_json::json;

    use super::*;

    /// Calls a mock Java server that matches types exactly. Returns the number of attempts and the
    /// outcome.
    fn ask(
        found: &SignatureCache,
        types: &Types,
        has: &str,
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
            declared.map(|of| of.iter().map(ToString::to_string).collect());
        let sought = MethodCall {
            interface: "com.shop.facade.ShopService",
            method: "reserve",
            arguments: &arguments,
            declared: declared.as_deref(),
            types,
            fills: has.starts_with("fills "),
        };
        let reads_one = has.starts_with("reads ");
        let has = has
            .trim_start_matches("fills ")
            .trim_start_matches("reads ");
        let asked = RefCell::new(0);
        let server = |signature: Vec<String>, values: Vec<Value<'static>>| {
            *asked.borrow_mut() += 1;
            let is_there = signature.join(",") == has;
            let kind = if reads_one {
                ErrorKind::BadRequest
            } else {
                ErrorKind::NotFound
            };
            async move {
                if is_there {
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
        let said = match block_on(sought.call(found, server)) {
            Ok(value) => diwan_java::from_value(&value).to_string(),
            Err(CallError::Argument(why)) => why,
            Err(CallError::NoMethod(_, first, others)) => format!("no {first} and {others}"),
            Err(CallError::Call(error)) => error.to_string(),
        };
        (asked.into_inner(), said)
    }

    #[test]
    fn a_method_is_found_by_its_name_and_remembered() {
        let (found, types) = (SignatureCache::default(), Types::default());
        let has = "java.lang.String,java.lang.Long,java.math.BigDecimal,java.lang.Integer";
        let arguments = json!(["b1", 7, 99.5, 2]);
        let (asked, said) = ask(&found, &types, has, arguments.clone(), None);
        assert_eq!(said, r#"["b1",7,{"$decimal":"99.5"},2]"#);
        assert!((2..100).contains(&asked), "{asked}");
        assert_eq!(ask(&found, &types, has, arguments, None).0, 1);
        // The cached signature also applies to values that suggest other types.
        let other = ask(
            &found,
            &types,
            has,
            json!([null, 5_000_000_000_i64, 3, 2]),
            None,
        );
        assert_eq!(other, (1, r#"[null,5000000000,{"$decimal":"3"},2]"#.into()));
    }

    #[test]
    fn a_server_that_cannot_read_a_value_is_given_another_type() {
        let types = Types::default();
        let money = json!([{"$decimal": "99.50"}]);
        let asked = ask(
            &SignatureCache::default(),
            &types,
            "reads double",
            money.clone(),
            None,
        );
        assert_eq!(asked.1, "[99.5]");
        let (asked, said) = ask(
            &SignatureCache::default(),
            &types,
            "reads nothing",
            money,
            None,
        );
        assert!(
            asked <= UNREAD_MAX + 1 && said.contains("reserve"),
            "{asked} {said}"
        );
    }

    /// A saga step without `Input`, as in Seata's first sample, can call a method that has
    /// parameters.
    #[test]
    fn what_is_not_given_is_null() {
        let (found, types) = (SignatureCache::default(), Types::default());
        let (asked, said) = ask(&found, &types, "fills java.util.Map", json!([]), None);
        assert!(asked > 1 && said == "[null]", "{asked} {said}");
        assert_eq!(
            ask(&found, &types, "fills java.util.Map", json!([]), None),
            (1, said)
        );
        assert_eq!(
            ask(&SignatureCache::default(), &types, "int", json!([]), None).1,
            "no reserve() and 0"
        );
    }

    #[test]
    fn what_is_not_there_says_what_was_sought() {
        let (found, types) = (SignatureCache::default(), Types::default());
        let (asked, said) = ask(&found, &types, "", json!(["a", 1, 2, 3, 4, 5]), None);
        assert!(
            asked <= ASKED_MAX && said.starts_with("no reserve(java.lang.String,int,"),
            "{asked} {said}"
        );
        let declared = Some(&["java.lang.String"][..]);
        assert_eq!(
            ask(&found, &types, "", json!(["a"]), declared),
            (1, "no reserve(java.lang.String) and 0".into())
        );
        let declared = Some(&["int"][..]);
        assert_eq!(
            ask(&found, &types, "", json!(["a"]), declared),
            (0, "argument 1: \"a\" is not a valid int".into())
        );
    }

    #[test]
    fn a_known_interface_says_it_at_once() {
        let mut types = Types::default();
        let jar = include_bytes!("../../../bin/diwan/tests/data/shop.jar");
        types.add_jar(jar, &[]).unwrap();
        let has = "java.lang.String,java.lang.String,java.lang.Integer";
        let asked = ask(
            &SignatureCache::default(),
            &types,
            has,
            json!(["b", "A", 2]),
            None,
        );
        assert_eq!(asked, (1, r#"["b","A",2]"#.into()));
    }
}
