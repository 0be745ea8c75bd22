//! Tests for definitions in seata-go's format, with CEL expressions.
#![allow(clippy::unwrap_used, reason = "a test")]

use diwan_service_saga::check::{Source, check};
use diwan_service_saga::engine::{Code, Config};
use diwan_service_saga::expr::{Dialect, Expr, Root, Vars};
use diwan_service_saga::lang::load;
use proptest::prelude::*;
use serde_json::{Value, json};

use crate::harness::*;

fn eval_cel(text: &str) -> Result<Value, TestError> {
    let mut vars = Vars::default();
    vars.extend(json_object(json!({
        "a": 1, "b": 2.5, "text": "abc", "yes": true, "none": null, "list": [1, 2, 3],
        "people": {"name": "lilei", "age": 18, "children": [{"n": 1}]},
        "nrOfInstances": 3.0, "nrOfCompletedInstances": 3.0,
    })));

    let expression =
        Expr::parse_in(Dialect::Cel, text).map_err(|reason| format!("not read: {reason}"))?;
    let value = expression.eval(Root::vars(&vars))?;
    Ok(value.into_owned())
}

#[test]
fn cel_expressions_evaluate_to_the_expected_values() {
    for (text, value) in [
        // `cel_expression_test.go`
        ("elContext['text'] + ' World!'", json!("abc World!")),
        ("$.a", json!(1)),
        ("$CEL.a", json!(1)),
        ("$el{a}", json!(1)),
        ("a == 1", json!(true)),
        ("elContext.a == 1.0", json!(true)),
        ("people.children[0].n", json!(1)),
        ("people['name']", json!("lilei")),
        ("a + 1 < 3 && !(b >= 3.0)", json!(true)),
        ("7 / 2 * 2 + 7 % 2", json!(7)),
        ("-a + 3u", json!(2)),
        ("a == 1 ? 'one' : 'other'", json!("one")),
        ("size(list) == 3 && list.size() == 3", json!(true)),
        ("size('äb') + size(people)", json!(5)),
        ("2 in list", json!(true)),
        ("'age' in people && !('x' in people)", json!(true)),
        ("a in [1, 2]", json!(true)),
        ("has(people.name) && !has(people.x)", json!(true)),
        ("has(elContext.a) && !has(elContext.x)", json!(true)),
        (
            "text.startsWith('a') && text.endsWith(\"c\") && text.contains('b')",
            json!(true),
        ),
        ("'it\\'s \\u0041'", json!("it's A")),
        ("[1, 'a', [true]]", json!([1, "a", [true]])),
        ("[nrOfInstances] == [nrOfCompletedInstances]", json!(true)),
        // An error on one side does not matter if the other side decides.
        ("missing == 1 || a == 1", json!(true)),
        ("a == 2 && missing == 1", json!(false)),
        ("missing == 1 && a == 2", json!(false)),
        ("null == none", json!("no such variable: none")),
    ] {
        let actual = eval_cel(text).unwrap_or_else(|error| error.to_string().into());
        assert_eq!(actual, value, "{text}");
    }
}

#[test]
fn invalid_cel_fails_to_parse_or_evaluate_with_a_reason() {
    for (text, reason) in [
        ("missing", "no such variable: missing"),
        ("people.x", "property or field `x` cannot be found"),
        ("people['x']", "no such key"),
        ("elContext['x']", "no such key"),
        ("list[3]", "index 3 is out of bounds for length 3"),
        (
            "text + 1",
            "string concatenation cannot be applied to a number",
        ),
        ("null < 1", "a comparison cannot be applied to null"),
        ("'true' && yes", "a condition cannot be applied to a string"),
        ("1 ? 2 : 3", "a condition cannot be applied to a number"),
        ("a / 0", "division by zero"),
        ("a in 'abc'", "in cannot be applied to a string"),
        ("missing || yes == false", "no such variable: missing"),
        (
            "list.exists(x, x > 1)",
            "not read: at byte 21: unknown method `exists` with 2 arguments",
        ),
        (
            "text.matches('a.*')",
            "not read: at byte 19: unknown method `matches` with 1 arguments",
        ),
        (
            "int(text)",
            "not read: at byte 3: functions are not supported",
        ),
        (
            "has(people)",
            "not read: at byte 11: `has` requires a field selection, such as `has(a.b)`",
        ),
        (
            "people?.name",
            "not read: at byte 6: `?.` is not valid in CEL",
        ),
        (
            "a and yes",
            "not read: at byte 2: expected the end of the expression",
        ),
        (
            "'a''b'",
            "not read: at byte 3: expected the end of the expression",
        ),
        (
            "'''a'''",
            "not read: at byte 0: triple-quoted strings are not supported",
        ),
        ("'\\q'", "not read: at byte 0: unsupported escape sequence"),
        ("1L", "not read: at byte 0: invalid suffix after a number"),
        (
            "#this",
            "not read: at byte 1: in CEL, `#` is valid only in `#root`",
        ),
    ] {
        assert_eq!(eval_cel(text).unwrap_err().to_string(), reason, "{text}");
    }
}

