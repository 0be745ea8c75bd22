//! Tests for expression results, and that no input makes parsing or evaluation panic or run for
//! long.
#![allow(clippy::unwrap_used, reason = "a test")]

use diwan_service_saga::expr::{Expr, Program, Root, Vars};
use proptest::prelude::*;
use serde_json::{Map, Value, json};

use crate::harness::TestError;

fn vars_from_json(value: Value) -> Vars {
    let Value::Object(map) = value else {
        panic!("an object");
    };
    let mut vars = Vars::default();
    vars.extend(map);
    vars
}

fn eval_on_saga_vars(text: &str) -> Result<Value, TestError> {
    let vars = vars_from_json(json!({
        "a": 1, "b": 2.5, "text": "abc", "yes": true,
        "people": {"name": "lilei", "age": 18, "list": [{"n": 1}, {"n": 2}]},
        "collection": [1, 2, 3, 4, 5, 6, 7, 8], "nrOfCompletedInstances": 4.0, "nrOfInstances": 8.0,
        "loopResult": [{"fooResult": 1}, {"fooResult": 2}, {}],
    }));
    let expression = Expr::parse(text)?;
    let value = expression.eval(Root::vars(&vars))?;
    Ok(value.into_owned())
}

#[test]
fn corpus_expressions_evaluate_to_the_expected_values() {
    for (text, value) in [
        ("[a] == 1", json!(true)),
        ("$.[a]", json!(1)),
        ("$.1", json!(1)),
        ("['a']", json!(1)),
        ("[people].age > 0", json!(true)),
        ("[people][list][1].n", json!(2)),
        ("[people].list[0][n]", json!(1)),
        ("[missing]", json!(null)),
        ("[missing] == null", json!(true)),
        (
            "[nrOfCompletedInstances] == ([collection].size()-4)",
            json!(true),
        ),
        (
            "[nrOfCompletedInstances] / [nrOfInstances] >= 0.4",
            json!(true),
        ),
        (
            "[loopResult].?[#this[fooResult] == null].size() == 0 && [a] == 1",
            json!(false),
        ),
        ("[loopResult].?[#this[fooResult] == null].size()", json!(1)),
        ("[collection].?[#this > 6]", json!([7, 8])),
        ("#root[a]", json!(1)),
        ("#undefined == null", json!(true)),
        ("'it''s ' + [a]", json!("it's 1")),
        ("1 + 2 * 3 - 4 / 2", json!(5)),
        ("7 / 2", json!(3)),
        ("7 % 4 + 0.5", json!(3.5)),
        ("-[a] < 0", json!(true)),
        ("!([a] eq 1) or [yes]", json!(true)),
        ("[yes] ? 'y' : 'n'", json!("y")),
        ("[missing]?.name", json!(null)),
        ("1 == 1.0", json!(true)),
        ("'1' == 1", json!(false)),
        ("null < 1", json!(true)),
        (
            "18446744073709551615 - 1",
            json!("at byte 0: the number is too large"),
        ),
        (
            "9223372036854775807 + 1",
            json!(9_223_372_036_854_775_808_u64),
        ),
    ] {
        let actual = eval_on_saga_vars(text).unwrap_or_else(|error| error.to_string().into());
        assert_eq!(actual, value, "{text}");
    }
}

#[test]
fn call_results_expose_their_fields_as_properties() {
    let result = json!({"code": "S", "list": []});

    let eval = |text: &str| {
        let expression = Expr::parse(text).unwrap();
        expression
            .eval(Root::Value(&result))
            .map(|value| value.into_owned())
    };

    assert_eq!(eval("code == 'S'").unwrap(), json!(true));
    assert_eq!(
        eval("#root != null && #root.size() > 0").unwrap(),
        json!(true)
    );
    assert_eq!(eval("#root.list.isEmpty()").unwrap(), json!(true));
    assert_eq!(
        eval("return.code == 'S'").unwrap_err().to_string(),
        "property or field `return` cannot be found"
    );

    let null_result = Value::Null;
    let is_empty = Expr::parse("#root == null || #root.size() == 0").unwrap();
    assert!(is_empty.holds(Root::Value(&null_result)).unwrap());
}

