// The status of sagas and their steps, and the money that an unfinished saga has moved.

import { formatValue, RequestError, stripBidi } from "../../lib";
import type { DrawnState, Saga, SagaDetails, SagaDrawing, SagaStep } from "../../lib/api";
import type { Tone } from "../../ui";
import { m } from "./messages";
import { currentWait } from "./waits";

export type Status = [Tone, string];

export const isOpen = (saga: Saga) => (saga.is_running || saga.stuck) && !saga.is_archived;
export const nextRetryMs = (saga: Saga) => saga.recovers_ms ?? saga.retry?.due_ms;
/** Once compensation has started, a retry continues the compensation. */
export const retryOperation = (saga: Saga) => (saga.compensation_status === null ? "forward" : "compensate");
/** Returns true if the override would apply a rejected command. The messages of other conflicts do not name it. */
export const isUnbalanced = (error: unknown) =>
  error instanceof RequestError && error.status === 409 && error.message.includes("allow_unbalanced");

/** Translates Seata's `SU`, `FA`, `UN`, `SK` and `RU`. */
export function executionStatus(code: string): Status {
  const known: Record<string, Status> = {
    SU: ["good", m.succeeded],
    FA: ["bad", m.failed],
    SK: ["neutral", m.skipped],
    RU: ["info", m.running],
  };
  return known[code] ?? ["warn", m.unknown];
}

/** Returns the status of an executed step. `kind` is that of its state in the diagram. */
export function stepStatus(saga: Saga, step: SagaStep, kind: string | undefined): Status {
  if (kind === "wait" && step.status === "SK") return ["neutral", m.deadlinePassed];
  if (step.status === "RU" && currentWait(saga, step.state)) return ["info", m.waiting];
  // A payment that a later signal settles is UN although its call has succeeded.
  if (step.status === "UN" && !step.exception && saga.waits.length) return ["info", m.pending];
  return executionStatus(step.status);
}

export function sagaStatus(saga: Saga): Status {
  if (saga.waits.length && !saga.retry) return ["info", m.waiting];
  if (saga.recovers_ms !== null) return ["warn", m.retrying];
  if (saga.stuck) return saga.is_archived ? ["neutral", m.abandoned] : ["bad", m.manual];
  if (saga.retry) return ["warn", m.retrying];
  if (saga.is_running) return ["info", m.running];
  if (saga.compensation_status === "SU") return ["neutral", m.compensated];
  return saga.status === "SU" ? ["good", m.succeeded] : ["bad", m.failed];
}

/** Returns the status of a state in the diagram, or undefined if it was not executed. A state and its compensation share one box. */
export function stateStatus(saga: SagaDetails, state: DrawnState): Status | undefined {
  if (currentWait(saga, state.name)) return ["info", m.waiting];
  // While one branch of a fork waits, the last step may belong to another branch that has finished.
  const current = saga.waits.length && !saga.retry ? undefined : saga.history.at(-1)?.state;
  if (isOpen(saga) && (state.name === current || state.undo === current)) return sagaStatus(saga);
  const steps = saga.history.filter((step) => step.state === state.name);
  if (steps.some((step) => step.compensation_status === "SU")) return ["neutral", m.compensated];
  const last = steps.at(-1);
  return last && stepStatus(saga, last, state.kind);
}

/** Replaces references such as `$.[amount]` with the saga's variables. */
export function withVariables(text: string, saga: SagaDetails | undefined): string {
  return text.replace(/\$\.\[(\w+)\]/g, (reference, name: string) =>
    saga && Object.hasOwn(saga.variables, name) ? stripBidi(formatValue(saga.variables[name])) : reference,
  );
}

export interface Transfer {
  amount: string;
  account: string;
}

/** Returns the only debit that is in effect and the only credit that is outstanding, if the definition declares them. */
export function openTransfers(saga: SagaDetails, drawing: SagaDrawing | undefined): { debited?: Transfer; owed?: Transfer } {
  const steps = (name: string) => saga.history.filter((step) => step.state === name);
  const isDone = (name: string) => steps(name).some((step) => step.status === "SU");
  const isUndone = (name: string) => steps(name).some((step) => step.compensation_status === "SU");

  // A state's note starts with its effect on an account, such as `debit $.[cents] from $.[from],`.
  function only(effect: string, isSelected: (name: string) => boolean): Transfer | undefined {
    const pattern = new RegExp(`^${effect} (\\S+) (?:from|to) (\\S+),`);
    const matches = drawing?.states.filter(({ name }) => isSelected(name)).map(({ note }) => pattern.exec(note));
    const [match, ...others] = matches?.filter((found) => found !== null) ?? [];
    if (match && !others.length) return { amount: withVariables(match[1] ?? "", saga), account: withVariables(match[2] ?? "", saga) };
  }
  return { debited: only("debit", (name) => isDone(name) && !isUndone(name)), owed: only("credit", (name) => !isDone(name)) };
}