proptest! {
    #![proptest_config(ProptestConfig::with_cases(2_000))]

    #[test]
    fn nothing_panics(text in "[a-z0-9 .,?:'\"\\\\()\\[\\]&|!<>=+*/%#$-]{0,40}") {
        let _ = eval_cel(&text);
    }
}

proptest! {
    #![proptest_config(ProptestConfig::with_cases(50))]

    #[test]
    fn nothing_deep_is_read(symbol in "[\\[(!-]", count in 1_000_usize..20_000) {
        prop_assert!(eval_cel(&symbol.repeat(count)).is_err());
    }
}

/// An order saga in seata-go's format (`pkg/saga/statemachine/engine/config/testdata`).
fn order_definition() -> Value {
    json!({
        "Name": "order", "Version": "1.0", "StartState": "Create", "trans_operation_timeout": 30000,
        "Extensions": {"expression": "cel"},
        "States": {
            "Create": {
                "Type": "ServiceTask", "ServiceType": "local", "ServiceName": "orders", "ServiceMethod": "create",
                "CompensateState": "Cancel", "Input": [{"order": "$.order"}], "Output": {"orderId": "$.#root"},
                "Status": {"return.code == 'SUCCESS'": "SUCCEEDED", "return.code == 'FAIL'": "FAILED", "$exception{*}": "UNKNOWN"},
                "Next": "Check",
            },
            "Check": {
                "Type": "ServiceTask", "ServiceType": "http", "ServiceName": "stock", "ServiceMethod": "check",
                "Input": [{"item": "$.item", "number": "$.number"}], "Output": {"available": "$.available"},
                "Status": {"return.available == true": "IN_STOCK", "$exception{*}": "UNKNOWN"},
                "Loop": {"Collection": "$.order.items", "ElementVariableName": "item", "ElementIndexName": "number", "CompletionCondition": "[nrOfInstances] == [nrOfCompletedInstances]"},
                "Next": "Decide",
            },
            "Decide": {
                "Type": "Choice", "Default": "Undo",
                "Choices": [{"Expression": "size(loopResult) == size(order.items) && has(orderId.code)", "Next": "Pay"}],
            },
            "Pay": {
                "Type": "ServiceTask", "ServiceType": "grpc", "ServiceName": "payments", "ServiceMethod": "pay",
                "Input": [{"amount": "$.order.total + 1", "id": "$SEQ.pay|any"}],
                "Catch": [{"Exceptions": ["*Declined"], "Next": "Undo"}], "Next": "Done",
            },
            "Cancel": {"Type": "ServiceTask", "ServiceType": "func", "ServiceName": "orders", "ServiceMethod": "cancel", "Input": [{"order": "$.orderId.code"}]},
            "Undo": {"Type": "CompensationTrigger", "Next": "Failed"},
            "Done": {"Type": "Succeed"}, "Failed": {"Type": "Fail", "ErrorCode": "E", "Message": "m"},
        },
    })
}

