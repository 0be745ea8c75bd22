//! Text output for a terminal.

use std::fmt::Write as _;

use super::{Drawing, Row, Shape};
use crate::lang::Machine;

/// One line of output, with the lane that starts or ends there.
struct Line {
    text: String,
    lane: Option<usize>,
    is_target: bool,
}

/// Renders a saga definition as text.
#[must_use]
pub fn text(machine: &Machine) -> String {
    let drawing = Drawing::lay_out(machine);
    let mut lines: Vec<Line> = Vec::new();
    let mut spans: Vec<Option<(usize, usize)>> = vec![None; drawing.lane_columns.len()];
    for row in &drawing.rows {
        push_row_lines(&mut lines, row);
    }

    // Each lane spans from the first to the last line that touches it.
    for (number, line) in lines.iter().enumerate() {
        if let Some(lane) = line.lane {
            let span = spans[lane].get_or_insert((number, number));
            *span = (span.0.min(number), span.1.max(number));
        }
    }

    let width = lines
        .iter()
        .map(|line| line.text.chars().count())
        .max()
        .unwrap_or(0)
        + 2;
    let columns = drawing.lane_columns.iter().max().map_or(0, |last| last + 1);

    let mut out = format!("{}\n\n", drawing.title);
    for (number, line) in lines.iter().enumerate() {
        let side = draw_lanes(&drawing.lane_columns, &spans, columns, (number, line));

        // Pad the line to the common width. If it has a lane, the padding leads there.
        let filler = if line.lane.is_some() { '─' } else { ' ' };
        let mut text = line.text.clone();
        let missing = width - text.chars().count();
        let head = match (line.lane.is_some(), line.is_target) {
            (true, true) => " ◄",
            (true, false) => " ─",
            _ => "  ",
        };
        text.push_str(head);
        text.extend(std::iter::repeat_n(filler, missing.saturating_sub(1)));
        text.extend(side);

        let _ = writeln!(out, "{}", text.trim_end());
    }

    out
}

/// Returns the part of line `number` that shows the lanes, with two characters for each column.
fn draw_lanes(
    lane_columns: &[usize],
    spans: &[Option<(usize, usize)>],
    columns: usize,
    (number, line): (usize, &Line),
) -> Vec<char> {
    // The lanes that pass this line.
    let mut side = vec![' '; columns * 2];
    for (lane, span) in spans.iter().enumerate() {
        if span.is_some_and(|(from, to)| from < number && number < to) {
            side[lane_columns[lane] * 2] = '│';
        }
    }

    // The line's own lane is reached across those before it.
    if let Some(lane) = line.lane {
        let column = lane_columns[lane] * 2;
        for cell in &mut side[..column] {
            *cell = if *cell == '│' { '┼' } else { '─' };
        }
        side[column] = match spans[lane] {
            Some((from, to)) if from == number && to == number => '─',
            Some((from, _)) if from == number => '┐',
            Some((_, to)) if to == number => '┘',
            _ => '┤',
        };
    }
    side
}

/// Appends the lines of one state: its name, each transition that uses a lane, and a line that is
/// empty or has the arrow to the next state.
fn push_row_lines(lines: &mut Vec<Line>, row: &Row) {
    let (open, close) = match row.shape {
        Shape::Task => ("[", "]"),
        Shape::Wait => ("~", "~"),
        Shape::Machine => ("[[", "]]"),
        Shape::Choice => ("<", ">"),
        Shape::Trigger => ("{", "}"),
        Shape::Succeed | Shape::Fail => ("(", ")"),
        Shape::Fork => ("=", "="),
    };

    let mut text = format!("{open}{}{close}", row.name);
    if !row.note.is_empty() {
        let _ = write!(text, "  {}", row.note);
    }
    if let Some(undo) = &row.undo {
        let _ = write!(text, "  ↶ {undo}");
    }

    lines.push(Line {
        text,
        lane: row.lane,
        is_target: true,
    });

    for (index, (label, lane)) in row.transitions.iter().enumerate() {
        let is_last = index + 1 == row.transitions.len() && !row.goes_down;
        let corner = if is_last { '└' } else { '├' };
        let label = if label.is_empty() { "next" } else { label };
        lines.push(Line {
            text: format!("  {corner} {label}"),
            lane: Some(*lane),
            is_target: false,
        });
    }

    let down = if row.goes_down { "  ▼" } else { "" };
    lines.push(Line {
        text: down.into(),
        lane: None,
        is_target: false,
    });
}
