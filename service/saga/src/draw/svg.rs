//! SVG output, as one self-contained file.

use std::fmt::Write as _;

use super::{Drawing, Row, Shape};
use crate::lang::{Machine, Money};

const BOX_WIDTH: usize = 420;
const BOX_HEIGHT: usize = 44;
const LEFT: usize = 24;
const TOP: usize = 64;
/// Height of the line for one outgoing transition, in pixels.
const TRANSITION_HEIGHT: usize = 18;
const GAP: usize = 34;
const LANE_WIDTH: usize = 16;

/// Renders a saga definition as an SVG image.
#[must_use]
pub fn svg(machine: &Machine) -> String {
    let drawing = Drawing::lay_out(machine);
    // A row is its box, one line for each labelled transition, and a gap. `y` ends as the image's
    // height.
    let mut row_tops = Vec::new();
    let mut y = TOP;
    for row in &drawing.rows {
        row_tops.push(y);
        y += BOX_HEIGHT + row.transitions.len() * TRANSITION_HEIGHT + GAP;
    }

    let right = LEFT + BOX_WIDTH;
    let lanes = drawing.lane_columns.iter().max().map_or(0, |last| last + 1);
    // The lanes start 24 pixels to the right of the boxes. One extra lane is the margin.
    let width = right + 24 + (lanes + 1) * LANE_WIDTH;

    let mut out = format!(
        "<svg xmlns=\"http://www.w3.org/2000/svg\" width=\"{width}\" height=\"{y}\" viewBox=\"0 0 {width} {y}\" \
         font-family=\"sans-serif\" font-size=\"13\">\n\
         <defs><marker id=\"to\" viewBox=\"0 0 8 8\" refX=\"7\" refY=\"4\" markerWidth=\"8\" markerHeight=\"8\" \
         orient=\"auto\"><path d=\"M0 0L8 4L0 8z\" fill=\"#555\"/></marker></defs>\n\
         <rect width=\"100%\" height=\"100%\" fill=\"#fff\"/>\n\
         <text x=\"{LEFT}\" y=\"32\" font-weight=\"bold\">{}</text>\n",
        escape_xml(&drawing.title)
    );

    let row_of_lane = |lane: usize| drawing.rows.iter().position(|row| row.lane == Some(lane));
    for (row, top) in drawing.rows.iter().zip(&row_tops) {
        write_state_box(&mut out, row, *top);
        let bottom = top + BOX_HEIGHT;
        let end = bottom + row.transitions.len() * TRANSITION_HEIGHT + GAP;
        let stem_x = LEFT + 20;
        if row.goes_down {
            // The arrow ends 2 pixels before the next box.
            write_arrow(&mut out, &format!("M{stem_x} {bottom}V{}", end - 2));
        }

        for (index, (label, lane)) in row.transitions.iter().enumerate() {
            let y = bottom + (index + 1) * TRANSITION_HEIGHT;
            // A label sits to the right of the stem, just above its arrow, and is cut to 58
            // characters.
            let label = if label.is_empty() { "next" } else { label };
            let _ = writeln!(
                out,
                "<text x=\"{}\" y=\"{}\" fill=\"#555\" font-size=\"12\">{}</text>",
                stem_x + 26,
                y - 4,
                escape_xml(&truncate(label, 58))
            );

            // The arrow leaves the stem, runs along its lane, and enters the target box from the
            // right.
            let x = right + 24 + drawing.lane_columns[*lane] * LANE_WIDTH;
            if let Some(target) = row_of_lane(*lane) {
                let target_y = row_tops[target] + BOX_HEIGHT / 2;
                write_arrow(
                    &mut out,
                    &format!("M{stem_x} {bottom}V{y}H{x}V{target_y}H{}", right + 2),
                );
            }
        }
    }

    out.push_str("</svg>\n");
    out
}

fn write_arrow(out: &mut String, path: &str) {
    let _ = writeln!(
        out,
        "<path d=\"{path}\" fill=\"none\" stroke=\"#555\" stroke-linejoin=\"round\" marker-end=\"url(#to)\"/>"
    );
}

/// Draws a state's box, with its name and its compensation in the first line and its note in the
/// second.
fn write_state_box(out: &mut String, row: &Row, top: usize) {
    let fill = match (row.shape, row.money) {
        (_, Some(Money::Debit)) => "#fde2c8",
        (_, Some(Money::Credit)) => "#d3ecd3",
        (Shape::Succeed, _) => "#e6f4e6",
        (Shape::Fail | Shape::Trigger, _) => "#f8dcdc",
        (Shape::Choice | Shape::Fork | Shape::Wait, _) => "#e8e8f6",
        _ => "#f2f2f2",
    };
    let radius = match row.shape {
        Shape::Succeed | Shape::Fail => BOX_HEIGHT / 2,
        Shape::Task | Shape::Wait | Shape::Machine => 4,
        Shape::Choice | Shape::Trigger | Shape::Fork => 14,
    };

    // A thick border marks a state that runs another saga definition.
    let stroke = if row.shape == Shape::Machine { 3 } else { 1 };
    let _ = writeln!(
        out,
        "<rect x=\"{LEFT}\" y=\"{top}\" width=\"{BOX_WIDTH}\" height=\"{BOX_HEIGHT}\" rx=\"{radius}\" fill=\"{fill}\" \
         stroke=\"#555\" stroke-width=\"{stroke}\"/>"
    );

    let undo = row
        .undo
        .as_ref()
        .map(|undo| format!("  ↶ {undo}"))
        .unwrap_or_default();
    // The baselines are 18 and 36 pixels below the top. Text is cut to fit the box.
    let x = LEFT + 16;
    let _ = writeln!(
        out,
        "<text x=\"{x}\" y=\"{}\"><tspan font-weight=\"bold\">{}</tspan><tspan fill=\"#a33\">{}</tspan></text>",
        top + 18,
        escape_xml(&truncate(&row.name, 40)),
        escape_xml(&truncate(&undo, 24))
    );

    let _ = writeln!(
        out,
        "<text x=\"{x}\" y=\"{}\" font-size=\"12\" fill=\"#333\">{}</text>",
        top + 36,
        escape_xml(&truncate(&row.note, 62))
    );
}

fn truncate(text: &str, chars_max: usize) -> String {
    if text.chars().count() > chars_max {
        text.chars().take(chars_max - 1).chain(['…']).collect()
    } else {
        text.to_owned()
    }
}

fn escape_xml(text: &str) -> String {
    let mut out = String::with_capacity(text.len());
    for character in text.chars() {
        match character {
            '<' => out.push_str("&lt;"),
            '>' => out.push_str("&gt;"),
            '&' => out.push_str("&amp;"),
            '"' => out.push_str("&quot;"),
            // Replace control characters, most of which are invalid in XML.
            character if character.is_control() => out.push(' '),
            character => out.push(character),
        }
    }
    out
}
