//! `diwan call`.

use std::path::PathBuf;
use std::process::ExitCode;
use std::sync::Arc;
use std::time::{Duration, Instant};

use clap::Args;
use diwan::hessian::{Throwable, Value};
use diwan::rpc::client::{CallOptions, block_on};
use diwan::rpc::{Binding, Consumer, ConsumerOptions, RpcError};

use diwan_app_generic::{CallError, MethodCall, SignatureCache, parse_method, parse_service};
use diwan_wire_java::{from_value, infer_type, parse_exact_json, to_value};

#[derive(Args)]
pub(super) struct Call {
    /// Provider as bolt://, dubbo://, tri:// or rest://HOST:PORT, or several separated by commas
    url: String,
    /// Unique name of the service: INTERFACE, INTERFACE:VERSION or INTERFACE:VERSION:ID, where ID is Dubbo's group
    service: String,
    /// Method name, or method(type,...) with Java types
    method: String,
    /// JSON array of the arguments
    #[arg(default_value = "[]")]
    arguments: String,
    /// Maximum time to wait for the response
    #[arg(
        long,
        alias = "timeout-ms",
        value_name = "DURATION",
        default_value = "3s"
    )]
    #[arg(value_parser = diwan_core_terminal::time::parse_millis)]
    timeout: u64,
    /// Number of calls; after several, the last response and the latencies are printed
    #[arg(long, value_name = "N", default_value_t = 1)]
    repeat: u32,
    /// Field types of the application's classes, from `diwan saga types`
    #[arg(long, value_name = "FILE")]
    types: Option<PathBuf>,
    /// Baggage entry for the provider; may be repeated
    #[arg(long, value_name = "KEY=VALUE")]
    baggage: Vec<String>,
}

const STACK_FRAMES_SHOWN: usize = 10;

/// The reason why a call has no result.
enum CommandError {
    Usage(String),
    Call(Box<RpcError<Throwable>>),
}

impl super::RunCommand for Call {
    const ABOUT: &'static str = "Call a method of a SOFARPC or Dubbo service, with JSON arguments";

    fn run(self) -> crate::Result<ExitCode> {
        match call_method(&self) {
            Ok(response) => {
                println!("{}", serde_json::to_string_pretty(&from_value(&response))?);
                Ok(ExitCode::SUCCESS)
            }
            Err(CommandError::Usage(problem)) => Err(problem.into()),
            Err(CommandError::Call(error)) => match *error {
                RpcError::Exception(thrown) => {
                    print_exception(&thrown);
                    Ok(ExitCode::from(2))
                }
                error => Err(error.to_string().into()),
            },
        }
    }
}

fn print_exception(thrown: &Throwable) {
    eprintln!("exception: {thrown}");
    if let Some(cause) = &thrown.cause {
        eprintln!("  caused by {cause}");
    }
    for (name, value) in &thrown.fields {
        eprintln!("  {name}: {}", from_value(value));
    }
    for frame in thrown.stack.iter().take(STACK_FRAMES_SHOWN) {
        let class = &frame.declaring_class;
        let method = &frame.method_name;
        let line = frame.line_number;
        let file = frame.file_name.as_deref().unwrap_or("?");
        eprintln!("  at {class}.{method}({file}:{line})");
    }
}

