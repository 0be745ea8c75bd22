// The presentation of a workflow's steps.

import type { SagaDrawing, StepCondition, StepState, WorkflowStep } from "../../lib/api";
import type { Tone } from "../../ui";
import { m, stepStates } from "./messages";

export const STEP_TONES: Record<StepState, Tone> = {
  WAITING: "neutral",
  RUNNING: "info",
  AWAITING_APPROVAL: "warn",
  SUCCEEDED: "good",
  FAILED: "bad",
  UNKNOWN: "bad",
  SKIPPED: "warn",
  NOT_SELECTED: "neutral",
};

function describeCondition({ failed, equals, not_equals, contains }: StepCondition): string {
  const compare = (sign: string, text?: string | null) => typeof text === "string" && `${sign} ${JSON.stringify(text)}`;
  const parts = [failed && stepStates.FAILED, compare("=", equals), compare("≠", not_equals), compare("∋", contains)];
  return parts.filter(Boolean).join(", ") || stepStates.SUCCEEDED;
}

/** Returns a box for each step, and an arrow to each step that runs after it. */
export function draw(steps: WorkflowStep[]): SagaDrawing {
  const states = steps.map(({ name, job }) => ({
    name,
    kind: "task",
    note: job ?? m.approval,
    undo: null,
    goes_on: false,
    ways: steps
      .filter(({ after }) => after?.includes(name))
      .map(({ name: to, when }) => ({ to, when: when?.step === name ? describeCondition(when) : "" })),
  }));
  return { title: "", states };
}
