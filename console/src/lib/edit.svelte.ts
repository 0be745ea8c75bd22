// The state of every form that creates or changes an object: its input, the version that the user has seen, and conflicts.

import { RequestError } from "./errors";
import { formatValue } from "./format";
import { translate } from "./i18n.svelte";
import { isSame, mergeForms } from "./merge";

/** An object as the node has it. */
export interface Stored<Form, Source = undefined> {
  form: Form;
  /** The value for `expected_version`. 0 means that the object does not exist. */
  version: number | undefined;
  /** The response from which the form was made. */
  source?: Source;
}

export interface EditOptions<Form, Source> {
  /** The input for a new object. */
  blank: Form;
  /** Reads the object that `form` names. If it does not exist, this returns nothing or fails with 404. */
  read: (form: Form, base: Stored<Form, Source>) => Promise<Stored<Form, Source> | undefined>;
  /** The fields that are merged line by line. */
  multiline?: (keyof Form)[];
  /** The label of each field in the view of a conflict, optionally with the messages for its values. */
  labels?: { [Name in keyof Form]?: string | [string, object] };
}

/** A concurrent change, as the user sees it. */
export interface Conflict {
  kind: "changed" | "created" | "deleted";
  before: string;
  after: string;
  /** True if continuing replaces a part of the other change. */
  overlaps: boolean;
}

/** The part of an `Edit` that a dialog shows. */
export interface EditState {
  readonly isReady: boolean;
  readonly loadError: unknown;
  readonly conflict: Conflict | undefined;
  /** Merges the other change into the input. The user then saves again. */
  resume(): void;
  /** Replaces the input with the stored object. */
  discard(): void;
}

const copyOf = <T>(form: T) => structuredClone($state.snapshot(form)) as T;

export class Edit<Form extends object, Source = undefined> implements EditState {
  form: Form;
  /** The stored object that the user has seen. */
  base: Stored<Form, Source>;
  isReady = $state(true);
  loadError: unknown = $state.raw();
  #theirs: Stored<Form, Source> | undefined = $state.raw();
  readonly #options: EditOptions<Form, Source>;
  /** Counts the calls of `start` and `load`, so that a late response cannot replace newer input. */
  #opened = 0;

  constructor(options: EditOptions<Form, Source>) {
    this.#options = options;
    this.form = $state(copyOf(options.blank));
    this.base = $state.raw({ form: options.blank, version: 0 });
  }

  /** Starts from an object that the page already has. Without one, the form creates an object. */
  start(stored: Stored<Form, Source> = { form: this.#options.blank, version: 0 }): void {
    this.#opened++;
    this.base = stored;
    this.form = copyOf(stored.form);
    this.#theirs = this.loadError = undefined;
    this.isReady = true;
  }

  /** Reads the object that `key` names, and starts from it. `adapt` can turn it into a template for a new one. */
  async load(key: Partial<Form> = {}, adapt = (stored: Stored<Form, Source>) => stored): Promise<void> {
    this.start({ form: { ...this.#options.blank, ...key }, version: 0 });
    this.isReady = false;
    const opened = this.#opened;
    try {
      const stored = await this.#options.read(this.form, this.base);
      if (!stored) throw new RequestError(404, {});
      if (opened === this.#opened) this.start(adapt(stored));
    } catch (error) {
      if (opened === this.#opened) this.loadError = error;
    }
  }

  get isChanged(): boolean {
    return !isSame(this.form, this.base.form);
  }

  /** Records a conflict if `current` is not the object that the user has seen. Returns whether there is one. */
  compareWith(current: Stored<Form, Source>): boolean {
    const isSeen = current.version === this.base.version && (current.version === 0 || isSame(current.form, this.base.form));
    this.#theirs = isSeen ? undefined : current;
    return !isSeen;
  }

  /** Calls `write` unless the object has changed. `write` must send `version`, so that the node also detects a later change. */
  async save<Result>(write: (form: Form, current: Stored<Form, Source>) => Promise<Result>): Promise<Result> {
    const form = copyOf(this.form);
    const current = await this.#read(form);
    if (this.compareWith(current)) throw new RequestError(409, { reason: "edit_conflict" });

    try {
      return await write(form, current);
    } catch (error) {
      const isConflict = error instanceof RequestError && (error.reason === "edit_conflict" || error.reason === "already_exists");
      if (isConflict) this.compareWith(await this.#read(form));
      throw error;
    }
  }

  async #read(form: Form): Promise<Stored<Form, Source>> {
    const stored = await this.#options.read(form, this.base).catch((error) => {
      if (!(error instanceof RequestError && error.status === 404)) throw error;
    });
    return stored || { form: this.base.form, version: 0 };
  }

  get conflict(): Conflict | undefined {
    const theirs = this.#theirs;
    if (!theirs) return undefined;
    if (theirs.version === 0) return { kind: "deleted", before: "", after: "", overlaps: false };
    if (this.base.version === 0) return { kind: "created", before: "", after: this.#describe(theirs.form), overlaps: true };

    const { overlaps } = mergeForms(this.base.form, this.form, theirs.form, this.#options.multiline);
    return { kind: "changed", before: this.#describe(this.base.form), after: this.#describe(theirs.form), overlaps };
  }

  resume(): void {
    const theirs = this.#theirs;
    if (!theirs) return;
    if (this.base.version !== 0) this.form = copyOf(mergeForms(this.base.form, this.form, theirs.form, this.#options.multiline).value);
    this.base = theirs;
    this.#theirs = undefined;
  }

  discard(): void {
    if (this.#theirs) this.start(this.#theirs);
  }

  /** Formats the fields that have a value, with the multi-line fields last. */
  #describe(form: Form): string {
    const { labels, multiline = [] } = this.#options;
    const names = (Object.keys(form) as (keyof Form & string)[]).filter((name) => !multiline.includes(name) && (form[name] ?? "") !== "");
    const lines = names.map((name) => {
      const label: string | [string, object] = labels?.[name] ?? name;
      const value = formatValue(form[name]);
      return typeof label === "string" ? `${label}: ${value}` : `${label[0]}: ${translate(label[1], value)}`;
    });
    return [lines.join("\n"), ...multiline.map((name) => form[name])].filter(Boolean).join("\n\n");
  }
}
