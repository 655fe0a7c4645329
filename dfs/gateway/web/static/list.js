// The one list: its rows, their order, the filter, the selection and the line of actions.
// Only the visible rows are in the document. As a grid, the rows are tiles, several on a line.

import { button, byId, counted, fill, h, printable, sizeText, showingErrors, timeParts } from "./dom.js";
import { fileIcon } from "./icons.js";
import { showMenu } from "./menu.js";
import { comparing, orderOf, sortedByWorker } from "./order.js";

/** @typedef {{key: string, name: string, kind: string, type?: string, size: number, when: string, detail: string,
 *   item: any, order?: string, folded?: string, picture?: string, mark?: string, symbols?: any[], snippet?: string, sizeText?: string, rank?: number}} Row */
/** @typedef {{label: string, run: () => any, key?: string, primary?: boolean}} Action */
/** @typedef {{columns: string[], empty: string, sort?: string, open: (item: any) => any,
 *   actions: (items: any[]) => Action[], reload?: () => any, rowPx?: number, hidesClutter?: boolean, hidesCount?: boolean, hasLongDetail?: boolean,
 *   dropInto?: (items: any[], folderId: string) => any, drawn?: (rows: Row[]) => void, onTiles?: (areOn: boolean) => void}} View
 *   `dropInto` moves what was dragged. `drawn` learns which rows are visible. With `onTiles` the view can be a grid. */

