//! The variables in a step's parameters.

/// The variable for the parameters of the workflow's run.
pub(super) const INPUT: &str = "input";
/// The variable for the due time of the workflow's run, in milliseconds since the Unix epoch.
pub(super) const DUE: &str = "due";

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Part<'a> {
    Text(&'a str),
    /// The name in `${name}`.
    Variable(&'a str),
}

/// Splits parameters into text and variables. `$${` is the text `${`.
pub(super) fn parts(mut rest: &str) -> impl Iterator<Item = Part<'_>> {
    std::iter::from_fn(move || {
        let variable = || rest.strip_prefix("${")?.split_once('}');
        let (part, after) = if let Some(after) = rest.strip_prefix("$${") {
            (Part::Text("${"), after)
        } else if let Some((name, after)) = variable() {
            (Part::Variable(name), after)
        } else if rest.starts_with("${") {
            (Part::Text(rest), "")
        } else {
            let first = rest.chars().next()?.len_utf8();
            let (text, after) =
                rest.split_at(rest[first..].find('$').map_or(rest.len(), |at| at + first));
            (Part::Text(text), after)
        };
        rest = after;
        Some(part)
    })
}

#[cfg(test)]
mod tests {
    use super::Part::{Text, Variable};
    use super::*;

    #[test]
    fn only_a_complete_and_unescaped_reference_is_a_variable() {
        let expected = [
            Text("é"),
            Text("$5 "),
            Variable("a b"),
            Text("${"),
            Text("c}"),
            Text("${d"),
        ];
        assert_eq!(Vec::from_iter(parts("é$5 ${a b}$${c}${d")), expected);
    }
}