#[test]
fn seata_go_definition_runs() {
    let params = json!({"order": {"items": ["x", "y"], "total": 9}});
    let respond = |call: &diwan_service_saga::engine::Call| match &*call.service.method {
        "create" => succeeds_with(json!({"code": "SUCCESS"})),
        "check" => succeeds_with(json!({"available": true})),
        _ => succeeds_with(json!(true)),
    };

    let mut harness = SagaHarness::with_definition(&order_definition(), respond);
    harness.start("order", params.clone()).unwrap();
    harness.assert_history(
        "SU",
        &["Create SU", "Check-loop-0 SU", "Check-loop-1 SU", "Pay SU"],
    );

    assert_eq!(
        harness.calls,
        [
            r#"0 create [{"order":{"items":["x","y"],"total":9}}]"#,
            r#"0 check [{"item":"x","number":0}]"#,
            r#"0 check [{"item":"y","number":1}]"#,
            r#"0 pay [{"amount":10,"id":"s-0"}]"#,
        ]
    );

    // A declined payment cancels the order.
    let mut harness = SagaHarness::with_definition(&order_definition(), move |call| {
        match &*call.service.method {
            "pay" => fails_with("*Declined"),
            _ => respond(call),
        }
    });
    harness.start("order", params.clone()).unwrap();
    let undo = harness.calls.last().unwrap();
    assert_eq!(undo, r#"0 cancel [{"order":"SUCCESS"}]"#);

    // By the definition's rules, FAIL means failed and an exception means unknown.
    let mut harness = SagaHarness::with_definition(&order_definition(), |_| {
        succeeds_with(json!({"code": "FAIL"}))
    });
    harness.start("order", params.clone()).unwrap();
    assert!(harness.calls.len() > 1);
    assert_eq!(harness.saga().records[0].status.name(), "FA");

    let mut harness = SagaHarness::new(Config::default(), |_| fails_with("any"));
    harness.define(&order_definition());
    harness.start("order", params).unwrap();
    harness.assert_history("UN", &["Create UN"]);
}

#[test]
fn missing_variable_is_omitted_alone_but_fails_in_an_expression() {
    let mut harness = SagaHarness::with_definition(&order_definition(), |_| None);
    harness.start("order", json!({})).unwrap();
    assert_eq!(harness.calls, ["0 create [{}]"]);
    let create = harness.unanswered[0];
    harness.deliver_outcome(create, succeeds_with(json!({"code": "SUCCESS"})).unwrap());
    assert_eq!(harness.calls.len(), 1);
    let exception = harness.saga().exception.as_ref().unwrap();
    assert_eq!(exception.code, Some(Code::VariablesAssign));
}

#[test]
fn definition_selects_its_expression_dialect() {
    let machine = load(&order_definition().to_string()).unwrap();
    let warnings = machine
        .warnings
        .iter()
        .map(|warning| warning.what.to_string());

    assert_eq!(
        warnings.collect::<Vec<_>>(),
        [
            "unknown key `trans_operation_timeout` is ignored",
            "invalid status (expected SU, FA or UN): all Status rules of this state are ignored",
        ]
    );

    let load_with = |expression: Value, choice: &str| {
        let mut machine = order_definition();
        machine["Extensions"]["expression"] = expression;
        machine["States"]["Decide"]["Choices"][0]["Expression"] = choice.into();
        load(&machine.to_string())
            .map(|_| ())
            .map_err(|error| error.to_string())
    };

    // Each dialect rejects what only the other one has.
    assert_eq!(load_with("cel".into(), "2 in order.items"), Ok(()));
    assert!(load_with("cel".into(), "[a].?[#this > 1]").is_err());
    let spring = load_with("spring".into(), "2 in order.items").unwrap_err();
    assert!(spring.contains("`SUCCEEDED` is not a status"), "{spring}");
    assert!(
        load_with(json!(1), "true")
            .unwrap_err()
            .contains("expected `cel` or `spring`")
    );

    // A single expression can select CEL in a definition that uses SpEL.
    let input = json!([
        "$CEL.size(list)",
        "$.[list].size()",
        "$CEL.elContext[key]",
        "$CEL.none"
    ]);
    let states = json!({"A": service_task("a", json!({"Input": input}))});
    let mut harness =
        SagaHarness::with_definition(&machine_with_states(states), |_| succeeds_with(json!(1)));
    harness
        .start("m", json!({"list": [1, 2], "key": "list"}))
        .unwrap();
    assert_eq!(harness.calls, ["0 a [2,2,[1,2],null]"]);
}

fn machine_with_states(states: Value) -> Value {
    build_definition("m", json!(null), states)
}

#[test]
fn javascript_is_rejected_with_a_reason() {
    let script =
        json!({"Type": "ScriptTask", "ScriptType": "javascript", "ScriptContent": "a * b + c"});
    let error = load(&machine_with_states(json!({"A": script})).to_string()).unwrap_err();
    assert!(
        error
            .to_string()
            .contains("`scripts in javascript` is not supported"),
        "{error}"
    );
}

/// The checker's safe transfer definition, translated to CEL.
#[test]
fn checker_evaluates_cel_status_rules() {
    let transfer = |expression: &str, thrown: &str| {
        let mut machine: Value =
            serde_json::from_str(include_str!("data/safe/straight.json")).unwrap();
        let states = machine["States"].as_object_mut().unwrap();
        for state in states.values_mut() {
            if state.get("Status").is_some() {
                state["Status"] = json!({expression: "SU", "$exception{com.bank.Refused}": "FA", "$exception{*}": thrown});
            }
        }

        let text = machine.to_string().replace("$.[", "$.elContext[");
        let mut machine: Value = serde_json::from_str(&quote_context_keys(&text)).unwrap();
        machine["Extensions"]["expression"] = json!("cel");
        machine
    };

    let rules = |machine: &Value| {
        let file = "m.json";
        let text = machine.to_string();
        let rules = check(&[Source { file, text: &text }], false);
        rules
            .iter()
            .map(|finding| finding.rule.name())
            .collect::<Vec<_>>()
    };

    assert_eq!(rules(&transfer("return == true", "UN")), [""; 0]);
    assert_eq!(
        rules(&transfer("elContext == true || false", "UN")),
        [""; 0]
    );
    assert!(rules(&transfer("return == true", "FA")).contains(&"status"));
}

/// Quotes the name in each `elContext[name]`.
fn quote_context_keys(text: &str) -> String {
    let mut parts = text.split("elContext[");
    let mut quoted = parts.next().unwrap().to_owned();
    for part in parts {
        let (name, rest) = part.split_once(']').unwrap();
        quoted += &format!("elContext['{name}']{rest}");
    }
    quoted
}