const ROW_PX = 44; // as in files.css
const TILE_PX = 180; // at least, but a phone has three on a line
const SNIPPET_PX = 36; // of the list's width, for each letter before a snippet's hit
const SPARE_ROWS = 8;
const PICTURE_AFTER_MS = 100; // rows that are scrolled past ask for no thumbnail
const CLUTTER = /^(\.DS_Store|\._.*|\.localized|Thumbs\.db|desktop\.ini|~\$.*|\.~lock\..*#)$/s;
const DRAGGED = "application/x-dfs-rows";
const SORTED_HERE = 5000; // more rows that are out of order go to a worker
const FIELDS = ["order", "detail", "when", "size"];

/** @type {(name: string) => string} */
const folded = (name) => name.normalize().toLowerCase();

/** @type {(row: Row) => string} */
const sizeOf = (row) => row.sizeText ?? (row.kind === "file" ? sizeText(row.size) : "");

/** Return a thumbnail, which covers the icon once it is there. @param {string} src */
function pictureOf(src) {
  const picture = h("img", { alt: "", draggable: "false", onload: () => picture.classList.add("loaded") });
  setTimeout(() => picture.isConnected && (picture.src = src), PICTURE_AFTER_MS);
  return picture;
}

/** Return a snippet in which the words of the search stand out. @param {string} text */
function marked(text) {
  const words = byId("search").q.value.match(/[\p{L}\p{N}]{2,}/gu) ?? [];
  const parts = words.length ? text.split(new RegExp(`(${words.join("|")})`, "iu")) : [text];
  const fitting = Math.floor(byId("list").clientWidth / SNIPPET_PX);
  if (parts.length > 1 && parts[0].length > fitting) parts[0] = `…${[...parts[0]].slice(-fitting).join("").replace(/^\S*\s/, "")}`;
  return parts.map((part, at) => (at % 2 ? h("mark", {}, part) : part));
}

class List {
  /** @type {View} */ view = { columns: [], empty: "", open() {}, actions: () => [] };
  /** @type {Map<string, Row>} */ rows = new Map();
  /** @type {Row[]} */ shown = [];
  /** @type {Set<string>} */ chosen = new Set();
  /** @type {Row[]} */ #ordered = [];
  /** @type {Map<Row, HTMLElement>} */ #drawn = new Map();
  #grid = byId("list");
  #head = h("div", { role: "row", class: "row head", "aria-rowindex": 1 });
  #body = h("div", { role: "rowgroup", class: "rows" });
  #sort = { field: "order", sign: 1, foldersFirst: true };
  #orderedBy = this.#sort;
  #isSorting = false; // by the worker
  #at = 0; // the row that the keys act on
  #anchor = 0; // where a range begins
  #isHeld = false;
  #isLoading = true;
  #remark = "";
  #labels = "";
  #hasTiles = false;
  #showsClutter = false;
  #across = 1; // rows on a line
  #linePx = ROW_PX;

  constructor() {
    this.#grid.append(this.#head, this.#body);
    this.#grid.addEventListener("scroll", () => this.#draw());
    this.#grid.addEventListener("keydown", showingErrors((/** @type {KeyboardEvent} */ event) => this.#key(event)));
    this.#body.addEventListener("pointerleave", () => this.#isHeld && this.arrange());
    byId("filter").addEventListener("input", () => this.#rearrange(false));
    new ResizeObserver(() => this.#changed(0)).observe(this.#grid);
    this.#grid.addEventListener("contextmenu", (/** @type {MouseEvent} */ event) => this.#menu(event));
    byId("tiles").addEventListener("click", () => (this.showTiles(!this.#hasTiles), this.view.onTiles?.(this.#hasTiles)));
    byId("clutter").addEventListener("click", () => ((this.#showsClutter = !this.#showsClutter), this.arrange(false)));
  }

  /** @param {boolean} areOn */
  showTiles(areOn) {
    if (areOn === this.#hasTiles) return;
    const first = this.#firstVisible();
    byId("tiles").ariaPressed = this.#hasTiles = this.#grid.classList.toggle("tiles", areOn);
    this.#changed(0);
    this.#grid.scrollTop = this.#topOf(first);
  }

  /** Show what has changed in these rows, which stay in their places. @param {Row[]} rows */
  redraw(rows) {
    for (const row of rows) this.#drawn.get(row)?.querySelector(".mark")?.replaceChildren(row.mark ?? "");
    for (const row of rows) this.#drawn.get(row)?.querySelector(".size")?.replaceChildren(sizeOf(row));
    for (const row of rows) this.#drawn.get(row)?.querySelector(".symbols")?.replaceChildren(...(row.symbols ?? []).filter(Boolean));
    this.#drawActions();
  }

  /** Let an element take rows that are dragged onto it. @param {HTMLElement} element @param {string} folderId */
  takeDrops(element, folderId) {
    const isWanted = (/** @type {DragEvent} */ event) => event.dataTransfer?.types.includes(DRAGGED) && !this.#items().some((item) => item.file_id === folderId);
    element.addEventListener("dragover", (event) => isWanted(event) && (event.preventDefault(), element.classList.add("target")));
    element.addEventListener("dragleave", () => element.classList.remove("target"));
    element.addEventListener("drop", showingErrors((/** @type {DragEvent} */ event) => {
      element.classList.remove("target");
      return isWanted(event) && (event.preventDefault(), this.view.dropInto?.(this.#items(), folderId));
    }));
  }

  #firstVisible() {
    return Math.floor(this.#grid.scrollTop / this.#linePx) * this.#across;
  }

  /** @param {number} index */
  #topOf(index) {
    return Math.floor(index / this.#across) * this.#linePx;
  }

  /** Begin another view, without rows. @param {View} view */
  begin(view) {
    this.view = view;
    this.rows = new Map();
    this.chosen.clear();
    this.#isLoading = true;
    this.#remark = byId("filter").value = "";
    this.#sort = { field: view.sort ?? "order", sign: view.sort === "when" ? -1 : 1, foldersFirst: !view.sort };
    byId("tiles").hidden = !view.onTiles;
    this.showTiles(false);
    this.#grid.classList.toggle("tall", Boolean(view.rowPx));
    this.#grid.classList.toggle("long-detail", Boolean(view.hasLongDetail));
    this.#drawHead();
    this.#rearrange();
  }

  /** @param {Row[]} rows */
  put(rows) {
    for (const row of rows) this.rows.set(row.key, row);
  }

  /** Show these rows and no others. @param {Row[]} rows */
  set(rows, remark = "") {
    this.rows = new Map();
    this.#isLoading = false;
    this.#remark = remark;
    this.put(rows);
    this.arrange();
  }

  /** Filter and sort the rows. A list that is scrolled keeps its first visible row. */
  arrange(sorts = true) {
    if (sorts || this.#isHeld) this.#reorder();
    const first = this.#firstVisible();
    const [top, current] = [this.shown[first]?.key, this.shown[this.#at]?.key];
    this.shown = this.#filtered(this.#ordered);
    this.#isHeld = false;
    if (this.#at) this.#at = this.#index(current, Math.max(0, Math.min(this.#at, this.shown.length - 1)));
    this.#changed(first ? this.#topOf(this.#index(top, first)) - this.#topOf(first) : 0);
  }

  /** Show what others changed. Under the pointer all rows keep their places, and new ones come last. */
  arrangeGently() {
    if (!matchMedia("(hover: hover)").matches || !this.#body.matches(":hover")) return this.arrange();
    const placed = new Set(this.shown.map((row) => row.key));
    const added = this.#filtered([...this.rows.values()]).filter((row) => !placed.has(row.key));
    this.shown = this.shown.map((row) => this.rows.get(row.key) ?? row).concat(added);
    this.#isHeld = true;
    this.#changed(0);
  }

  /** Select one row, and scroll to it. @param {string} key */
  reveal(key) {
    const index = this.#index(key, -1);
    if (index >= 0) this.#choose(index, {});
  }

  /** @type {(key: string|undefined, otherwise: number) => number} */
  #index(key, otherwise) {
    const index = this.shown.findIndex((row) => row.key === key);
    return index < 0 ? otherwise : index;
  }

  #rearrange(sorts = true) {
    this.#at = this.#anchor = this.#grid.scrollTop = 0;
    this.arrange(sorts);
  }

  /** @param {Row[]} rows */
  #filtered(rows) {
    const text = folded(byId("filter").value);
    const tidy = this.view.hidesClutter ? rows.filter((row) => !CLUTTER.test(row.name)) : rows;
    byId("clutter").hidden = tidy.length === rows.length;
    byId("clutter").textContent = `${this.#showsClutter ? "Hide" : "Show"} ${counted(rows.length - tidy.length, "system file")}`;
    if (!this.#showsClutter) rows = tidy;
    return text ? rows.filter((row) => (row.folded ??= folded(row.name)).includes(text)) : rows;
  }

  /** Sorting begins with the last order, so a few new rows among many cost little.
   * While the worker sorts, the last order stays. */
  #reorder() {
    if (this.#isSorting && this.rows.size > SORTED_HERE) return;
    const rows = this.#ordered.filter((row) => this.rows.get(row.key) === row);
    const inOrder = this.#orderedBy === this.#sort ? rows.length : 0;
    if (this.rows.size - inOrder > SORTED_HERE) return void showingErrors(() => this.#reorderByWorker())();
    const known = new Set(rows);
    for (const row of this.rows.values()) if (!known.has(row)) rows.push(Object.assign(row, { order: orderOf(row.name) }));
    [this.#ordered, this.#orderedBy] = [rows.sort(comparing(this.#sort)), this.#sort];
  }

  /** The next arranging takes in what has changed meanwhile. */
  async #reorderByWorker() {
    const [view, sort] = [this.view, this.#sort];
    this.#isSorting = true;
    const rows = await sortedByWorker([...this.rows.values()], sort).finally(() => (this.#isSorting = false));
    if (view === this.view) [this.#ordered, this.#orderedBy] = [rows, sort];
    this.arrange();
  }

  /** No action may reach a row that is hidden or gone. @param {number} scrollPx */
  #changed(scrollPx) {
    if (this.chosen.size) this.chosen = new Set(this.#present().filter((key) => this.chosen.has(key)));
    const top = this.#grid.scrollTop;
    this.#across = this.#hasTiles ? Math.max(3, Math.floor(this.#body.clientWidth / TILE_PX)) : 1;
    this.#linePx = this.#hasTiles ? Math.max(1, Math.floor(this.#body.clientWidth / this.#across)) : this.view.rowPx ?? ROW_PX;
    this.#body.style.setProperty("--line-px", `${this.#linePx}px`);
    this.#body.style.height = `${Math.ceil(this.shown.length / this.#across) * this.#linePx}px`;
    if (scrollPx) this.#grid.scrollTop = top + scrollPx;
    this.#grid.setAttribute("aria-rowcount", this.shown.length + 1);
    this.#grid.setAttribute("aria-busy", this.#isLoading);
    byId("empty").hidden = this.#isLoading || this.#isSorting || this.shown.length > 0;
    byId("empty").textContent = byId("filter").value ? "No name fits the filter." : this.view.empty;
    this.#selected();
  }

  #present() {
    return this.shown.map((row) => row.key).filter((key) => this.rows.has(key));
  }

  #selected() {
    const [all, chosen] = [this.#head.querySelector("input"), this.chosen.size];
    if (all) Object.assign(all, { checked: chosen > 0, indeterminate: chosen > 0 && chosen < this.shown.length });
    const parts = [!this.view.hidesCount && counted(this.shown.length), chosen && `${chosen.toLocaleString()} selected`, this.#isLoading ? "loading…" : this.#isSorting && "sorting…", this.#remark];
    byId("count").textContent = parts.filter(Boolean).join(" · ");
    this.#drawActions();
    this.#draw();
  }

  #items() {
    return [...this.chosen].map((key) => this.rows.get(key)?.item).filter(Boolean);
  }

  #actions() {
    return this.view.actions(this.#items());
  }

  /** A row that is not selected becomes the selection. From the keyboard, the menu is at the current row.
   * @param {any} event */
  #menu(event) {
    event.preventDefault();
    const [row, element] = [...this.#drawn].find(([each, one]) => (event.target === this.#grid && event.button !== 2 ? each === this.shown[this.#at] : one.contains(event.target))) ?? [];
    if (!row) this.#chooseAll(false);
    else if (!this.chosen.has(row.key)) this.#choose(this.shown.indexOf(row), {});
    const box = event.button === 2 ? null : element?.getBoundingClientRect();
    showMenu(box ? box.left + 60 : event.clientX, box ? box.bottom : event.clientY, this.#actions(), this.#grid);
  }

  /** The buttons stay while their labels do, so that news do not take the focus away. */
  #drawActions() {
    const actions = this.#actions();
    const labels = actions.map((action) => action.label).join();
    if (labels === this.#labels) return;
    this.#labels = labels;
    if (byId("actions").contains(document.activeElement)) this.#grid.focus();
    const run = (/** @type {string} */ label) => this.#actions().find((action) => action.label === label)?.run();
    fill(byId("actions"), actions.map(({ label, key, primary }) => button(label, () => run(label), { class: primary && "primary", "aria-keyshortcuts": key })));
  }

  #drawHead() {
    const all = h("input", { type: "checkbox", "aria-label": "Select all", onclick: () => this.#chooseAll(!this.chosen.size) });
    const cells = FIELDS.map((field, index) =>
      h("div", { role: "columnheader", class: field }, button(this.view.columns[index], () => this.#sortBy(field))));
    fill(this.#head, h("div", { role: "columnheader", class: "box" }, h("label", {}, all)), cells);
    this.#markSort();
  }

  /** @param {string} field */
  #sortBy(field) {
    this.#sort = { ...this.#sort, field, sign: field === this.#sort.field ? -this.#sort.sign : ["when", "size"].includes(field) ? -1 : 1 };
    this.#markSort();
    this.#rearrange();
  }

  #markSort() {
    this.#head.querySelector("[aria-sort]")?.removeAttribute("aria-sort");
    this.#head.querySelector(`.${this.#sort.field}`)?.setAttribute("aria-sort", this.#sort.sign > 0 ? "ascending" : "descending");
  }

  /** Rows that stay visible keep their elements, so that no click is lost. */
  #draw() {
    const [spare, visible] = [this.#hasTiles ? this.#across : SPARE_ROWS, this.#firstVisible()];
    const first = Math.max(0, visible - spare);
    const rows = this.shown.slice(first, visible + Math.ceil(this.#grid.clientHeight / this.#linePx) * this.#across + spare);
    const drawn = new Map(rows.map((row) => [row, this.#drawn.get(row) ?? this.#element(row)]));
    for (const [row, element] of this.#drawn) if (!drawn.has(row)) (element.remove(), element.querySelector("img")?.removeAttribute("src"));
    this.#drawn = drawn;
    this.#grid.removeAttribute("aria-activedescendant");
    [...drawn].forEach(([row, element], offset) => {
      if (this.#body.children[offset] !== element) this.#body.insertBefore(element, this.#body.children[offset] ?? null);
      this.#place(element, row, first + offset);
    });
    this.view.drawn?.(rows);
  }

  /** @param {any} element @param {Row} row @param {number} index */
  #place(element, row, index) {
    element.style.top = `${this.#topOf(index)}px`;
    element.style.left = `${(index % this.#across) * this.#linePx}px`;
    element.id = `row-${index}`;
    element.setAttribute("aria-rowindex", index + 2);
    element.setAttribute("aria-selected", this.chosen.has(row.key));
    element.setAttribute("aria-disabled", !this.rows.has(row.key));
    element.querySelector("input").checked = this.chosen.has(row.key);
    element.classList.toggle("current", index === this.#at);
    if (index === this.#at) this.#grid.setAttribute("aria-activedescendant", element.id);
  }

  /** @param {Row} row */
  #element(row) {
    const cell = (/** @type {string} */ name, /** @type {any[]} */ ...parts) => h("div", { role: "gridcell", class: name }, ...parts);
    const icon = fileIcon(row.name, row.kind, row.type);
    const ondragstart = (/** @type {DragEvent} */ event) => {
      if (!this.chosen.has(row.key)) this.#choose(this.shown.indexOf(row), {});
      event.dataTransfer?.setData(DRAGGED, "");
    };
    const how = { onclick: (/** @type {any} */ event) => this.#click(event, row), draggable: this.view.dropInto && "true", ondragstart };
    const element = h("div", { role: "row", class: "row", ...how },
      cell("box", h("label", {}, h("input", { type: "checkbox", tabindex: -1, "aria-label": `Select ${row.name}` }))),
      cell("order", h("span", { class: "face" }, icon, row.picture && pictureOf(row.picture)), h("button", { class: "name", tabindex: -1, title: row.name }, row.name),
        h("span", { class: "symbols" }, row.symbols), h("span", { class: "mark" }, row.mark), row.snippet && h("span", { class: "snippet" }, ...marked(row.snippet))),
      cell("detail", row.detail), cell("when", ...timeParts(row.when)), cell("size", sizeOf(row)));
    if (this.view.dropInto && row.kind === "folder") this.takeDrops(element, row.item.file_id);
    return element;
  }

  /** @param {any} event @param {Row} row */
  #click(event, row) {
    const { target, shiftKey } = event;
    if (target.matches("label") || !this.rows.has(row.key)) return; // a label passes the click to its box
    const toggles = target.matches("input") || event.ctrlKey || event.metaKey;
    this.#grid.focus();
    const opens = !toggles && !shiftKey && (target.closest(this.#hasTiles ? ".order" : ".name") ? event.detail < 2 : event.detail === 2);
    if (!opens) return this.#choose(this.shown.indexOf(row), { toggles, spans: shiftKey });
    this.#at = this.shown.indexOf(row);
    return this.view.open(row.item);
  }

  /** @param {number} index @param {{toggles?: boolean, spans?: boolean, onlyMoves?: boolean}} how */
  #choose(index, { toggles, spans, onlyMoves }) {
    this.#at = Math.max(0, Math.min(index, this.shown.length - 1));
    if (!spans) this.#anchor = this.#at;
    const range = this.shown.slice(Math.min(this.#at, this.#anchor), Math.max(this.#at, this.#anchor) + 1);
    const keys = range.map((row) => row.key).filter((key) => this.rows.has(key));
    if (toggles) for (const key of keys) (!spans && this.chosen.delete(key)) || this.chosen.add(key);
    else if (!onlyMoves) this.chosen = new Set(keys);
    const top = this.#topOf(this.#at);
    this.#grid.scrollTop = Math.min(top, Math.max(this.#grid.scrollTop, top + ROW_PX + this.#linePx - this.#grid.clientHeight));
    this.#selected();
  }

  /** @param {boolean} all */
  #chooseAll(all) {
    this.chosen = new Set(all ? this.#present() : []);
    this.#selected();
  }

  /** @param {KeyboardEvent} event */
  #key(event) {
    if (event.altKey || (event.target !== this.#grid && [" ", "Enter"].includes(event.key))) return;
    const act = this.#meaning(event.key, event.ctrlKey || event.metaKey, event.shiftKey);
    if (act) event.preventDefault();
    return act?.();
  }

  /** @param {string} key @param {boolean} control @param {boolean} spans @returns {(() => any)|undefined} */
  #meaning(key, control, spans) {
    const page = Math.max(1, Math.floor(this.#grid.clientHeight / this.#linePx) - 1) * this.#across;
    const down = this.chosen.size || this.#at || control ? 1 : 0; // the first press selects the first row
    const sideways = this.#hasTiles ? { ArrowRight: down, ArrowLeft: -1 } : {};
    /** @type {Record<string, number|undefined>} */
    const steps = { ...sideways, ArrowDown: down * this.#across, ArrowUp: -this.#across, PageDown: page, PageUp: -page, Home: -Infinity, End: Infinity };
    const step = steps[key];
    if (step !== undefined) return () => this.#choose(this.#at + step, { spans, onlyMoves: control });
    if (key === " ") return () => this.#choose(this.#at, { toggles: true });
    if (key === "Enter") return () => this.shown[this.#at] && this.view.open(this.shown[this.#at].item);
    if (key === "Escape" || (key === "a" && control)) return () => this.#chooseAll(key === "a");
    return control && key.length === 1 ? undefined : this.#actions().find((action) => action.key === key)?.run;
  }
}

export const list = new List();

/** Show where the user is. @param {{text: string, href?: string}[]} steps */
export function showCrumbs(steps) {
  const last = steps[steps.length - 1].text;
  fill(byId("crumbs"), steps.slice(0, -1).map(({ text, href }) => h("a", { href }, text)), h("h1", { "aria-current": "page" }, last));
  for (const link of byId("crumbs").querySelectorAll("a[href^='#/folder/']")) list.takeDrops(link, link.hash.split("/")[2]);
  requestAnimationFrame(() => (byId("crumbs").scrollLeft = byId("crumbs").scrollWidth)); // the view's buttons take their space first
  document.title = `${printable(last)} – dfs`;
}
