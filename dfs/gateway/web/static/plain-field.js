// The editor's field in an installation without CodeMirror. code-field.js has the same members.
// Places count UTF-16 units, as strings do. Browsers forget a text area's undo when a colleague types.

import { h } from "./dom.js";

/** @typedef {import("./operations.js").Edit} Edit */
/** @typedef {{name: string, anchor: number, head: number}} Cursor */
/** @typedef {{typed: (edits: Edit[]) => void, moved: () => void}} Listener `edits` is empty if they are not known. */

export class PlainField {
  /** @type {HTMLTextAreaElement} */
  element = h("textarea", { class: "field", "aria-label": "Text", spellcheck: "false", readonly: true });
  tools = h("div", { class: "tools" });
  /** @type {Promise<void>|null} until the letter is complete that is being composed */
  composing = null;

  /** @param {Listener} listener */
  constructor(listener) {
    this.element.addEventListener("input", () => listener.typed([]));
    this.element.addEventListener("selectionchange", listener.moved);
    this.element.addEventListener("compositionstart", () => {
      const composing = new Promise((resolve) => {
        this.element.addEventListener("compositionend", () => setTimeout(resolve), { once: true });
      }).then(() => {
        if (this.composing === composing) this.composing = null;
      });
      this.composing = composing;
    });
  }

  get text() {
    return this.element.value;
  }

  get selection() {
    return { anchor: this.element.selectionStart, head: this.element.selectionEnd };
  }

  /** @returns {HTMLElement} */
  get scroller() {
    return this.element;
  }

  /** Show what somebody else has changed. @param {Edit[]} edits */
  apply(edits) {
    for (const { from, to, insert } of edits.toReversed()) this.element.setRangeText(insert, from, to, "preserve");
  }

  /** @param {boolean} isReadOnly */
  setReadOnly(isReadOnly) {
    this.element.readOnly = isReadOnly;
  }

  focus() {
    this.element.focus();
  }

  /** @param {string} _name */
  setFileName(_name) {}

  /** @param {Cursor[]} _cursors */
  showCursors(_cursors) {}

  destroy() {}
}
