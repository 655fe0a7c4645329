// How a text looks in CodeMirror: its language, highlighting and theme. The variables are those of base.css.

import * as cm from "./codemirror.js";
import { isMarkdown } from "./preview.js";

const { tags } = cm;

/** @param {Parameters<typeof cm.StreamLanguage.define>[0]} mode */
const stream = (mode) => cm.StreamLanguage.define(mode);

/** By the endings of files, and the names of Markdown's code blocks. */
const LANGUAGES = {
  "c h cpp": stream(cm.cpp),
  css: cm.css().language,
  go: stream(cm.go),
  "html htm": cm.html().language,
  "ini conf cfg": stream(cm.properties),
  java: stream(cm.java),
  "js mjs ts javascript typescript": cm.javascript({ typescript: true }).language,
  json: stream(cm.json),
  "py python": stream(cm.python),
  "rs rust": stream(cm.rust),
  "sh bash": stream(cm.shell),
  sql: stream(cm.standardSQL),
  tex: stream(cm.stex),
  toml: stream(cm.toml),
  xml: stream(cm.xml),
  "yaml yml": stream(cm.yaml),
};
const BY_NAME = new Map(
  Object.entries(LANGUAGES).flatMap(([names, language]) => names.split(" ").map((name) => [name, language])),
);

/** @param {string} name */
const named = (name) => BY_NAME.get(name.toLowerCase()) ?? null;

/** Return the extensions for a file of that name. Source code has line numbers. @param {string} name */
export function languageOf(name) {
  if (isMarkdown(name)) return cm.markdown({ base: cm.markdownLanguage, codeLanguages: named });
  const language = named(name.slice(name.lastIndexOf(".") + 1));
  return language ? [language, cm.lineNumbers(), cm.bracketMatching()] : [];
}

export const highlighting = cm.syntaxHighlighting(
  cm.HighlightStyle.define([
    { tag: tags.heading1, fontWeight: "700", fontSize: "1.3em" },
    { tag: [tags.heading, tags.strong], fontWeight: "700" },
    { tag: tags.emphasis, fontStyle: "italic" },
    { tag: tags.strikethrough, textDecoration: "line-through" },
    { tag: [tags.link, tags.url, tags.propertyName, tags.definition(tags.variableName)], color: "var(--accent)" },
    { tag: [tags.keyword, tags.typeName], color: "light-dark(#8035b8, #d2a8ff)" },
    { tag: [tags.string, tags.monospace], color: "light-dark(#116b41, #7ddcab)" },
    { tag: [tags.number, tags.bool, tags.atom], color: "light-dark(#8f4d05, #f0b65a)" },
    { tag: [tags.comment, tags.meta, tags.quote], color: "var(--quiet)" },
  ]),
);

export const theme = cm.EditorView.theme({
  "&": { height: "100%" },
  "&.cm-focused": { outline: "none" },
  ".cm-scroller": { fontFamily: "ui-monospace, monospace", lineHeight: "1.65", overflowX: "hidden" },
  ".cm-content": { padding: "1.3rem 0", caretColor: "var(--text)" },
  ".cm-line": { padding: "0 1.1rem" },
  ".cm-gutters": { paddingLeft: ".4rem", border: "none", background: "var(--panel)", color: "var(--quiet)" },
  ".cm-specialChar": { color: "var(--bad)" },
  ".cm-searchMatch": { background: "light-dark(#fff0a8, #40350c)" },
  ".cm-searchMatch-selected": { outline: "2px solid var(--accent)" },
  ".cm-panels": { borderColor: "var(--line)", background: "var(--panel)", color: "inherit" },
  ".cm-panel.cm-search": { padding: ".4rem 2rem .4rem .8rem", fontFamily: "system-ui, sans-serif" },
  ".cm-panel.cm-search label": { display: "inline-block" },
  ".cm-panel.cm-search [name=close]": { width: "2rem", height: "2.6rem", color: "inherit", cursor: "pointer" },
  ".cm-textfield, .cm-button, .cm-button:active": {
    padding: ".25rem .55rem",
    border: "1px solid var(--line)",
    borderRadius: "6px",
    background: "var(--page)",
    color: "inherit",
    font: "inherit",
  },
  ".cm-search [name=select]": { display: "none" }, // there is only one selection
  ".cm-textfield": { width: "9rem" },
  ".cm-button": { fontSize: "13px", cursor: "pointer" },
});
