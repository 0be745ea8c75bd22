//! The protocol of XXL-JOB 2.1: Hessian calls of xxl-rpc in HTTP POST requests.
//!
//! The methods and their fields are those of later releases, so this module translates from and to
//! their JSON.
//!
//! Source: xuxueli/xxl-rpc:xxl-rpc-core/src/main/java/com/xxl/rpc/remoting/net/params/XxlRpcRequest.java

use diwan_wire_hessian::{Decoder, Dialect, Encoder, Limits, Value, ValueRef};
use serde_json::{Map, Value as Json, json};

const REQUEST_CLASS: &str = "com.xxl.rpc.remoting.net.params.XxlRpcRequest";
const RESPONSE_CLASS: &str = "com.xxl.rpc.remoting.net.params.XxlRpcResponse";
const TRIGGER_CLASS: &str = "com.xxl.job.core.biz.model.TriggerParam";
/// The fields of a trigger that are a `long`. Its other numbers are an `int`.
const LONG_FIELDS: [&str; 3] = ["logId", "logDateTime", "glueUpdatetime"];
const DECODE_LIMITS: Limits = Limits {
    depth_max: 8,
    elements_max: 1_000_000,
};

/// A call of an executor of XXL-JOB 2.1.0 to its admin.
#[derive(Debug, PartialEq)]
pub struct Request {
    pub id: String,
    pub token: String,
    pub method: String,
    /// The argument, in the form that later releases send.
    pub argument: Json,
}

fn decode_object<'a>(bytes: &'a [u8], class: &str) -> Option<Value<'a>> {
    let value = Decoder::with(bytes, Some(Dialect::Final), DECODE_LIMITS)
        .value()
        .ok()?;
    (value.class_name() == Some(class)).then_some(value)
}

fn encode_value(value: &Value<'_>) -> Vec<u8> {
    let mut bytes = Vec::new();
    Encoder::new(Dialect::Final, &mut bytes).value(value);
    bytes
}

/// Converts the named fields of an object that are strings, numbers or booleans. A string is cut
/// to `chars_max`, because references can repeat it many times.
fn scalar_fields_to_json(
    object: Option<ValueRef<'_>>,
    names: &[&str],
    chars_max: usize,
) -> Map<String, Json> {
    let field = |name: &&str| {
        let value = object?.get(name)?;
        let text = value
            .as_str()
            .map(|text| String::from_iter(text.chars().take(chars_max)));
        let number = || value.as_i64().map(Json::from);
        let json = text
            .map(Json::from)
            .or_else(number)
            .or(value.as_bool().map(Json::from))?;
        Some(((*name).to_owned(), json))
    };
    names.iter().filter_map(field).collect()
}

/// Encodes a call to an executor. `method` and `body` are the path and the JSON of later releases.
pub fn write_request(method: &str, body: &Json, token: &str, now_ms: u64) -> Vec<u8> {
    let number = |name: &str| body[name].as_i64().unwrap_or_default();
    let int = |name: &str| Value::int(i32::try_from(number(name)).unwrap_or(i32::MAX));
    let long = |name: &str| Value::long(number(name));

    let arguments = match method {
        "idleBeat" | "kill" => vec![("int", int("jobId"))],
        "log" => vec![
            ("long", long("logDateTime")),
            ("long", long("logId")),
            ("int", int("fromLineNum")),
        ],
        "run" => {
            let fields = body.as_object().into_iter().flatten().map(|(name, value)| {
                let value = match value.as_str() {
                    Some(text) => Value::str(text),
                    None if LONG_FIELDS.contains(&&**name) => long(name),
                    None => int(name),
                };
                (&**name, value)
            });
            // This is the spelling of 2.1.0. Hessian ignores a field that the class does not have.
            let fields = fields.chain([("logDateTim", long("logDateTime"))]);
            vec![(TRIGGER_CLASS, Value::object(TRIGGER_CLASS, fields))]
        }
        _ => Vec::new(),
    };

    let (types, values): (Vec<_>, Vec<_>) = arguments.into_iter().unzip();
    let class = |name| Value::object("java.lang.Class", [("name", Value::str(name))]);
    let fields = [
        ("requestId", Value::str("diwan")),
        // An executor rejects a request that is older than three minutes.
        ("createMillisTime", Value::long(now_ms.cast_signed())),
        ("accessToken", Value::str(token)),
        ("className", Value::str("com.xxl.job.core.biz.ExecutorBiz")),
        ("methodName", Value::str(method)),
        (
            "parameterTypes",
            Value::list(Some("[java.lang.Class"), types.into_iter().map(class)),
        ),
        ("parameters", Value::list(Some("[object"), values)),
    ];

    encode_value(&Value::object(REQUEST_CLASS, fields))
}

