// Edits a text together with others. One change is on its way at a time, and later typing waits as one more.

import { API, Refusal, call, get, query, session, sleep } from "./api.js";
import { button, byId, dialog, fill, h, printable, save } from "./dom.js";
import { avatar } from "./icons.js";
import { applied, composed, editsOf, lettersOf, moved, split, stepsOf, transformed, typed, unitsIn } from "./operations.js";
import { PlainField } from "./plain-field.js";
import { Preview } from "./preview.js";

/** @typedef {import("./api.js").Entry} Entry */
/** @typedef {import("./operations.js").Operation} Operation */

const AGAIN_MS = 1000;
const BREATH_MS = 120; // between two changes that are sent
const MISSING_TRIES = 6; // while another program saves, the name may lead to nothing
const CURSOR_MS = 400; // between two selections that are sent
const FACES_MAX = 4;
const STEPS_MAX = 1000; // of one change, as in editing/calls.py

/** Replace what a file cannot store. The length stays. @type {(text: string) => string} */
const storable = (text) => text.replace(/\p{Surrogate}|\0/gu, "\ufffd");

class Editor {
  faces = h("div", { class: "faces" });
  status = h("span", { role: "status", class: "quiet" }, "Opening…");
  rescue = h("div", { class: "line rescue" });
  /** @type {string[]} what the field shows */ #letters = [];
  /** @type {string[]} the text at `#version` */ #agreed = [];
  /** @type {Operation|null} */ #sent = null;
  /** @type {Operation} */ #waiting = [];
  #log = "";
  #page = "";
  #version = 0;
  #serial = 0;
  #news = { is_saved: true, problem: "", people: /** @type {string[]} */ ([]) };
  #trouble = "";
  #hasFailed = false;
  #isCopied = false;
  /** @type {(import("./plain-field.js").Cursor & {page: string})[]|null} in `#agreed`; null until the gateway has sent them */ #cursors = null;
  #isSelecting = false;
  #closed = new AbortController();

