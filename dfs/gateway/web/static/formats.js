// The editor's commands that format Markdown. They only add or remove marks, so a colleague's typing between them stays.

/** @typedef {import("./codemirror.js").EditorView} View */
/** @typedef {import("./codemirror.js").EditorState} State */
/** @typedef {(state: State) => import("@codemirror/state").TransactionSpec} Format */

/** @type {(format: Format) => (view: View) => boolean} */
const command = (format) => (view) => {
  if (!view.state.readOnly) view.dispatch({ ...format(view.state), userEvent: "input.format", scrollIntoView: true });
  return true;
};

/** Put a mark on both sides of the selection, or take it away. @type {(mark: string) => Format} */
const around = (mark) => (state) => {
  const { from, to } = withoutSpaces(state);
  const [before, after] = [from - mark.length, to + mark.length];
  if (state.sliceDoc(before, from) === mark && state.sliceDoc(to, after) === mark) {
    return {
      changes: [
        { from: before, to: from },
        { from: to, to: after },
      ],
    };
  }
  const changes = [from, to].map((place) => ({ from: place, insert: mark }));
  return { changes, selection: { anchor: from + mark.length, head: after } };
};

/** A mark beside a space has no effect, and a double click often selects one. @param {State} state */
function withoutSpaces(state) {
  const { from, to } = state.selection.main;
  const rest = state.sliceDoc(from, to).trimStart();
  const start = to - rest.length;
  return { from: start, to: start + rest.trimEnd().length };
}

/** Begin the selected lines with a mark, or take it from all. @type {(mark: string, present: RegExp) => Format} */
const atLineStart = (mark, present) => (state) => {
  const { from, to } = withoutSpaces(state);
  const lines = [state.doc.lineAt(from)];
  while (lines[lines.length - 1].to < to) lines.push(state.doc.line(lines[0].number + lines.length));
  const additions = lines.filter((line) => !present.test(line.text)).map((line) => ({ from: line.from, insert: mark }));
  const removals = lines.map((line) => ({ from: line.from, to: line.to - line.text.replace(present, "").length }));
  const changes = state.changes(additions.length ? additions : removals);
  return { changes, selection: state.selection.map(changes, 1) };
};

/** Make the selection a link's text, and select the address. @type {Format} */
function link(state) {
  const { from, to } = withoutSpaces(state);
  const [middle, address] = [from === to ? "link](" : "](", "https://"];
  const anchor = to + 1 + middle.length;
  const changes = [
    { from, insert: "[" },
    { from: to, insert: `${middle}${address})` },
  ];
  return { changes, selection: { anchor, head: anchor + address.length } };
}

export const FORMATS = [
  { icon: "heading", label: "Heading", run: command(atLineStart("## ", /^#+ /)) },
  { icon: "bold", label: "Bold", key: "Mod-b", run: command(around("**")) },
  { icon: "italic", label: "Italic", key: "Mod-i", run: command(around("_")) },
  { icon: "list", label: "List", run: command(atLineStart("- ", /^[-*+] /)) },
  { icon: "link", label: "Link", key: "Mod-k", run: command(link) },
];
