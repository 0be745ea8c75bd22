//! Line charts drawn with text.

use std::fmt::Write as _;

use crate::replace_control_chars;
use crate::time::format_time;

/// Width of the plot, in characters.
pub const CHART_COLUMNS: usize = 72;
const ROWS: usize = 12;
/// The mark of each line. Further lines are left out.
const MARKS: [char; 8] = ['*', '+', 'o', 'x', '#', '@', '%', '='];

/// A named series of times in milliseconds and values.
pub type ChartLine = (String, Vec<(u64, f64)>);

/// Formats a value with four significant digits and an SI prefix.
fn format_si(value: f64) -> String {
    let prefixes = [(1e12, "T"), (1e9, "G"), (1e6, "M"), (1e4, "k")];
    let found = prefixes.into_iter().find(|(size, _)| value.abs() >= *size);
    let (divisor, prefix) = found.map_or((1.0, ""), |(size, unit)| {
        (if unit == "k" { 1e3 } else { size }, unit)
    });
    let rounded = format!("{:.3e}", value / divisor).parse().unwrap_or(value);
    format!("{rounded}{prefix}")
}

/// Draws `lines` between two times, with a legend.
pub fn render_chart(lines: &[ChartLine], (first_ms, last_ms): (u64, u64)) -> String {
    let drawn = &lines[..lines.len().min(MARKS.len())];

    // Give constant values a range, so that they are drawn in the middle.
    let (low, high) =
        value_range(&Vec::from_iter(drawn.iter().flat_map(finite_points))).unwrap_or((0.0, 1.0));
    let margin = if low == high {
        low.abs().max(1.0) / 2.0
    } else {
        0.0
    };
    let low = low - margin;
    let high = high + margin;

    let mut plot = [[' '; CHART_COLUMNS]; ROWS];
    let mut legend = String::new();
    // Maps a fraction from 0 to 1 to one of `count` rows or columns.
    let cell = |fraction: f64, count: usize| {
        ((fraction * (count - 1) as f64).round() as usize).min(count - 1)
    };
    for (line, mark) in drawn.iter().zip(MARKS) {
        let points = finite_points(line);
        for (time_ms, value) in &points {
            let elapsed = time_ms.saturating_sub(first_ms) as f64
                / last_ms.saturating_sub(first_ms).max(1) as f64;
            plot[cell((high - value) / (high - low), ROWS)][cell(elapsed, CHART_COLUMNS)] = mark;
        }

        write_legend_entry(&mut legend, mark, &line.0, &points);
    }

    // Label each row with its value, and add the time axis below the rows.
    let mut text = String::new();
    for (index, row) in plot.iter().enumerate() {
        let value = high - (high - low) * index as f64 / (ROWS - 1) as f64;
        let _ = writeln!(
            text,
            "{:>10} |{}",
            format_si(value),
            String::from_iter(row).trim_end()
        );
    }

    let first = format_time(first_ms);
    let last = format_time(last_ms);
    let width = CHART_COLUMNS.saturating_sub(first.len());
    let _ = write!(
        text,
        "{:>11}+{}\n{:>12}{first}{last:>width$}\n\n{legend}",
        "",
        "-".repeat(CHART_COLUMNS),
        ""
    );

    if lines.len() > drawn.len() {
        let _ = writeln!(
            text,
            "{} more series are not drawn",
            lines.len() - drawn.len()
        );
    }
    text
}

/// Returns the points of a line, except those that are infinite or NaN.
fn finite_points(line: &ChartLine) -> Vec<(u64, f64)> {
    Vec::from_iter(
        line.1
            .iter()
            .copied()
            .filter(|(_, value)| value.is_finite()),
    )
}

/// Returns the lowest and the highest value.
fn value_range(points: &[(u64, f64)]) -> Option<(f64, f64)> {
    let values = points.iter().map(|(_, value)| *value);
    values.clone().reduce(f64::min).zip(values.reduce(f64::max))
}

/// Appends a line with the mark and the name of a series, and a summary of its values.
fn write_legend_entry(legend: &mut String, mark: char, name: &str, points: &[(u64, f64)]) {
    let _ = write!(legend, "{mark} {}", replace_control_chars(name));
    let _ = match value_range(points).zip(points.last()) {
        Some(((min, max), (_, last))) => writeln!(
            legend,
            "  min {}, max {}, last {}",
            format_si(min),
            format_si(max),
            format_si(*last)
        ),
        None => writeln!(legend, "  no finite value"),
    };
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn lines_span_the_plot_and_the_legend_summarises_them() {
        let rising = (
            "up\x1b".to_owned(),
            vec![(0, 0.0), (500, f64::NAN), (1_000, 22_000.0)],
        );

        let text = render_chart(&[rising, ("empty".to_owned(), Vec::new())], (0, 1_000));
        let rows = Vec::from_iter(text.lines());
        assert_eq!(rows[0], format!("       22k |{:>CHART_COLUMNS$}", "*"));
        assert_eq!(rows[ROWS - 1], "         0 |*");
        assert!(
            text.contains("min 0, max 22k, last 22k\n+ empty  no finite value")
                && !text.contains('\x1b')
        );
    }
}
