//! JSON output for clients that render the diagram themselves.

use diwan_wire_admin::saga::{DrawnState, DrawnTransition, SagaDrawing};
use serde_json::Value;

use super::{Drawing, Row, Shape};
use crate::lang::Machine;

/// Returns the states of a saga definition in execution order, each with its transitions.
#[must_use]
pub fn json(machine: &Machine) -> Value {
    serde_json::to_value(layout_drawing(machine)).unwrap_or_default()
}

/// Like [`json`], but returns the type of the admin API.
pub(crate) fn layout_drawing(machine: &Machine) -> SagaDrawing {
    let drawing = Drawing::lay_out(machine);
    let lane_target = |lane: usize| {
        let row = drawing.rows.iter().find(|row| row.lane == Some(lane));
        row.map(|row| row.name.clone())
    };

    let state = |row: &Row| {
        let transitions = row.transitions.iter().map(|(when, lane)| DrawnTransition {
            when: when.clone(),
            to: lane_target(*lane),
        });
        DrawnState {
            name: row.name.clone(),
            kind: shape_name(row.shape).to_owned(),
            note: row.note.clone(),
            undo: row.undo.clone(),
            goes_on: row.goes_down,
            ways: transitions.collect(),
        }
    };

    SagaDrawing {
        title: drawing.title.clone(),
        states: drawing.rows.iter().map(state).collect(),
    }
}

fn shape_name(shape: Shape) -> &'static str {
    match shape {
        Shape::Task => "task",
        Shape::Wait => "wait",
        Shape::Machine => "machine",
        Shape::Choice => "choice",
        Shape::Trigger => "compensation",
        Shape::Succeed => "success",
        Shape::Fail => "failure",
        Shape::Fork => "fork",
    }
}