/// Evaluates an expression on an order as a Java participant returns it. The expected results are
/// those of Seata's engine.
fn eval_on_java_order(text: &str) -> Result<Value, TestError> {
    let class = "com.shop.facade.Types$Order";
    let line = |sku: &str, count: u32, price: &str| json!({"$class": "com.shop.facade.Types$Line", "sku": sku, "count": count, "price": {"$decimal": price}});
    let vars = vars_from_json(json!({
        "order": {
            "$class": class, "id": 7, "buyer": "张三", "amount": {"$decimal": "199.90"},
            "status": {"$class": "com.shop.facade.Types$Status", "name": "PAID"},
            "created": {"$date": 1_600_000_000_123_i64}, "isVip": true, "nothing": null,
            "lines": [line("A-1", 2, "49.95"), line("B-2", 1, "100.00")], "ext": {"coupon": 3},
        },
        "names": {"$map": [[1, "int"], [{"$long": 2}, "long"], [null, "null"], ["a", 1]]},
        "later": {"$date": 1_700_000_000_000_i64},
        "big": {"$integer": "123456789012345678901234567890"},
        "day": {"$localDate": "2020-09-13"}, "next": {"$localDate": "2020-09-14"},
        "uuid": {"$uuid": "123e4567-e89b-12d3-a456-426614174000"},
    }));

    let expression = Expr::parse(text)?;
    let value = expression.eval(Root::vars(&vars))?;
    Ok(value.into_owned())
}

#[test]
fn tagged_java_values_evaluate_as_in_seata() {
    let decimal = |text: &str| json!({ "$decimal": text });
    for (text, value) in [
        ("[order].status == 'PAID'", json!(false)),
        ("[order].status.name() == 'PAID'", json!(true)),
        ("[order].status.toString() == 'PAID'", json!(true)),
        ("[order].status.name == 'PAID'", json!(true)),
        ("[order].status == [order].status", json!(true)),
        (
            "{'PAID', 'NEW'}.contains([order].status.name())",
            json!(true),
        ),
        ("[order].amount > 100", json!(true)),
        ("[order].amount == 199.9", json!(true)),
        ("[order].amount + 0.1", decimal("200.00")),
        ("[order].amount * 3", decimal("599.70")),
        ("[order].amount / 3", decimal("66.63")),
        ("[order].amount % 3", decimal("1.90")),
        ("-[order].amount", decimal("-199.90")),
        ("[order].amount.compareTo(100) > 0", json!(true)),
        ("[order].amount.signum()", json!(1)),
        ("[order].amount.intValue()", json!(199)),
        (
            "'a' + [order].amount + [order].status",
            json!("a199.90PAID"),
        ),
        (
            "'at ' + [order].created",
            json!("at 2020-09-13T12:26:40.123Z"),
        ),
        ("[order].created.time > 0", json!(true)),
        (
            "[order].getCreated().getTime()",
            json!(1_600_000_000_123_i64),
        ),
        (
            "[order].created < [later] and [later].after([order].created)",
            json!(true),
        ),
        ("[order].created > null", json!(true)),
        ("[order].getId()", json!(7)),
        ("[order]['id']", json!(7)),
        ("[order].isVip() and [order].vip", json!(true)),
        ("[order].nothing == null", json!(true)),
        ("[order].lines.![sku]", json!(["A-1", "B-2"])),
        ("[order].lines.^[count > 0].sku", json!("A-1")),
        ("[order].lines.$[count > 0].sku", json!("B-2")),
        ("[order].lines.^[count > 10]", json!(null)),
        ("[order].lines.?[price >= 100].size()", json!(1)),
        ("[order].ext['nothing']", json!(null)),
        ("[names][1]", json!("int")),
        ("[names][2]", json!("long")),
        ("[names][null]", json!("null")),
        ("[names][3]", json!(null)),
        ("[names].a == 1", json!(true)),
        ("[names].size()", json!(4)),
        ("[names].containsKey(1) and ![names].isEmpty()", json!(true)),
        ("[names].?[key == 1].size()", json!(1)),
        ("[big] > 5", json!(true)),
        (
            "[big] + 1",
            json!({"$integer": "123456789012345678901234567891"}),
        ),
        ("[day] < [next]", json!(true)),
        ("[uuid].toString().length()", json!(36)),
        ("[order].buyer matches '张.'", json!(true)),
        ("'abc' matches 'b'", json!(false)),
        ("'a1' matches '\\w\\d'", json!(true)),
        ("[missing] ?: 'x'", json!("x")),
        ("'' ?: 'x'", json!("x")),
        ("' a '.trim() + 'ABC'.toLowerCase()", json!("aabc")),
        ("'ABC'.equalsIgnoreCase('abc')", json!(true)),
        ("'abc'.compareTo('abd')", json!(-1)),
        ("'abc'.substring(1, 2) + 'abc'.indexOf('c')", json!("b2")),
        ("true > false", json!(true)),
        ("0.1 + 0.2 == 0.3 and 1.1 * 3 == 3.3", json!(true)),
        ("1e300 + 1", json!(1e300)),
    ] {
        let actual = eval_on_java_order(text).unwrap_or_else(|error| error.to_string().into());
        assert_eq!(actual, value, "{text}");
    }
}

