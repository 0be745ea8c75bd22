//! Strings and regular expressions. Go's `regexp` package gives the same results.

use diwan_core_promql::{Matcher, Operator, Query, compile_anchored_regex, translate_go_regex};
use proptest::prelude::*;

/// A pattern, a value that it matches, and a value that it does not match.
const PATTERNS: [(&str, &str, &str); 20] = [
    (r"\d+\.\d+", "1.5", "１.５"),
    (r"\w+", "a_1", "订单"),
    (r"\W+", "订单", "a"),
    (r"a\sb", "a\tb", "a\u{3000}b"),
    (r"\S", "\x0b", " "),
    (r"[\w-.]+", "a-b.c", "a/b"),
    (r"[^[]+", "a]", "a["),
    (r"[]a]+", "]a", "b"),
    (r"[a&&b]+", "a&b", "c"),
    (r"[+--]", ",", "a"),
    (r"[[:alpha:]-]+", "a-b", "1"),
    (r"\Q1+1\E=2", "1+1=2", "11=2"),
    (r"/items/{id}", "/items/{id}", "/items/1"),
    (r"a{2,3}b{,2}", "aab{,2}", "aab"),
    (r"\<none\>", "<none>", "none"),
    (r".*\bx", "订x", "ax"),
    (r"\101\x42\x{4e2d}", "AB中", "101"),
    (r"\p{Han}\p{^Han}", "中a", "中中"),
    (r"(?i)get|(?P<verb>put)", "GET", "getput"),
    (r"a.b", "a\nb", "ab"),
];

fn first_matcher(query: &str) -> Matcher {
    let selectors = Query::parse(query).unwrap().selectors().unwrap();
    selectors.concat().pop().unwrap()
}

#[test]
fn patterns_match_as_in_go_also_after_they_were_sent_to_another_node() {
    for (pattern, matching, other) in PATTERNS {
        let parsed = first_matcher(&format!("x{{a=~`{pattern}`}}"));
        let forwarded = Matcher::new("a", Operator::Matches, parsed.value()).unwrap();
        let direct = Matcher::new("a", Operator::Matches, pattern).unwrap();

        for matcher in [parsed, forwarded, direct] {
            assert!(matcher.matches(matching), "{pattern}");
            assert!(!matcher.matches(other), "{pattern}");
        }
    }
}

#[test]
fn patterns_that_go_rejects_are_rejected() {
    for pattern in [r"\1", r"\h", "a\\", "[a", "(a", "a)|(b", r"[a-\d]", "[z-a]"] {
        assert!(compile_anchored_regex(pattern).is_err(), "{pattern}");
    }
}

#[test]
fn a_backslash_between_backquotes_is_an_ordinary_character() {
    assert_eq!(first_matcher(r#"x{a=`C:\d"\`}"#).value(), r#"C:\d"\"#);
}

#[test]
fn a_bound_is_found_with_and_without_its_fraction() {
    for query in ["x{le='1'}", "x{le='1.0'}", r"x{le=~'1\\.0|5'}"] {
        let matcher = first_matcher(query);
        let results = ["1", "1.0", "10", "1.5"].map(|bound| matcher.matches(bound));
        assert_eq!(results, [true, true, false, false], "{query}");
    }
    assert!(!first_matcher("x{version='1'}").matches("1.0"));
}

#[test]
fn a_formatted_query_keeps_its_patterns() {
    let formatted = Query::format(r"sum( rate(x{a=~`\d+`}[5m]) )by(a) # note").unwrap();
    assert_eq!(formatted, r#"sum by (a) (rate(x{a=~"\\d+"}[5m]))"#);
}

proptest! {
    #![proptest_config(ProptestConfig { cases: 2_000, failure_persistence: None, ..ProptestConfig::default() })]

    #[test]
    fn a_second_translation_does_not_change_the_meaning(
        pattern in r"[-\[\]\\{}()|^&:,.*12abdswxQEp中]{0,10}",
        value in r"[-\[\]&:{}12ab 中]{0,2}",
    ) {
        if let Ok(original) = compile_anchored_regex(&pattern) {
            let translated = compile_anchored_regex(&translate_go_regex(&pattern).unwrap()).unwrap();
            prop_assert_eq!(original.is_match(&value), translated.is_match(&value));
        }
    }
}
