// Seata's statuses as badges.

import type { Branch, Transaction } from "../../lib/api";
import type { Tone } from "../../ui";
import { m } from "./messages";

export const OPEN_STATUSES = [
  "Begin",
  "Committing",
  "CommitRetrying",
  "AsyncCommitting",
  "CommitFailed",
  "Rollbacking",
  "RollbackRetrying",
  "TimeoutRollbacking",
  "TimeoutRollbackRetrying",
  "RollbackFailed",
  "TimeoutRollbackFailed",
];
export const FINISHED_STATUSES = ["Committed", "Rollbacked", "TimeoutRollbacked", "Finished"];

export function transactionStatus({ status, stuck, next_try_ms }: Transaction): [Tone, string] {
  if (stuck) return next_try_ms ? ["warn", m.retrying] : ["bad", m.manual];
  if (status === "Begin") return ["info", m.active];
  if (status === "Committed") return ["good", m.committed];
  if (status === "Finished") return ["neutral", m.resolved];
  if (status.endsWith("Rollbacked")) return ["neutral", m.rolledBack];
  return ["info", status.includes("Rollback") ? m.rollingBack : status.includes("Commit") ? m.committing : status];
}

/** The tone is `warn` for a branch that the coordinator is waiting for. */
export function branchStatus({ status, finished }: Branch, transaction: Transaction): [Tone, string] {
  if (/Committed|RDONLY/.test(status)) return ["good", m.committed];
  if (/Rollbacked/.test(status)) return ["neutral", m.rolledBack];
  if (/PhaseOne_(Failed|Timeout)/.test(status)) return ["bad", m.failed];
  if (finished) return ["neutral", /Failed/.test(status) ? m.resolved : m.notNotified];
  if (/Unretryable/.test(status)) return ["bad", m.manual];
  if (status === "STOP_RETRY") return ["bad", m.stopped];
  if (/Retryable/.test(status)) return ["warn", m.retrying];
  return transaction.status === "Begin" ? ["info", m.active] : ["warn", m.pending];
}

/** Returns true if the transaction has been decided but has not finished. */
export const isFinishing = (transaction: Transaction) => !transaction.ended_ms && transaction.status !== "Begin";
