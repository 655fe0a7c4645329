// The editor's field on CodeMirror; plain-field.js describes the members. It loads only if the build has made codemirror.js.
// Others' changes stay out of the history, so that undo takes back only one's own.
// In a shadow root CodeMirror needs no <style> element, which the pages' security policy forbids.

import { highlighting, languageOf, theme } from "./code-styles.js";
import * as cm from "./codemirror.js";
import { cursors, setCursors } from "./cursors.js";
import { fill, h } from "./dom.js";
import { FORMATS } from "./formats.js";
import { iconButton } from "./icons.js";
import { isMarkdown } from "./preview.js";

/** @typedef {import("./operations.js").Edit} Edit */

const TOOLS = [
  { icon: "undo", label: "Undo", run: cm.undo },
  { icon: "redo", label: "Redo", run: cm.redo },
  { icon: "find", label: "Find and replace", run: cm.openSearchPanel },
];

export class CodeField {
  element = h("div", { class: "field" });
  tools = h("div", { class: "tools", role: "group", "aria-label": "Tools" });
  composing = null;
  #readOnly = new cm.Compartment();
  #byName = new cm.Compartment();
  #view;

  /** @param {import("./plain-field.js").Listener} listener */
  constructor(listener) {
    const root = this.element.attachShadow({ mode: "open" });
    const extensions = [
      this.#readOnly.of(cm.EditorState.readOnly.of(true)),
      this.#byName.of([]),
      cm.history(),
      cm.search({ top: true }),
      cm.highlightSpecialChars(),
      cm.keymap.of([...cm.searchKeymap, ...cm.historyKeymap, ...cm.defaultKeymap]),
      cm.EditorView.lineWrapping,
      cm.EditorView.contentAttributes.of({ "aria-label": "Text", tabindex: "0" }),
      cm.EditorView.updateListener.of((update) => {
        if (update.transactions.some((one) => one.annotation(cm.Transaction.remote))) return;
        /** @type {Edit[]} */
        const edits = [];
        update.changes.iterChanges((from, to, _from, _to, text) => edits.push({ from, to, insert: text.toString() }));
        if (edits.length) listener.typed(edits);
        else if (update.selectionSet) listener.moved();
      }),
      cursors,
      highlighting,
      theme,
    ];
    this.#view = new cm.EditorView({ extensions, root, parent: root });
  }

  get text() {
    return this.#view.state.doc.toString();
  }

  get selection() {
    return this.#view.state.selection.main;
  }

  get scroller() {
    return this.#view.scrollDOM;
  }

  /** @param {Edit[]} changes */
  apply(changes) {
    const annotations = [cm.Transaction.remote.of(true), cm.Transaction.addToHistory.of(false)];
    this.#view.dispatch({ changes, annotations, filter: false });
  }

  /** @param {boolean} isReadOnly */
  setReadOnly(isReadOnly) {
    this.#view.dispatch({ effects: this.#readOnly.reconfigure(cm.EditorState.readOnly.of(isReadOnly)) });
  }

  focus() {
    this.#view.focus();
  }

  /** The name decides the highlighting and the tools. @param {string} name */
  setFileName(name) {
    const formats = isMarkdown(name) ? FORMATS : [];
    const isProse = isMarkdown(name) || /\.txt$/i.test(name);
    const spelling = cm.EditorView.contentAttributes.of({ spellcheck: String(isProse) });
    this.#view.dispatch({ effects: this.#byName.reconfigure([languageOf(name), cm.keymap.of(formats), spelling]) });
    const buttons = [...TOOLS, ...formats].map(({ icon, label, run }) =>
      iconButton(icon, label, () => {
        this.focus();
        run(this.#view);
      }),
    );
    fill(this.tools, buttons);
  }

  /** @param {import("./plain-field.js").Cursor[]} others */
  showCursors(others) {
    this.#view.dispatch({ effects: setCursors.of(others) });
  }

  destroy() {
    this.#view.destroy();
  }
}
