use proptest::prelude::*;
use proptest::test_runner::{Config, RngSeed};

use super::{DEPTH_MAX, EXPRESSION_BYTES_MAX, EvaluationError, Expression, SyntaxError};

const PROPERTIES: [(&str, &str); 7] = [
    ("n", "5"),
    ("price", "20.5"),
    ("big", "3000000000"),
    ("region", "eu-west"),
    ("quote", "it's"),
    ("flag", "True"),
    ("TAGS", "paid"),
];

fn evaluate_with_sample_properties(text: &str) -> Result<Option<bool>, EvaluationError> {
    let expression = Expression::parse(text).unwrap_or_else(|error| panic!("{text}: {error}"));
    expression.evaluate(&|name| {
        let property = PROPERTIES.iter().find(|(key, _)| *key == name);
        property.map(|(_, value)| *value)
    })
}

fn syntax_error_of(text: &str) -> SyntaxError {
    let error = Expression::parse(text).err();
    error.unwrap_or_else(|| panic!("accepted: {text:.100}"))
}

/// The expected results are those of rocketmq-filter 5.5.0.
#[test]
fn expressions_have_the_results_that_rocketmq_gives() {
    let yes = Ok(Some(true));
    let no = Ok(Some(false));
    let unknown = Ok(None);

    for (text, expected) in [
        ("TRUE", yes),
        ("null", unknown),
        ("n = 5 and TAGS in ('paid', 'sent')", yes),
        ("N = 5", unknown),
        ("n <> 5L", no),
        ("n > -1 AND n <= +5 AND 4 < n AND n >= .5e1", yes),
        ("n = '05'", no),
        ("n < price", yes),
        ("n BETWEEN 5 AND 6", yes),
        ("n NOT BETWEEN 5 AND 6", no),
        ("absent NOT BETWEEN 5 AND 6", unknown),
        ("region NOT IN ('us')", yes),
        ("absent NOT IN ('us')", unknown),
        ("quote = 'it''s' /* comment */ -- comment\n", yes),
        ("region STARTSWITH 'eu' AND region ENDSWITH 'st'", yes),
        ("region NOT CONTAINS '-'", no),
        ("region CONTAINS ''", no),
        ("absent NOT CONTAINS 'x'", no),
        ("absent IS NULL AND n IS NOT NULL", yes),
        ("absent <> 1", unknown),
        ("NOT (absent = 1)", unknown),
        ("absent = 1 OR n = 5", yes),
        ("absent = 1 AND n = 6", no),
        ("n = 5 OR n = 6 AND n = 7", yes),
        ("1 = absent", no),
        ("absent = missing", yes),
        ("-n < 0", unknown),
        ("flag = TRUE", yes),
        ("flag", no),
        // `NOT` binds more tightly than `=`.
        ("NOT n = 6", no),
        ("price > 20.0", yes),
        ("big > 2147483648", yes),
        ("price > 20", Err(EvaluationError::NotInt)),
        ("big > 1", Err(EvaluationError::NotInt)),
        ("price < 3000000000", Err(EvaluationError::NotLong)),
        ("region > 1.0 OR TRUE", Err(EvaluationError::NotNumber)),
        ("TRUE OR region > 1.0", yes),
        ("TRUE = flag", Err(EvaluationError::BooleanWithString)),
    ] {
        assert_eq!(evaluate_with_sample_properties(text), expected, "{text}");
    }
}

#[test]
fn errors_name_the_cause_and_its_offset() {
    for (text, message) in [
        ("", "expected a property name, a literal or '(' at offset 0"),
        ("a != 1", "unexpected character '!' at offset 2"),
        ("é", "unexpected character 'é' at offset 0"),
        ("a = 'x", "at offset 4 is not terminated"),
        ("a /*/", "at offset 2 is not terminated"),
        ("a = 007", "the number at offset 4"),
        ("a = 9223372036854775808", "the number at offset 4"),
        ("a = 1e999", "the number at offset 4"),
        ("a LIKE 'x%'", "the end of the expression at offset 2"),
        ("(a = 1", "expected an operator or ')' at offset 6"),
        ("a = 1 AND 2", "expected a condition at offset 10"),
        ("a IN (1)", "a string in single quotes at offset 6"),
        ("a NOT > 1", "expected BETWEEN"),
        ("'a' IN ('a')", "IN must follow a property name"),
        ("a = NULL", "use IS NULL"),
        ("a > 'b'", "only numbers and properties"),
        ("a BETWEEN 2 AND 1", "the lower bound"),
        ("TRUE = 1", "TRUE and FALSE cannot be compared"),
    ] {
        let error = syntax_error_of(text).to_string();
        assert!(error.contains(message), "{text}: {error}");
    }
}

