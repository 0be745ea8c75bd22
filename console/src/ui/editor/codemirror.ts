// CodeMirror, which is loaded on demand. It is mounted in a shadow root, where it uses adopted style sheets that the CSP allows.

import { defaultKeymap, history, historyKeymap, indentWithTab } from "@codemirror/commands";
import { bracketMatching, indentOnInput } from "@codemirror/language";
import { setDiagnostics } from "@codemirror/lint";
import { MergeView, unifiedMergeView } from "@codemirror/merge";
import { searchKeymap } from "@codemirror/search";
import { Compartment, EditorState, Transaction, type Extension } from "@codemirror/state";
import { Decoration, EditorView, highlightActiveLine, keymap, lineNumbers, MatchDecorator, ViewPlugin } from "@codemirror/view";
import { common } from "../../lib";
import { m } from "../messages";
import type { Language, SyntaxProblem } from "../types";
import { findSyntaxError, LANGUAGES } from "./languages";
import { editorTheme } from "./theme";

const TAB_RELEASE_MS = 5000;

const shadowRoot = (host: HTMLElement) => host.shadowRoot ?? host.attachShadow({ mode: "open" });

function base(label: string): Extension {
  return [
    lineNumbers(),
    editorTheme,
    EditorView.lineWrapping,
    EditorView.contentAttributes.of({ "aria-label": label, tabindex: "0" }),
    EditorState.phrases.of({
      "$ unchanged lines": m.unchangedLines,
      Find: m.find,
      Replace: m.replace,
      replace: m.replace,
      "replace all": m.replaceAll,
      next: m.next,
      previous: m.previous,
      all: common.all,
      "match case": m.matchCase,
      regexp: m.regexp,
      "by word": m.wholeWord,
      close: common.close,
    }),
  ];
}

function highlighter(text: string): Extension {
  const regexp = new RegExp(text.replace(/[\\^$.*+?()[\]{}|]/g, "\\$&"), "gi");
  const matcher = new MatchDecorator({ regexp, decoration: Decoration.mark({ class: "cm-highlight" }) });
  return ViewPlugin.define(
    (view) => ({
      marks: matcher.createDeco(view),
      update(update) {
        this.marks = matcher.updateDeco(update, this.marks);
      },
    }),
    { decorations: (plugin) => plugin.marks },
  );
}

/** When typing replaces highlighted text, Chromium adds a `style` attribute that violates the CSP. This handler applies the edit instead. */
const replaceSelection = EditorView.domEventHandlers({
  beforeinput({ inputType, data }, view) {
    if (inputType !== "insertText" || !data || view.state.readOnly || view.state.selection.main.empty) return false;
    view.dispatch(view.state.replaceSelection(data), { userEvent: "input.type", scrollIntoView: true });
    return true;
  },
});

/** Lets the next Tab move the focus. It consumes the key, so that a surrounding dialog stays open. */
function releaseTab(view: EditorView): boolean {
  if (view.state.readOnly) return false;
  view.setTabFocusMode(TAB_RELEASE_MS);
  return true;
}

export interface Settings {
  language: Language;
  readonly: boolean;
  highlight: string;
}

export class TextEditor {
  readonly #view: EditorView;
  readonly #settings = new Compartment();
  /** The text as its owner sees it. CodeMirror stores lines, so the original line separator is restored after each edit. */
  #text = "";
  #isReplacing = false;
  #separator = "\n";

  constructor(host: HTMLElement, label: string, onchange: (text: string) => void) {
    const root = shadowRoot(host);
    const listener = EditorView.updateListener.of(({ docChanged, state }) => {
      if (!docChanged || this.#isReplacing) return;
      this.#text = state.doc.sliceString(0, undefined, this.#separator);
      onchange(this.#text);
      // Edits by key bindings cause no native event, but a surrounding form must notice them.
      host.dispatchEvent(new Event("input", { bubbles: true }));
    });
    const keys = keymap.of([...defaultKeymap, ...historyKeymap, ...searchKeymap, indentWithTab, { key: "Escape", run: releaseTab }]);
    const editing = [history(), indentOnInput(), bracketMatching(), highlightActiveLine(), replaceSelection, keys];
    this.#view = new EditorView({ root, parent: root, extensions: [base(label), editing, this.#settings.of([]), listener] });
  }

  configure({ language, readonly, highlight }: Settings): void {
    const extensions = [LANGUAGES[language](), EditorState.readOnly.of(readonly), highlight ? highlighter(highlight) : []];
    this.#view.dispatch({ effects: this.#settings.reconfigure(extensions) });
  }

  /** Replaces the document without reporting a change. The user cannot undo the replacement. */
  setText(text: string): void {
    if (text === this.#text) return;
    this.#text = text;
    this.#separator = text.includes("\r\n") ? "\r\n" : "\n";
    this.#isReplacing = true;
    const changes = { from: 0, to: this.#view.state.doc.length, insert: text };
    this.#view.dispatch({ changes, annotations: Transaction.addToHistory.of(false) });
    this.#isReplacing = false;
  }

  check(language: Language): Promise<SyntaxProblem | undefined> {
    return findSyntaxError(language, this.#view.state);
  }

  #line(number: number) {
    const { doc } = this.#view.state;
    return doc.line(Math.max(1, Math.min(number, doc.lines)));
  }

  mark(problem: SyntaxProblem | undefined): void {
    const { from, to } = this.#line(problem?.line ?? 1);
    this.#view.dispatch(setDiagnostics(this.#view.state, problem ? [{ from, to, severity: "error", message: problem.message }] : []));
  }

  goToLine(number: number): void {
    this.#view.dispatch({ selection: { anchor: this.#line(number).from }, scrollIntoView: true });
    this.#view.focus();
  }

  destroy(): void {
    this.#view.destroy();
  }
}

export interface Side {
  text: string;
  label: string;
}

/** Shows two texts side by side, or as a unified diff. */
export function createDiff(host: HTMLElement, before: Side, after: Side, language: Language, isUnified: boolean): { destroy(): void } {
  const root = shadowRoot(host);
  const collapseUnchanged = { margin: 3, minSize: 6 };
  const side = ({ text, label }: Side, ...more: Extension[]) => ({
    doc: text,
    extensions: [base(label), LANGUAGES[language](), EditorState.readOnly.of(true), ...more],
  });
  if (!isUnified) return new MergeView({ root, parent: root, a: side(before), b: side(after), collapseUnchanged });
  const unified = unifiedMergeView({ original: before.text, mergeControls: false, collapseUnchanged });
  return new EditorView({ root, parent: root, ...side(after, unified) });
}
