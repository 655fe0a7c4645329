// What the editor uses of CodeMirror. `build` bundles it as dfs/gateway/web/static/codemirror.js.

export { defaultKeymap, history, historyKeymap, redo, undo } from "@codemirror/commands";
export { css } from "@codemirror/lang-css";
export { html } from "@codemirror/lang-html";
export { javascript } from "@codemirror/lang-javascript";
export { markdown, markdownLanguage } from "@codemirror/lang-markdown";
export { bracketMatching, HighlightStyle, StreamLanguage, syntaxHighlighting } from "@codemirror/language";
export { cpp, java } from "@codemirror/legacy-modes/mode/clike";
export { go } from "@codemirror/legacy-modes/mode/go";
export { json } from "@codemirror/legacy-modes/mode/javascript";
export { properties } from "@codemirror/legacy-modes/mode/properties";
export { python } from "@codemirror/legacy-modes/mode/python";
export { rust } from "@codemirror/legacy-modes/mode/rust";
export { shell } from "@codemirror/legacy-modes/mode/shell";
export { standardSQL } from "@codemirror/legacy-modes/mode/sql";
export { stex } from "@codemirror/legacy-modes/mode/stex";
export { toml } from "@codemirror/legacy-modes/mode/toml";
export { xml } from "@codemirror/legacy-modes/mode/xml";
export { yaml } from "@codemirror/legacy-modes/mode/yaml";
export { openSearchPanel, search, searchKeymap } from "@codemirror/search";
export { Compartment, EditorSelection, EditorState, StateEffect, StateField, Transaction } from "@codemirror/state";
export {
  Decoration,
  EditorView,
  highlightSpecialChars,
  keymap,
  layer,
  lineNumbers,
  RectangleMarker,
} from "@codemirror/view";
export { tags } from "@lezer/highlight";