/// A failed lookup is an error, because null would silently send the saga down the wrong path.
#[test]
fn missing_object_field_is_an_error_instead_of_null() {
    for (text, reason) in [
        (
            "[order].totl > 5",
            "property or field `totl` cannot be found",
        ),
        (
            "[order]['totl'] == null",
            "property or field `totl` cannot be found",
        ),
        (
            "[order].getTotl()",
            "property or field `totl` cannot be found",
        ),
        ("[names].b", "property or field `b` cannot be found"),
        (
            "[order].amount.cents",
            "property or field `cents` cannot be found",
        ),
        (
            "[order].amount[0]",
            "this index cannot be applied to an object",
        ),
        (
            "[order].amount > '100'",
            "a comparison cannot be applied to a string",
        ),
        (
            "[order].status > [order].amount",
            "a comparison cannot be applied to an object",
        ),
        ("[order].size()", "property or field `size` cannot be found"),
        ("null matches 'a'", "a pattern cannot be applied to null"),
        (
            "[missing].compareTo(1)",
            "a method call cannot be applied to null",
        ),
        (
            "1.compareTo(null)",
            "a comparison cannot be applied to null",
        ),
    ] {
        assert_eq!(
            eval_on_java_order(text).unwrap_err().to_string(),
            reason,
            "{text}"
        );
    }
}

#[test]
fn unsupported_syntax_errors_suggest_an_alternative() {
    for (text, hint) in [
        ("new java.math.BigDecimal('1')", "write a literal such as"),
        ("T(java.lang.Math).random()", "write a literal such as"),
        ("[a] between {1, 5}", "write `x >= 1 and x <= 5`"),
        ("[a] instanceof T(String)", "compare a property"),
        ("[order].total()", "to read a field, write `.total`"),
        ("[order].total(1)", "call it from a ServiceTask"),
        ("@shop.total()", "use a ServiceTask to call a bean"),
        ("[a] matches [b]", "requires a quoted pattern"),
        ("[a] matches '(?=a)'", "lookaround"),
        ("[a] matches '(a{1000}){1000}'", "unsupported pattern"),
    ] {
        let error = eval_on_java_order(text).unwrap_err().to_string();
        assert!(error.contains(hint), "{text}: {error}");
    }
}