/// Calls the method `--repeat` times, and returns the last response.
fn call_method(arguments: &Call) -> Result<Value<'static>, CommandError> {
    let usage = |problem: String| CommandError::Usage(problem);
    let binding = arguments
        .url
        .split_once("://")
        .and_then(|(scheme, _)| Binding::from_scheme(scheme));
    let (interface, options) = parse_service(&arguments.service, binding.unwrap_or(Binding::Bolt));
    let options = ConsumerOptions {
        timeout: Duration::from_millis(arguments.timeout),
        ..options
    };

    let (method, declared) =
        parse_method(&arguments.method).map_err(|error| usage(error.to_string()))?;
    let json = parse_arguments(&arguments.arguments, declared.as_ref().map(Vec::len))?;

    let types = arguments
        .types
        .as_deref()
        .map(diwan_app_generic::read_types)
        .transpose();
    let types = types
        .map_err(|error| usage(error.to_string()))?
        .unwrap_or_default();

    if declared.is_none() && !json.is_empty() {
        print_inferred_signature(method, &json, &types)?;
    }

    let call_options = CallOptions {
        baggage: arguments
            .baggage
            .iter()
            .map(|pair| parse_baggage(pair))
            .collect::<Result<_, _>>()?,
        ..CallOptions::default()
    };

    let consumer = Consumer::direct(interface, &arguments.url, options)
        .map_err(|error| usage(error.to_string()))?;
    let method_call = MethodCall {
        interface,
        method,
        arguments: &json,
        declared_types: declared.as_deref(),
        types: &types,
        allows_arity_mismatch: false,
    };

    // Without declared types, a call may try several signatures. The cache keeps the one that
    // worked.
    let signatures = SignatureCache::default();
    let mut latencies = Vec::new();
    let mut response = Value::null();
    for _ in 0..arguments.repeat.max(1) {
        let started = Instant::now();
        let consumer = &consumer;
        let options = &call_options;
        let attempt = |signature: Vec<String>, values: Vec<Value<'static>>| async move {
            let signature: Vec<&str> = signature.iter().map(String::as_str).collect();
            consumer.generic(method, &signature, &values, options).await
        };
        response = block_on(method_call.call(&signatures, attempt)).map_err(|failure| match failure {
            CallError::Argument(reason) => usage(reason),
            CallError::Call(error) => CommandError::Call(error),
            // Without arguments, there are no parameter types that the user could give.
            CallError::NoMethod(error, ..) if json.is_empty() => CommandError::Call(error),
            CallError::NoMethod(error, first, others) => usage(format!(
                "{error}\ntried {first}{}; give the parameter types, as in '{method}(String,Long)'",
                match others {
                    0 => String::new(),
                    others => format!(" and {others} other signatures"),
                }
            )),
        })?;
        latencies.push(started.elapsed());
    }

    if arguments.repeat > 1 {
        print_latencies(latencies);
    }
    Ok(response)
}

/// Parses the JSON array of arguments. Its length must equal `declared_count`, the number of types
/// in the signature, if the user gave one.
fn parse_arguments(
    text: &str,
    declared_count: Option<usize>,
) -> Result<Vec<Arc<serde_json::Value>>, CommandError> {
    let json: Vec<serde_json::Value> = parse_exact_json(text.as_bytes())
        .and_then(serde_json::from_value)
        .map_err(|error| {
            CommandError::Usage(format!(
                "arguments must be a JSON array such as '[\"Ann\", 7]': {error}"
            ))
        })?;

    if let Some(declared_count) = declared_count
        && declared_count != json.len()
    {
        return Err(CommandError::Usage(format!(
            "the signature has {} types, but {} arguments were given",
            declared_count,
            json.len()
        )));
    }

    Ok(json.into_iter().map(Arc::new).collect())
}

/// Checks that each argument can be converted, and prints the signature that the arguments suggest.
fn print_inferred_signature(
    method: &str,
    arguments: &[Arc<serde_json::Value>],
    types: &diwan_wire_java::Types,
) -> Result<(), CommandError> {
    let mut signature = Vec::new();
    for (index, json) in arguments.iter().enumerate() {
        to_value(json, None, types)
            .map_err(|problem| CommandError::Usage(format!("argument {}: {problem}", index + 1)))?;
        signature.push(infer_type(json).signature().to_owned());
    }

    eprintln!("calling {method}({})", signature.join(","));
    Ok(())
}

fn parse_baggage(pair: &str) -> Result<(String, String), CommandError> {
    let (key, value) = pair.split_once('=').ok_or_else(|| {
        CommandError::Usage(format!("invalid --baggage {pair:?}: expected KEY=VALUE"))
    })?;
    Ok((key.to_owned(), value.to_owned()))
}

fn print_latencies(mut latencies: Vec<Duration>) {
    latencies.sort_unstable();
    let total: Duration = latencies.iter().sum();
    let percentile = |percent: usize| {
        latencies[(latencies.len() * percent / 100).min(latencies.len() - 1)].as_secs_f64() * 1e6
    };
    eprintln!(
        "{} sequential calls, {:.0}/s; p50 {:.0} us, p99 {:.0} us, maximum {:.0} us",
        latencies.len(),
        latencies.len() as f64 / total.as_secs_f64(),
        percentile(50),
        percentile(99),
        percentile(100)
    );
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn methods_are_parsed_with_and_without_a_signature() {
        assert_eq!(parse_method("say"), Ok(("say", None)));
        let types = |text| parse_method(text).map(|(_, types)| types.unwrap_or_default().join(" "));
        assert_eq!(types("f()"), Ok(String::new()));
        assert_eq!(
            types("f(String, int[],com.x.Y[][])"),
            Ok("java.lang.String [I [[Lcom.x.Y;".into())
        );
        assert!(parse_method("f(int").is_err());
    }
}