  /** @param {Entry} file @param {typeof PlainField} Field @param {(name: string) => void} showName */
  constructor(file, Field, showName) {
    this.file = file;
    this.showName = showName;
    this.field = new Field({ typed: (edits) => this.#input(edits), moved: () => this.#sendSelection() });
    this.preview = new Preview(this.field);
  }

  /** Whether closing would lose typing. What the log has is saved without this page. */
  get hasUnsent() {
    return !this.#isCopied && (this.#sent !== null || this.#waiting.length > 0);
  }

  close() {
    if (!this.#closed.signal.aborted) this.#putCursor(null);
    this.#closed.abort();
  }

  /** Follow the log. If it ends with the text that this page has, go on in the next one. */
  async run() {
    this.#setFileName(this.file.file_name);
    this.field.focus();
    try {
      while (await this.#join()) await this.#follow();
      this.#fail(this.#news.problem || "The file was changed while you were away.");
    } catch (/** @type {any} */ error) {
      if (error.name !== "AbortError") this.#fail(this.#news.problem || error.message);
    }
  }

  async #join() {
    const joined = await this.#patiently(() => call("POST", `/files/${this.file.file_id}/edit`, undefined, this.#closed.signal));
    const letters = lettersOf(joined.text);
    const pending = composed(this.#sent ?? [], this.#waiting);
    if (this.#log && joined.text !== this.#agreed.join("") && (pending.length || !this.#news.is_saved)) {
      if (joined.text !== this.field.text) return false;
      pending.length = 0;
    }
    [this.#log, this.#version, this.#agreed, this.#sent, this.#waiting] = [joined.edit_id, joined.version, letters, null, pending];
    this.#page = crypto.getRandomValues(new Uint32Array(4)).join("-");
    this.#show(typed(this.#letters, applied(letters, pending), 0));
    this.field.setReadOnly(false);
    this.#send();
    return true;
  }

  async #follow() {
    for (let wait = 0; ; wait = 20) {
      const news = await this.#patiently(() => get(`/edits/${this.#log}?${query({ after: this.#version, wait, name: this.file.file_name })}`, this.#closed.signal))
        .catch((error) => (error.status === 410 ? null : Promise.reject(error)));
      if (!news) return;
      while (this.field.composing) await this.field.composing;
      for (const change of news.changes) this.#take(change);
      [this.#version, this.#news, this.file.file_id] = [news.version, news, news.file_id];
      if (news.has_ended && news.problem) throw new Error(news.problem);
      if (news.has_ended) return;
      if (news.file_name && news.file_name !== this.file.file_name) this.#setFileName(news.file_name);
      this.#cursors = news.cursors ?? null;
      this.#showCursors();
      this.#sendSelection();
      this.#send();
    }
  }

  /** @param {{steps: Operation, page: string}} change */
  #take({ steps, page }) {
    this.#agreed = applied(this.#agreed, steps);
    if (page === this.#page) return void (this.#sent = null);
    if (this.#sent) [this.#sent, steps] = transformed(this.#sent, steps);
    if (this.#waiting.length) [this.#waiting, steps] = transformed(this.#waiting, steps);
    this.#show(steps);
  }

  /** @param {Operation} steps */
  #show(steps) {
    const edits = editsOf(this.#letters, steps);
    this.#letters = applied(this.#letters, steps);
    this.field.apply(edits);
    this.preview.renew();
  }

  /** @param {string} name */
  #setFileName(name) {
    this.file.file_name = name;
    this.field.setFileName(name);
    this.preview.setFileName(name);
    this.showName(name);
  }

  /** The field's text counts. Edits may be unknown, or cut a letter in two. @param {import("./operations.js").Edit[]} edits */
  #input(edits) {
    const text = storable(this.field.text);
    const letters = lettersOf(text);
    let steps = stepsOf(this.#letters.join(""), edits.map((edit) => ({ ...edit, insert: storable(edit.insert) })));
    if (applied(this.#letters, steps).join("") !== text) steps = typed(this.#letters, letters, this.#selection[1]);
    this.#waiting = composed(this.#waiting, steps);
    this.#letters = letters;
    this.preview.renew();
    this.#send();
  }

  /** Anchor and head, in letters. */
  get #selection() {
    const { text, selection } = this.field;
    return [selection.anchor, selection.head].map((place) => lettersOf(text.slice(0, place)).length);
  }

  /** Tell the log, unless it knows. While typing is under way, the news about that call this again. */
  async #sendSelection() {
    if (this.#isSelecting) return;
    this.#isSelecting = true;
    await sleep(CURSOR_MS);
    this.#isSelecting = false;
    if (this.hasUnsent || this.#closed.signal.aborted) return;
    const known = this.#cursors?.find((one) => one.page === this.#page);
    const [anchor, head] = this.#selection;
    if (known?.anchor !== anchor || known.head !== head) this.#putCursor([anchor, head]);
  }

  /** A failure does no harm. @param {number[]|null} selection */
  #putCursor(selection) {
    if (this.#cursors) call("PUT", `/edits/${this.#log}/cursor`, { version: this.#version, page: this.#page, selection }).catch(() => {});
  }

  get #otherCursors() {
    return this.#cursors?.filter((one) => one.page !== this.#page);
  }

  #showCursors() {
    const pending = composed(this.#sent ?? [], this.#waiting);
    const shown = (/** @type {number} */ place) => unitsIn(this.#letters, 0, moved(place, pending));
    this.field.showCursors(this.#otherCursors?.map(({ name, anchor, head }) => ({ name, anchor: shown(anchor), head: shown(head) })) ?? []);
  }

  /** The change counts as arrived when it comes back in the log. */
  async #send() {
    const isDue = !this.#sent && this.#waiting.length > 0 && !this.#hasFailed;
    if (isDue) [this.#sent, this.#waiting] = split(this.#waiting, STEPS_MAX);
    this.#report();
    if (!isDue) return;
    const [log, change] = [this.#log, { version: this.#version, page: this.#page, serial: ++this.#serial, steps: this.#sent }];
    await sleep(BREATH_MS);
    await this.#patiently(() => call("POST", `/edits/${log}`, change, this.#closed.signal))
      .catch((error) => error.status === 410 || error.name === "AbortError" || this.#fail(error.message));
  }

  /** @param {() => Promise<any>} attempt */
  async #patiently(attempt) {
    for (let tries = 1; ; tries++) {
      try {
        const answer = await attempt();
        this.#trouble = "";
        return answer;
      } catch (/** @type {any} */ error) {
        const mayPass = error.isPassing || error.status >= 500 || (error.status === 404 && tries < MISSING_TRIES);
        if (!mayPass || !this.#log) throw error;
        this.#trouble = error.message;
        this.#report();
        await sleep(AGAIN_MS);
      }
    }
  }

  #report() {
    if (this.#hasFailed) return;
    const { is_saved, problem, people } = this.#news;
    const others = [...new Set(this.#otherCursors?.map((one) => one.name).sort() ?? people.filter((name) => name !== session.me.name))];
    const state = is_saved && !this.hasUnsent ? "Saved" : this.#trouble || problem ? `Not saved: ${this.#trouble || problem}` : "Saving…";
    const text = printable(others.length ? `${state} · with ${others.join(", ")}` : state);
    if (text === this.status.textContent) return; // a screen reader would repeat it
    fill(this.status, text);
    fill(this.faces, others.slice(0, FACES_MAX).map(avatar));
  }

  /** @param {string} why */
  #fail(why) {
    if (this.#hasFailed) return;
    this.#hasFailed = true;
    this.field.setReadOnly(true);
    this.field.showCursors([]);
    fill(this.faces);
    this.close();
    fill(this.status);
    const name = this.file.file_name.replace(/(\.[^.]*)?$/, " (conflict copy)$1");
    const download = () => (save(URL.createObjectURL(new Blob([this.field.text])), name), (this.#isCopied = true));
    const offers = this.#log ? [session.me.home_folder_id && button("Save a copy", () => this.#copy(name), { class: "primary" }), button("Download a copy", download)] : [];
    fill(this.rescue, h("span", { class: "error", role: "alert" }, why), offers);
  }

  /** @param {string} name */
  async #copy(name) {
    const address = `${API}/files/${session.me.home_folder_id}/children/${encodeURIComponent(name)}?on_conflict=keep_both`;
    const response = await fetch(address, { method: "PUT", body: this.field.text });
    const answer = await response.json().catch(() => null);
    if (!response.ok) throw new Refusal(response.status, answer);
    this.#isCopied = true;
    fill(this.rescue, h("span", { role: "status" }, `Saved as “${answer.file_name}” in My files.`));
  }
}

/** @param {Entry} file */
export async function showEditor(file) {
  const Field = await import("./code-field.js").then((module) => module.CodeField, () => PlainField);
  if (session.editors) return; // a second click while that was loaded
  const editor = new Editor({ ...file }, Field, (name) => (box.ariaLabel = box.children[0].textContent = printable(name)));
  const { field, preview } = editor;
  let [isLeaving, mayClose] = [false, false];
  const leave = async () => {
    if (isLeaving) return;
    isLeaving = true;
    for (let waited = 0; editor.hasUnsent && waited < 20; waited++) await sleep(100);
    mayClose = !editor.hasUnsent || confirm("Your last typing has not reached the server. Close anyway?");
    isLeaving = false;
    if (mayClose) box.close();
  };
  // A page cannot prevent a second Escape, or a phone's Back, from closing a dialog.
  const stayOpen = (/** @type {Event} */ event) => {
    if (mayClose || !editor.hasUnsent) return;
    event.stopImmediatePropagation();
    box.showModal();
    field.focus();
    leave();
  };
  const guard = (/** @type {Event} */ event) => editor.hasUnsent && event.preventDefault();
  const box = dialog(file.file_name, editor.status, h("div", { class: "line" }, editor.faces, preview.toggle, button("Close", leave)),
    editor.rescue, field.tools, h("div", { class: "panes" }, field.element, preview.element));
  box.classList.add("editor");
  box.addEventListener("cancel", (event) => (event.preventDefault(), leave()));
  box.addEventListener("close", stayOpen, { capture: true });
  box.addEventListener("keydown", (event) => event.key === "s" && (event.ctrlKey || event.metaKey) && event.preventDefault());
  box.addEventListener("close", () => (editor.close(), field.destroy(), removeEventListener("beforeunload", guard), session.editors--, byId("list").focus()));
  addEventListener("beforeunload", guard);
  session.editors++;
  editor.run();
}