#[test]
fn invalid_expressions_fail_with_a_specific_message() {
    for (text, reason) in [
        // A saga's variables are map entries, not properties.
        ("data1", "property or field `data1` cannot be found"),
        ("#root.a", "property or field `a` cannot be found"),
        (
            "[missing].name",
            "a property access cannot be applied to null",
        ),
        ("[missing][a]", "an index cannot be applied to null"),
        (
            "[missing].size()",
            "a method call cannot be applied to null",
        ),
        ("[collection][8]", "index 8 is out of bounds for length 8"),
        ("[collection][-1]", "index -1 is out of bounds for length 8"),
        ("[a] / 0", "division by zero"),
        ("[b] % 0", "division by zero"),
        ("[a] && true", "a condition cannot be applied to a number"),
        ("[text] > 1", "a comparison cannot be applied to a string"),
        ("[text] - 1", "arithmetic cannot be applied to a string"),
        (
            "9223372036854775807 * 9223372036854775807",
            "the number is too large",
        ),
        ("1e308 * 10", "the number is too large"),
        ("[a] =", "at byte 4: expected the end of the expression"),
        ("[a] == ", "at byte 7: unexpected end of the expression"),
        ("[a] 1", "at byte 4: expected the end of the expression"),
        ("'abc", "at byte 0: unterminated string"),
        (
            "@bean.call()",
            "at byte 0: unexpected `@`: bean references are not supported, use a ServiceTask to call a bean",
        ),
        (
            "[text].getClass()",
            "at byte 17: unknown method `getClass` with 0 arguments",
        ),
        (
            "$Other.x",
            "at byte 0: unsupported expression type `$Other`",
        ),
        (
            "$x",
            "at byte 0: expected `.` or `{` after the expression type",
        ),
    ] {
        assert_eq!(
            eval_on_saga_vars(text).unwrap_err().to_string(),
            reason,
            "{text}"
        );
    }
}

#[test]
fn nesting_length_and_evaluation_steps_are_limited() {
    // Every construct that nests or chains is limited in depth.
    let nested = "(".repeat(10_000) + "1" + &")".repeat(10_000);
    let chain = "1".to_owned() + &" + 1".repeat(10_000);
    let dots = "[a]".to_owned() + &".b".repeat(10_000);
    let not = "!".repeat(10_000) + "true";
    let minus = "-".repeat(10_000) + "1";
    let either = "true ? 1 : ".repeat(5_000) + "1";
    let or = "true".to_owned() + &" || true".repeat(5_000);

    for text in [&nested, &chain, &dots, &not, &minus, &either, &or] {
        assert!(
            eval_on_saga_vars(text)
                .unwrap_err()
                .to_string()
                .contains("more than 128 levels deep")
        );
    }

    assert!(
        eval_on_saga_vars(&" ".repeat(70_000))
            .unwrap_err()
            .to_string()
            .contains("the maximum is 65536")
    );

    // Nested selections, and operations on a large list, exhaust the steps.
    let quadratic = "[collection].?[#root[collection].?[#root[collection].?[#root[collection].?[#root[collection].?[#root[collection].?[true].size() > 0].size() > 0].size() > 0].size() > 0].size() > 0].size()";
    assert_eq!(
        eval_on_saga_vars(quadratic).unwrap_err().to_string(),
        "evaluation exceeded the limit of 100000 steps"
    );

    let wide: Vec<u32> = (0..50_000).collect();
    let wide = vars_from_json(json!({"l": wide}));
    for text in [
        "[l] == [l] && [l] == [l] && [l] == [l]",
        "[l].?[#root[l] == 1]",
        "#root == #root",
        "'' + [l] + [l] + [l]",
    ] {
        let expression = Expr::parse(text).unwrap();
        assert_eq!(
            expression.eval(Root::vars(&wide)).unwrap_err().to_string(),
            "evaluation exceeded the limit of 100000 steps",
            "{text}"
        );
    }

    // The length of a resulting string is limited too.
    let long = vars_from_json(json!({"t": "x".repeat(600_000)}));
    let twice = Expr::parse("[t] + [t]").unwrap();
    assert!(twice.eval(Root::vars(&long)).is_err());
}