#[test]
fn depth_and_length_are_bounded() {
    for (prefix, suffix) in [("(", ")"), ("NOT ", ""), ("+", ""), ("", " = n")] {
        let nested = |depth| format!("{}n{}", prefix.repeat(depth), suffix.repeat(depth));
        Expression::parse(&nested(DEPTH_MAX - 1)).unwrap();
        for depth in [DEPTH_MAX + 1, 10_000] {
            assert!(matches!(
                syntax_error_of(&nested(depth)),
                SyntaxError::TooDeep(_)
            ));
        }
    }
    let alternatives = |count| "n = 0 OR ".repeat(count) + "n = 5";
    assert_eq!(
        evaluate_with_sample_properties(&alternatives(7_000)),
        Ok(Some(true))
    );
    let too_long = syntax_error_of(&alternatives(EXPRESSION_BYTES_MAX / 9 + 1));
    assert!(matches!(too_long, SyntaxError::TooLong(_)));
}

/// Generates a condition with its expected value in Kleene's logic, where 0 is false, 1 is unknown
/// and 2 is true.
fn arbitrary_condition() -> impl Strategy<Value = (String, u8)> {
    let with_truth = |text: String, value: bool| (text, 2 * u8::from(value));
    let leaf = prop_oneof![
        (0..10).prop_map(move |bound| with_truth(format!("n > {bound}"), 5 > bound)),
        (0..10).prop_map(move |bound| with_truth(format!("{bound}.5 >= n"), bound >= 5)),
        (0..10, 0..5).prop_map(move |(low, width)| {
            let is_inside = (low..=low + width).contains(&5);
            with_truth(format!("n BETWEEN {low} AND {}", low + width), is_inside)
        }),
        (0..10).prop_map(|bound| (format!("absent <> {bound}"), 1)),
    ];

    leaf.prop_recursive(6, 64, 2, |inner| {
        prop_oneof![
            inner
                .clone()
                .prop_map(|(text, value)| (format!("NOT ({text})"), 2 - value)),
            (inner.clone(), inner.clone())
                .prop_map(|((a, x), (b, y))| (format!("{a} AND {b}"), x.min(y))),
            (inner.clone(), inner).prop_map(|((a, x), (b, y))| (format!("({a} OR {b})"), x.max(y))),
        ]
    })
}

proptest! {
    #![proptest_config(Config {
        rng_seed: RngSeed::Fixed(92),
        failure_persistence: None,
        ..Config::default()
    })]

    #[test]
    fn conditions_follow_three_valued_logic((text, value) in arbitrary_condition()) {
        prop_assert_eq!(evaluate_with_sample_properties(&text), Ok((value != 1).then_some(value == 2)));
    }

    #[test]
    fn an_edited_expression_is_rejected_or_has_the_opposite_result_of_its_negation(
        (text, _) in arbitrary_condition(),
        position in any::<prop::sample::Index>(),
        insertion in "[ ()'=<>.,+*/0-9eLné-]{0,3}",
    ) {
        let (start, end) = text.split_at(position.index(text.len()));
        let edited = format!("{start}{insertion}{}", &end[1..]);
        match Expression::parse(&edited) {
            Ok(_) => {
                let opposite = evaluate_with_sample_properties(&edited).map(|value| value.map(|value| !value));
                prop_assert_eq!(evaluate_with_sample_properties(&format!("NOT ({edited})")), opposite);
            }
            Err(error) => prop_assert!(error.to_string().contains("at offset")),
        }
    }
}
