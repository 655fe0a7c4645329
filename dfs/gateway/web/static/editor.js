// Edits a text together with others. One change is on its way at a time, and later typing waits as one more.

import { API, Refusal, call, get, query, session, sleep } from "./api.js";
import { button, byId, dialog, fill, h, save } from "./dom.js";
import { applied, composed, lettersOf, moved, transformed, typed } from "./operations.js";

/** @typedef {import("./api.js").Entry} Entry */
/** @typedef {import("./operations.js").Operation} Operation */

const AGAIN_MS = 1000;
const BREATH_MS = 120; // between two changes that are sent
const MISSING_TRIES = 6; // while another program saves, the name may lead to nothing

class Editor {
  area = h("textarea", { "aria-label": "Text", spellcheck: "false", readonly: true, autofocus: true, oninput: () => this.#input() });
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
  /** @type {Promise<unknown>|null} until the letter is complete that is being composed */ #composing = null;
  #closed = new AbortController();

  /** @param {Entry} file */
  constructor(file) {
    this.file = file;
    const ended = () => new Promise((resolve) => this.area.addEventListener("compositionend", () => setTimeout(resolve), { once: true }));
    this.area.addEventListener("compositionstart", () => (this.#composing = ended()));
  }

  /** Whether closing would lose typing. What the log has is saved without this page. */
  get hasUnsent() {
    return !this.#isCopied && (this.#sent !== null || this.#waiting.length > 0);
  }

  close() {
    this.#closed.abort();
  }

  /** Follow the log. If it ends with the text that this page has, go on in the next one. */
  async run() {
    try {
      while (await this.#join()) await this.#follow();
      this.#fail(this.#news.problem || "The file was changed while you were away.");
    } catch (/** @type {any} */ error) {
      if (error.name !== "AbortError") this.#fail(this.#news.problem || error.message);
    }
  }

  async #join() {
    const joined = await this.#patiently(() => this.#joinById(this.file.file_id));
    const letters = lettersOf(joined.text);
    const pending = composed(this.#sent ?? [], this.#waiting);
    if (this.#log && joined.text !== this.#agreed.join("") && (pending.length || !this.#news.is_saved)) {
      if (joined.text !== this.area.value) return false;
      pending.length = 0;
    }
    [this.#log, this.#version, this.#agreed, this.#sent, this.#waiting] = [joined.edit_id, joined.version, letters, null, pending];
    this.#page = crypto.getRandomValues(new Uint32Array(4)).join("-");
    this.#show(applied(letters, pending), []);
    this.area.readOnly = false;
    this.#send();
    return true;
  }

  /** @param {string} id @returns {Promise<any>} */
  #joinById(id) {
    return call("POST", `/files/${id}/edit`, undefined, this.#closed.signal).catch((error) => (error.fileId ? this.#joinById(error.fileId) : Promise.reject(error)));
  }

  async #follow() {
    for (let wait = 0; ; wait = 20) {
      const news = await this.#patiently(() => get(`/edits/${this.#log}?${query({ after: this.#version, wait })}`, this.#closed.signal))
        .catch((error) => (error.status === 410 ? null : Promise.reject(error)));
      if (!news) return;
      while (this.#composing) await this.#composing.then(() => (this.#composing = null));
      for (const change of news.changes) this.#take(change);
      [this.#version, this.#news, this.file.file_id] = [news.version, news, news.file_id];
      if (news.has_ended && news.problem) throw new Error(news.problem);
      if (news.has_ended) return;
      this.#send();
    }
  }

  /** @param {{steps: Operation, page: string}} change */
  #take({ steps, page }) {
    this.#agreed = applied(this.#agreed, steps);
    if (page === this.#page) return void (this.#sent = null);
    if (this.#sent) [this.#sent, steps] = transformed(this.#sent, steps);
    if (this.#waiting.length) [this.#waiting, steps] = transformed(this.#waiting, steps);
    this.#show(applied(this.#letters, steps), steps);
  }

  /** @param {string[]} letters @param {Operation} steps that lead to them */
  #show(letters, steps) {
    const { value, selectionStart, selectionEnd, selectionDirection, scrollTop } = this.area;
    const place = (/** @type {number} */ at) => letters.slice(0, moved(lettersOf(value.slice(0, at)).length, steps)).join("").length;
    this.area.value = (this.#letters = letters).join("");
    this.area.setSelectionRange(place(selectionStart), place(selectionEnd), selectionDirection);
    this.area.scrollTop = scrollTop;
  }

  #input() {
    const value = this.area.value.replace(/\p{Surrogate}|\0/gu, "\ufffd");
    const letters = lettersOf(value);
    this.#waiting = composed(this.#waiting, typed(this.#letters, letters, lettersOf(value.slice(0, this.area.selectionEnd)).length));
    this.#letters = letters;
    this.#send();
  }

  /** The change counts as arrived when it comes back in the log. */
  async #send() {
    const isDue = !this.#sent && this.#waiting.length > 0 && !this.#hasFailed;
    if (isDue) [this.#sent, this.#waiting] = [this.#waiting, []];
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
    const others = people.filter((name) => name !== session.me.name);
    const state = is_saved && !this.hasUnsent ? "Saved" : this.#trouble || problem ? `Not saved: ${this.#trouble || problem}` : "Saving…";
    fill(this.status, state, others.length && ` · with ${others.join(", ")}`);
  }

  /** @param {string} why */
  #fail(why) {
    if (this.#hasFailed) return;
    [this.#hasFailed, this.area.readOnly] = [true, true];
    this.close();
    fill(this.status);
    const name = this.file.file_name.replace(/(\.[^.]*)?$/, " (conflict copy)$1");
    const download = () => (save(URL.createObjectURL(new Blob([this.area.value])), name), (this.#isCopied = true));
    const offers = this.#log ? [session.me.home_folder_id && button("Save a copy", () => this.#copy(name), { class: "primary" }), button("Download a copy", download)] : [];
    fill(this.rescue, h("span", { class: "error", role: "alert" }, why), offers);
  }

  /** @param {string} name */
  async #copy(name) {
    const address = `${API}/files/${session.me.home_folder_id}/children/${encodeURIComponent(name)}?on_conflict=keep_both`;
    const response = await fetch(address, { method: "PUT", body: this.area.value });
    const answer = await response.json().catch(() => null);
    if (!response.ok) throw new Refusal(response.status, answer);
    this.#isCopied = true;
    fill(this.rescue, h("span", { role: "status" }, `Saved as “${answer.file_name}” in My files.`));
  }
}

/** @param {Entry} file */
export function showEditor(file) {
  const editor = new Editor({ ...file });
  const leave = async () => {
    for (let waited = 0; editor.hasUnsent && waited < 20; waited++) await sleep(100);
    if (!editor.hasUnsent || confirm("Your last typing has not reached the server. Close anyway?")) box.close();
  };
  const guard = (/** @type {Event} */ event) => editor.hasUnsent && event.preventDefault();
  const box = dialog(file.file_name, h("div", { class: "line" }, editor.status, button("Close", leave)), editor.rescue, editor.area);
  box.classList.add("editor");
  box.addEventListener("cancel", (event) => (event.preventDefault(), leave()));
  box.addEventListener("keydown", (event) => event.key === "s" && (event.ctrlKey || event.metaKey) && event.preventDefault());
  box.addEventListener("close", () => (editor.close(), removeEventListener("beforeunload", guard), session.editors--, byId("list").focus()));
  addEventListener("beforeunload", guard);
  session.editors++;
  editor.run();
}