#[test]
fn corpus_groovy_scripts_return_or_throw() {
    let run = |text: &str, variables: Value| {
        Program::parse(text)
            .unwrap()
            .run(&vars_from_json(variables))
            .unwrap()
    };

    let text =
        "if(throwException){ throw new RuntimeException(\"test\") } else { 'hello ' + inputA }";
    let thrown = run(text, json!({"throwException": true, "inputA": 1})).unwrap_err();
    assert_eq!(
        (thrown.class.as_str(), thrown.message.as_str()),
        ("java.lang.RuntimeException", "test")
    );

    assert_eq!(
        run(text, json!({"throwException": "", "inputA": 1})).unwrap(),
        json!("hello 1")
    );
    assert_eq!(
        run("return 'hello ' + inputA; 2", json!({"inputA": "x"})).unwrap(),
        json!("hello x")
    );

    let unknown = Program::parse("inputA").unwrap().run(&Vars::default());
    assert_eq!(unknown.unwrap_err().to_string(), "no such variable: inputA");
}

/// Generates random sequences of the languages' tokens, which get further than random text.
fn almost_valid_expression() -> impl Strategy<Value = String> {
    let words = prop::sample::select(vec![
        "[",
        "]",
        "a",
        "'a'",
        "#root",
        "#this",
        "#",
        ".",
        ".?[",
        "?.",
        "size()",
        "(",
        ")",
        "==",
        "!=",
        "<",
        "&&",
        "||",
        "!",
        "+",
        "-",
        "*",
        "/",
        "%",
        "1",
        "2.5",
        "null",
        "true",
        "?",
        ":",
        "list",
        "$.",
        "{",
        "}",
        "1e",
        "\"",
        "'",
        " ",
        "if(",
        "throw new X(",
        ";",
    ]);
    prop::collection::vec(words, 0..40).prop_map(|words| words.concat())
}

proptest! {
    #[test]
    fn no_text_panics(text in "\\PC*") {
        parse_and_evaluate(&text);
    }

    #[test]
    fn nothing_near_an_expression_panics(text in almost_valid_expression()) {
        parse_and_evaluate(&text);
    }
}

fn parse_and_evaluate(text: &str) {
    let mut map = Map::new();
    map.insert("a".into(), json!(1));
    map.insert("list".into(), json!([1, "x", null, {"a": 2}]));
    let value = Value::Object(map.clone());
    let mut vars = Vars::default();
    vars.extend(map);

    if let Ok(expression) = Expr::parse(text) {
        let _ = expression.eval(Root::vars(&vars));
        let _ = expression.eval(Root::Value(&value));
        let _ = expression.eval(Root::Value(&Value::Null));
    }
    if let Ok(program) = Program::parse(text) {
        let _ = program.run(&vars);
    }
}

/// Evaluation time is bounded for any input, because it blocks the log's thread.
#[test]
fn lookups_in_large_java_values_count_toward_the_step_limit() {
    let pairs: Vec<Value> = (0..60_000).map(|key| json!([key, key])).collect();
    let vars = vars_from_json(json!({
        "map": {"$map": pairs}, "text": "a".repeat(60_000), "list": [1, 2, 3, 4, 5, 6, 7, 8, 9],
    }));

    for text in [
        "[list].![[map]]",
        "[map][59999] + [map][59998]",
        "[list].![#root[map][59999]]",
        "[text] matches '(a|b)*c'",
    ] {
        let expression = Expr::parse(text).unwrap();
        let actual = expression.eval(Root::vars(&vars));
        assert!(actual.is_err(), "{text}: {actual:?}");
    }

    let single_lookup = Expr::parse("[map][59999]").unwrap();
    assert_eq!(
        *single_lookup.eval(Root::vars(&vars)).unwrap(),
        json!(59_999)
    );

    // A typical pattern for email addresses.
    let mail =
        r"'ann@shop.org' matches '[A-Za-z0-9._%+-]{1,64}@[A-Za-z0-9.-]{1,255}\.[A-Za-z]{2,6}'";
    assert!(Expr::parse(mail).unwrap().holds(Root::vars(&vars)).unwrap());
}
