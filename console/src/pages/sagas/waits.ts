// The signals for which a saga or its definition waits.

import { formatDuration, formatTime, stripBidi } from "../../lib";
import type { DrawnState, Saga, SagaDrawing } from "../../lib/api";
import { m } from "./messages";

/** Reads the note of a Wait state, which starts like `signal result, 900 s`. */
function declaredWait({ kind, note }: DrawnState) {
  const [, signal, seconds] = (kind === "wait" && /^signal (.+?), ([\d.]+) s\b/.exec(note)) || [];
  return signal ? { signal, timeoutMs: Number(seconds) * 1000 } : undefined;
}

/** Returns the current wait in a state, or in the sub-saga that the state has started. */
export function currentWait(saga: Saga | undefined, name: string) {
  return saga?.waits.find(({ state }) => state === name || state.startsWith(`${name}/`));
}

/** Returns the signals for which the saga waits now, followed by the others of its definition. */
export function signalNames(saga: Saga, drawing: SagaDrawing | undefined): string[] {
  const waits = [...saga.waits, ...(drawing?.states.flatMap((state) => declaredWait(state) ?? []) ?? [])];
  return [...new Set(waits.map(({ signal }) => signal))];
}

/** Returns two lines for a state's box: its signal, and its deadline or else its timeout. A state that does not wait has none. */
export function waitNote(state: DrawnState, saga?: Saga): string | undefined {
  const current = currentWait(saga, state.name);
  if (current) return stripBidi(`${m.signalNote(current.signal)}\n${m.until(formatTime(current.deadline_ms))}`);

  const declared = declaredWait(state);
  return declared && stripBidi(`${m.signalNote(declared.signal)}\n${m.timeout(formatDuration(declared.timeoutMs))}`);
}
