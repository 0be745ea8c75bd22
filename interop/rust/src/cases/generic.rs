//! Cases for generic (untyped) calls.

use diwan::hessian::Value;
use diwan::rpc::RpcError;
use diwan::rpc::client::CallOptions;

use super::failures::expect_failure;
use super::{CaseFailure, CaseRunner, Outcome, Remote, check_equal, check_true};

const KITCHEN: &str = "com.diwan.interop.Kitchen";
const TOOL: &str = "com.diwan.interop.Tool";

async fn call_generic(
    remote: &Remote,
    method: &str,
    signatures: &[&str],
    arguments: &[Value<'_>],
) -> Result<Value<'static>, CaseFailure> {
    let kitchen = remote.generic_consumer(KITCHEN)?;
    Ok(kitchen
        .generic(method, signatures, arguments, &CallOptions::default())
        .await?)
}

/// Runs the cases that call the service with untyped values instead of a generated client.
pub(super) async fn run_cases(run: &mut CaseRunner, remote: &Remote) {
    run.case("generic-plain", async {
        let eight = call_generic(remote, "nextInt", &["int"], &[Value::int(7)]).await?;
        check_equal(&Some(8), &eight.as_i64())
    })
    .await;

    run.case("generic-object", async {
        let knife = Value::object(
            "com.diwan.interop.Knife",
            [("lengthCm", Value::double(21.5))],
        );
        let pan = call_generic(remote, "exchange", &[TOOL], &[knife]).await?;
        check_equal(&Some("com.diwan.interop.Pan"), &pan.class_name())?;
        let diameter = pan.get("diameterCm").and_then(|field| field.as_i64());
        let lid = pan.get("lid").and_then(|field| field.as_bool());
        check_equal(&(Some(21), Some(false)), &(diameter, lid))
    })
    .await;

    run.case("generic-list", check_shared_argument(remote))
        .await;
    run.case("generic-exception", async {
        let arguments = [Value::str("no"), Value::int(5)];
        let signatures = ["java.lang.String", "int"];
        let kitchen = remote.generic_consumer(KITCHEN)?;
        let options = CallOptions::default();
        let outcome = kitchen
            .generic("refuse", &signatures, &arguments, &options)
            .await;
        match expect_failure(outcome)? {
            RpcError::Exception(thrown) => {
                let code = thrown
                    .fields
                    .iter()
                    .find(|(name, _)| name == "code")
                    .and_then(|(_, value)| value.as_i64());
                let text = thrown.to_string();
                check_equal(
                    &("com.diwan.interop.KitchenException: no".to_owned(), Some(5)),
                    &(text, code),
                )
            }
            other => Err(other.into()),
        }
    })
    .await;
}

/// Passes the same object as one argument and inside a list in the other argument.
async fn check_shared_argument(remote: &Remote) -> Outcome {
    let fields = [("text", Value::str("t")), ("weight", Value::int(4))];
    let tag = Value::object("com.diwan.interop.Tag", fields);
    let mut builder = diwan::hessian::Builder::new();
    let tag = builder.copy(&tag);
    let containing_list = builder.list(None, &[tag]);
    let both = builder.list(None, &[tag, containing_list]);
    let both = builder.finish(both);
    let arguments: Vec<Value<'_>> = both.items().filter_map(|item| both.at(item)).collect();

    let signatures = ["java.lang.Object"; 2];
    let response = call_generic(remote, "pair", &signatures, &arguments).await?;
    let items: Vec<_> = response.items().collect();
    let [list, tag] = items[..] else {
        return Err(response.describe().into());
    };

    check_equal(&Some("com.diwan.interop.Tag"), &tag.class_name())?;
    let inner: Vec<_> = list.items().collect();
    let is_same = matches!(inner[..], [inner] if inner.ptr_eq(tag));
    check_true("the object in the list is the argument itself", is_same)
}
