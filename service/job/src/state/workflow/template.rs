//! The variables in a step's parameters.

/// The variable for the parameters of the workflow's run.
pub(super) const INPUT: &str = "input";
/// The variable for the due time of the workflow's run, in milliseconds since the Unix epoch.
pub(super) const DUE: &str = "due";

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum TemplatePart<'a> {
    Text(&'a str),
    /// The name in `${name}`.
    Variable(&'a str),
}

/// Splits parameters into text and variables. `$${` is the text `${`.
pub(super) fn split_parts(mut rest: &str) -> impl Iterator<Item = TemplatePart<'_>> {
    std::iter::from_fn(move || {
        let variable = || rest.strip_prefix("${")?.split_once('}');
        let (part, after) = if let Some(after) = rest.strip_prefix("$${") {
            (TemplatePart::Text("${"), after)
        } else if let Some((name, after)) = variable() {
            (TemplatePart::Variable(name), after)
        } else if rest.starts_with("${") {
            (TemplatePart::Text(rest), "")
        } else {
            let first = rest.chars().next()?.len_utf8();
            let (text, after) = rest.split_at(
                rest[first..]
                    .find('$')
                    .map_or(rest.len(), |offset| offset + first),
            );
            (TemplatePart::Text(text), after)
        };

        rest = after;
        Some(part)
    })
}

#[cfg(test)]
mod tests {
    use super::TemplatePart::{Text, Variable};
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
        assert_eq!(Vec::from_iter(split_parts("é$5 ${a b}$${c}${d")), expected);
    }
}