/// Decodes an executor's response to the JSON of later releases. Returns `None` if it is not a
/// response of xxl-rpc.
pub fn read_response(bytes: &[u8]) -> Option<Json> {
    let response = decode_object(bytes, RESPONSE_CLASS)?;
    if let Some(error) = response.get("errorMsg").and_then(ValueRef::as_str) {
        // The message about a wrong token quotes that token, and users can read a run's message.
        let error = if error.starts_with("The access token") {
            "The access token is wrong."
        } else {
            error
        };
        return Some(json!({ "code": 500, "msg": error }));
    }

    let result = response.get("result");
    let mut json = scalar_fields_to_json(result, &["code", "msg"], usize::MAX);
    let log = result.and_then(|result| result.get("content"));
    let log = scalar_fields_to_json(
        log,
        &["fromLineNum", "toLineNum", "logContent", "isEnd"],
        usize::MAX,
    );
    json.insert("content".to_owned(), log.into());
    Some(json.into())
}

/// Decodes a call to the admin. Returns `None` if it is not a request of xxl-rpc.
pub fn read_request(bytes: &[u8]) -> Option<Request> {
    const CHARS_MAX: usize = 2_000;
    const RESULTS_MAX: usize = 10_000;

    let request = decode_object(bytes, REQUEST_CLASS)?;
    let text = |name| {
        request
            .get(name)
            .and_then(ValueRef::as_str)
            .unwrap_or_default()
            .to_owned()
    };
    let method = text("methodName");
    let argument = request.get("parameters")?.items().next()?;

    // The argument is a list of results, or else a registration.
    let argument = if method == "callback" {
        let results = argument.items().map(|callback| {
            let mut json = scalar_fields_to_json(Some(callback), &["logId"], 0);
            let result =
                scalar_fields_to_json(callback.get("executeResult"), &["code", "msg"], CHARS_MAX);
            json.insert("executeResult".to_owned(), result.into());
            Json::from(json)
        });
        (results.len() <= RESULTS_MAX).then(|| results.collect())?
    } else {
        scalar_fields_to_json(
            Some(argument),
            &["registGroup", "registryKey", "registryValue"],
            CHARS_MAX,
        )
        .into()
    };

    Some(Request {
        id: text("requestId"),
        token: text("accessToken"),
        method,
        argument,
    })
}

/// Encodes the admin's response to the request with the ID `id`.
pub fn write_response(id: &str, code: i32, message: Option<&str>) -> Vec<u8> {
    let result = [
        ("code", Value::int(code)),
        ("msg", message.map_or_else(Value::null, Value::str)),
    ];
    let result = Value::object("com.xxl.job.core.biz.model.ReturnT", result);
    encode_value(&Value::object(
        RESPONSE_CLASS,
        [("requestId", Value::str(id)), ("result", result)],
    ))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn responses_become_the_json_of_later_releases() {
        let response = write_response("1", 500, Some("busy"));
        assert_eq!(
            read_response(&response),
            Some(json!({ "code": 500, "msg": "busy", "content": {} }))
        );

        assert_eq!(read_response(br#"{"code":200}"#), None);
        let error = [("errorMsg", Value::str("The access token[secret] is wrong."))];
        let response = read_response(&encode_value(&Value::object(RESPONSE_CLASS, error)));
        assert_eq!(
            response,
            Some(json!({ "code": 500, "msg": "The access token is wrong." }))
        );
    }
}
