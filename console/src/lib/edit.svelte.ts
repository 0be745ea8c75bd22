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
  /** Returns the input that names a new object. The default is the field `name`. */
  nameOf?: (form: Form) => unknown;
  /** The fields that are merged line by line. */
  multiline?: (keyof Form)[];
  /** The label of each field in the view of a conflict, optionally with the messages for its values or a function that formats them. */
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
  #base: Stored<Form, Source>;
  /** The name of a new object that turned out to exist, and the base from before the user agreed to replace that object. */
  #taken: { name: unknown; base: Stored<Form, Source> } | undefined = $state.raw();
  isReady = $state(true);
  loadError: unknown = $state.raw();
  #theirs: Stored<Form, Source> | undefined = $state.raw();
  readonly #options: EditOptions<Form, Source>;
  /** Counts the calls of `start` and `load`, so that a late response cannot replace newer input. */
  #opened = 0;

  constructor(options: EditOptions<Form, Source>) {
    this.#options = options;
    this.form = $state(copyOf(options.blank));
    this.#base = $state.raw({ form: options.blank, version: 0 });
  }

  /** The stored object that the user has seen. */
  get base(): Stored<Form, Source> {
    return this.#taken && this.#isRenamed ? this.#taken.base : this.#base;
  }

  set base(stored: Stored<Form, Source>) {
    this.#base = stored;
    this.#taken = undefined;
  }

  /** True if the user has chosen another name since the conflict with an existing object, which then no longer applies. */
  get #isRenamed(): boolean {
    return !!this.#taken && !isSame(this.#taken.name, this.#nameOf(this.form));
  }

  #nameOf(form: Form): unknown {
    return this.#options.nameOf ? this.#options.nameOf(form) : (form as { name?: string }).name;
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
  compareWith(current: Stored<Form, Source>, name = this.#nameOf(this.form)): boolean {
    const { base } = this;
    const isSeen = current.version === base.version && (current.version === 0 || isSame(current.form, base.form));
    this.#base = base;
    if (base.version === 0) this.#taken = isSeen ? undefined : { name, base };
    this.#theirs = isSeen ? undefined : current;
    return !isSeen;
  }

  /** Calls `write` unless the object has changed. `write` must send `version`, so that the node also detects a later change. */
  async save<Result>(write: (form: Form, current: Stored<Form, Source>) => Promise<Result>): Promise<Result> {
    const form = copyOf(this.form);
    const name = this.#nameOf(form);
    const current = await this.#read(form);
    if (this.compareWith(current, name)) throw new RequestError(409, { reason: "edit_conflict" });

    try {
      return await write(form, current);
    } catch (error) {
      const isConflict = error instanceof RequestError && (error.reason === "edit_conflict" || error.reason === "already_exists");
      if (isConflict) this.compareWith(await this.#read(form), name);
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
    if (!theirs || this.#isRenamed) return undefined;
    if (theirs.version === 0) return { kind: "deleted", before: "", after: "", overlaps: false };
    if (this.base.version === 0) return { kind: "created", before: "", after: this.#describe(theirs.form), overlaps: true };

    const { overlaps } = mergeForms(this.base.form, this.form, theirs.form, this.#options.multiline);
    return { kind: "changed", before: this.#describe(this.base.form), after: this.#describe(theirs.form), overlaps };
  }

  resume(): void {
    const theirs = this.#theirs;
    if (!theirs) return;

    // An object that was created or deleted has no change to merge, so the whole input is kept.
    const wasChanged = this.base.version !== 0 && theirs.version !== 0;
    if (wasChanged) this.form = copyOf(mergeForms(this.base.form, this.form, theirs.form, this.#options.multiline).value);
    this.#base = theirs;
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
      if (typeof label === "string") return `${label}: ${value}`;
      const [title, values] = label;
      return `${title}: ${typeof values === "function" ? values(form[name]) : translate(values, value)}`;
    });
    return [lines.join("\n"), ...multiline.map((name) => form[name])].filter(Boolean).join("\n\n");
  }
}
