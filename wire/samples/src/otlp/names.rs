//! The Prometheus names of OpenTelemetry's metrics and attributes.
//!
//! Source: prometheus/otlptranslator:{metric_namer,unit_namer,label_namer}.go, with the default
//! strategy `UnderscoreEscapingWithSuffixes`. Unlike there, letters outside ASCII are kept, because
//! all Chinese names of one length would otherwise become the same name.

fn unit_name(unit: &str) -> &str {
    match unit {
        "d" => "days",
        "h" => "hours",
        "min" => "minutes",
        "s" => "seconds",
        "ms" => "milliseconds",
        "us" => "microseconds",
        "ns" => "nanoseconds",
        "By" => "bytes",
        "KiBy" => "kibibytes",
        "MiBy" => "mebibytes",
        "GiBy" => "gibibytes",
        "TiBy" => "tibibytes",
        "KBy" => "kilobytes",
        "MBy" => "megabytes",
        "GBy" => "gigabytes",
        "TBy" => "terabytes",
        "m" => "meters",
        "V" => "volts",
        "A" => "amperes",
        "J" => "joules",
        "W" => "watts",
        "g" => "grams",
        "Cel" => "celsius",
        "Hz" => "hertz",
        "1" => "",
        "%" => "percent",
        other => other,
    }
}

fn divisor_name(unit: &str) -> &str {
    match unit {
        "s" => "second",
        "m" => "minute",
        "h" => "hour",
        "d" => "day",
        "w" => "week",
        "mo" => "month",
        "y" => "year",
        other => other,
    }
}

fn split_words(text: &str) -> impl Iterator<Item = &str> {
    let parts = text.split(|character: char| !character.is_alphanumeric() && character != ':');
    parts.filter(|word| !word.is_empty())
}

/// Returns the suffixes of a unit such as `By/s`. An annotation in braces has no suffix.
pub(crate) fn unit_suffixes(unit: &str) -> Vec<String> {
    let (main, divisor) = unit.split_once('/').unwrap_or((unit, ""));
    let suffix = |part: &str, name: fn(&str) -> &str, prefix: &str| {
        let name = Vec::from_iter(split_words(name(part.trim()))).join("_");
        (!name.is_empty() && !part.contains(['{', '}'])).then(|| format!("{prefix}{name}"))
    };
    let suffixes = [
        suffix(main, unit_name, ""),
        suffix(divisor, divisor_name, "per_"),
    ];
    suffixes.into_iter().flatten().collect()
}

/// Returns the name of a metric. `last_word` is a word that must end the name.
pub(crate) fn metric_name(name: &str, units: &[String], last_word: Option<&str>) -> String {
    let mut parts = Vec::from_iter(split_words(name));
    if parts.is_empty() {
        return String::new();
    }

    for unit in units {
        if !parts.contains(&&**unit) {
            parts.push(unit);
        }
    }

    parts.retain(|part| Some(*part) != last_word);
    parts.extend(last_word);
    let name = parts.join("_");
    if name.starts_with(|first: char| first.is_ascii_digit()) {
        return format!("_{name}");
    }
    name
}

/// Returns the label name of an attribute.
pub(crate) fn label_name(attribute: &str) -> String {
    let name = attribute.replace(|character: char| !character.is_alphanumeric(), "_");
    match name.as_bytes() {
        [b'0'..=b'9', ..] => format!("key_{name}"),
        [b'_', second, ..] if *second != b'_' => format!("key{name}"),
        _ => name,
    }
}
