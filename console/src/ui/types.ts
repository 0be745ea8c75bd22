import type { Snippet } from "svelte";
import type { UserRole } from "../lib/api";
import type { Approval } from "../lib/approval";
import type { EditState } from "../lib/edit.svelte";
import type { Cell } from "../lib/export";
import type { Scope } from "../lib/rights";

export type Tone = "neutral" | "info" | "good" | "warn" | "bad";

export interface Column<Row> {
  title: string;
  /** The sort key. The node sorts a paged list by it. Local rows are sorted by `value`. */
  sort?: string;
  /** The plain value, for local search, local sorting and export. It is also the cell's text if the table has no `row` snippet. */
  value?: (row: Row) => Cell;
  numeric?: boolean;
  /** Shows the title only to screen readers. */
  hideTitle?: boolean;
}

export interface Option<Value = string> {
  value: Value;
  label: string;
}

export interface DialogProps<Result> {
  title: string;
  /** A sentence that names the object and the effect of the action. A destructive action must have one. */
  effect?: string;
  /** The equivalent command, from `cli` or `curl`. */
  command?: string;
  /** The label of the submit button. */
  submit?: string;
  /** Performs the action. If it throws, the dialog shows the error and keeps its input. Without it, the dialog only shows content. */
  run?: (approval: Approval) => Promise<Result>;
  /** The state of a form that creates or changes an object. The dialog shows its loading state and its conflicts. */
  edit?: EditState;
  /** The text of the toast that confirms success. */
  done?: string | ((result: Result) => string);
  /** Called after the dialog has closed on success, for example to navigate. */
  ondone?: (result: Result) => void;
  /** The lowest role that may perform the action. The default is `operator`. Null allows every user. */
  role?: UserRole | null;
  /** The objects that the action changes. Write access to them replaces `role`, and a protected namespace makes it a proposal. */
  changes?: Scope | Scope[];
  danger?: boolean;
  /** Disables the submit button. */
  invalid?: boolean;
  wide?: boolean;
  children?: Snippet;
}

export type Language = "yaml" | "json" | "xml" | "toml" | "properties" | "text";

export interface SyntaxProblem {
  /** The line number, starting at 1. */
  line: number;
  message: string;
}

export interface Series {
  label: string;
  times_ms: number[];
  values: (number | null)[];
  /** A hexadecimal colour with six digits. The default comes from `PALETTE`. */
  color?: string;
}

/** An event that a chart shows as a vertical line. */
export interface Marker {
  time_ms: number;
  label: string;
  color: string;
  href?: string;
}
