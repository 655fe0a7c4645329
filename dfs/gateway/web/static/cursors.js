// Draws colleagues' cursors and selections in CodeMirror. Cursors are in a layer, so no name gets into the text.

import * as cm from "./codemirror.js";
import { h } from "./dom.js";
import { colourOf } from "./icons.js";

/** @typedef {import("./plain-field.js").Cursor} Cursor */

/** @type {ReturnType<typeof cm.StateEffect.define<Cursor[]>>} */
export const setCursors = cm.StateEffect.define();

const known = cm.StateField.define({
  create: () => /** @type {Cursor[]} */ ([]),
  update(old, { effects, changes }) {
    for (const effect of effects) if (effect.is(setCursors)) return effect.value;
    if (changes.empty) return old;
    return old.map(({ name, anchor, head }) => ({ name, anchor: changes.mapPos(anchor), head: changes.mapPos(head) }));
  },
});

/** @param {Cursor} cursor */
function selectionOf({ name, anchor, head }) {
  const style = `background: color-mix(in srgb, ${colourOf(name)} 16%, transparent)`;
  const mark = cm.Decoration.mark({ class: "selected-by-other", attributes: { style } });
  return anchor === head ? [] : mark.range(Math.min(anchor, head), Math.max(anchor, head));
}

class Caret {
  /** @param {string} name @param {cm.RectangleMarker} place @param {boolean} isOnTheRight */
  constructor(name, place, isOnTheRight) {
    this.name = name;
    this.place = place;
    this.isOnTheRight = isOnTheRight;
  }

  /** @param {Caret} other */
  eq(other) {
    return this.name === other.name && this.place.eq(other.place);
  }

  draw() {
    const caret = this.place.draw();
    caret.style.background = colourOf(this.name);
    caret.append(h("bdi", { class: this.isOnTheRight && "leftwards" }, this.name));
    return caret;
  }
}

const carets = cm.layer({
  above: true,
  update: (update) => update.viewportChanged || update.state.field(known) !== update.startState.field(known),
  markers: (view) =>
    view.state.field(known).flatMap(({ name, head }) => {
      const places = cm.RectangleMarker.forRange(view, "caret", cm.EditorSelection.cursor(head));
      return places.map((place) => new Caret(name, place, place.left > view.dom.clientWidth / 2));
    }),
});

// A name covers the line above, so it goes away when its cursor rests.
const styles = cm.EditorView.baseTheme({
  ".caret": { width: "2px", marginLeft: "-1px", pointerEvents: "none" },
  ".caret bdi": {
    position: "absolute",
    bottom: "100%",
    padding: "0 .35rem",
    borderRadius: "3px",
    background: "inherit",
    color: "var(--page)",
    font: "11px/1.4 system-ui, sans-serif",
    whiteSpace: "nowrap",
    animation: "rest 0s 5s forwards",
  },
  ".leftwards": { right: "0" },
  "@keyframes rest": { to: { visibility: "hidden" } },
});

const selections = cm.EditorView.decorations.from(known, (all) => cm.Decoration.set(all.flatMap(selectionOf), true));

export const cursors = [known, selections, carets, styles];
