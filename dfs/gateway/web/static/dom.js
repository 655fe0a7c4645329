// Elements, dialogs, notes and the wording of sizes and times. Text only ever becomes text nodes.

/** @type {(id: string) => any} */
export const byId = (id) => document.getElementById(id);

/** Return text without control characters, and without those that reverse its direction and so disguise
 * the ending of a name. Downloads replace the same ones. @param {string} text */
export const printable = (text) => text.replace(/[\x00-\x1f\x7f-\x9f\u202a-\u202e\u2066-\u2069]/g, "_");

/** Return an element. `on…` attributes are listeners, and their errors are shown to the user.
 * @param {string} tag @param {Record<string, any>} attributes @param {...any} children @returns {any} */
export function h(tag, attributes = {}, ...children) {
  const element = document.createElement(tag);
  for (const [name, value] of Object.entries(attributes)) {
    if (name.startsWith("on")) element.addEventListener(name.slice(2), showingErrors(value));
    else if (["title", "aria-label", "alt"].includes(name)) element.setAttribute(name, printable(value));
    else if (value !== false && value != null) element.setAttribute(name, value === true ? "" : value);
  }
  return fill(element, ...children);
}

/** Replace the children. Empty ones are left out. Strings are made printable; a `Text` stays as it is.
 * @param {Element} element @param {...any} children */
export function fill(element, ...children) {
  element.replaceChildren();
  for (const child of children.flat()) if (child) element.append(typeof child === "string" ? printable(child) : child);
  return element;
}

/** @type {(text: string, onclick: Function, more?: object) => HTMLButtonElement} */
export const button = (text, onclick, more = {}) => h("button", { type: "button", onclick, ...more }, text);

/** @type {(act: Function) => (...values: any[]) => Promise<void>} */
export const showingErrors = (act) => async (...values) => {
  try {
    await act(...values);
  } catch (error) {
    showError(error);
  }
};

/** Show an error: in the open dialog, which hides the notes, or else as a note. @param {any} error */
export function showError(error) {
  if (error.name === "AbortError") return;
  const place = [...document.querySelectorAll("dialog[open] > .error")].at(-1);
  if (place) fill(place, error.message);
  else new Note().end(h("span", { class: "error", role: "alert" }, error.message));
}

const NOTES_KEPT = 3;
const NOTE_MS = 15000;

/** Give the list the focus, if the element that had it has gone. */
function rescueFocus() {
  if (document.activeElement === document.body) byId("list").focus();
}

/** A message in the corner. */
export class Note {
  element = byId("notes").appendChild(h("div", { class: "note" }));

  /** @param {...any} parts */
  show(...parts) {
    fill(this.element, ...parts);
    rescueFocus();
    return this;
  }

  /** Show the last words, which go away unless the user is at them. @param {...any} parts */
  end(...parts) {
    this.keep(...parts).element.classList.add("ended");
    for (const old of [...byId("notes").querySelectorAll(".ended")].slice(0, -NOTES_KEPT)) old.remove();
    const fade = () => (this.element.matches(":hover, :focus-within") ? setTimeout(fade, NOTE_MS) : this.close());
    setTimeout(fade, NOTE_MS);
  }

  /** Show words that stay until they are dismissed. @param {...any} parts */
  keep(...parts) {
    return this.show(...parts, button("×", () => this.close(), { "aria-label": "Dismiss", class: "plain" }));
  }

  close() {
    this.element.remove();
    rescueFocus();
  }
}

/** Open a modal dialog. @param {string} title @param {...any} parts @returns {HTMLDialogElement} */
export function dialog(title, ...parts) {
  const box = h("dialog", { "aria-label": title }, h("h2", {}, title), ...parts, h("p", { class: "error", role: "alert" }));
  box.addEventListener("close", () => {
    box.remove();
    rescueFocus();
  });
  document.body.append(box);
  box.showModal();
  return box;
}

/** @type {(...buttons: any[]) => HTMLElement} */
export const footer = (...buttons) => h("div", { class: "line footer" }, ...buttons);

/** @type {(text?: string) => HTMLButtonElement} */
export const closer = (text = "Cancel") => button(text, (/** @type {any} */ event) => event.target.closest("dialog").close());

/** Ask for a name. The dialog stays until `use` has succeeded.
 * @param {string} title @param {string} verb @param {string} value @param {(name: string) => Promise<void>} use */
export function askName(title, verb, value, use) {
  const input = h("input", { value, required: true, autocomplete: "off" });
  const onsubmit = async (/** @type {Event} */ event) => {
    event.preventDefault();
    await use(input.value);
    box.close();
  };
  const buttons = footer(closer(), h("button", { class: "primary" }, verb));
  const box = dialog(title, h("form", { onsubmit }, h("label", {}, "Name", input), buttons));
  input.setSelectionRange(0, value.lastIndexOf(".") > 0 ? value.lastIndexOf(".") : value.length);
}

/** Return the key of the chosen answer. The first one has the focus, and Escape means it, too.
 * @param {string} title @param {string} text @param {Record<string, string>} answers @returns {Promise<string>} */
export function ask(title, text, answers) {
  const box = dialog(title, h("p", {}, text), footer(...Object.entries(answers).map(([key, word]) => button(word, () => box.close(key)))));
  return new Promise((resolve) => box.addEventListener("close", () => resolve(box.returnValue || Object.keys(answers)[0])));
}

/** Ask what to do with files whose names exist. @param {string} name */
export const askConflict = (name) =>
  ask("Exists already", `“${name}” exists already. Your answer counts for all such files.`, { skip: "Skip", keep_both: "Keep both", replace: "Replace" });

/** Return a note's list of what has failed. @param {string[]} lines */
export function failures(lines) {
  const items = lines.slice(0, 100).map((line) => h("li", {}, line));
  return h("details", { class: "error", open: lines.length < 4 }, h("summary", {}, `${lines.length} failed`), h("ul", {}, items));
}

/** Return a size in the units of quotas and of all other pages: the twin of `size_text`. @param {number} bytes */
export function sizeText(bytes) {
  let [value, power] = [bytes, 0];
  for (; value >= 999.5; power++) value /= 1024;
  const digits = power && value < 9.95 ? 1 : 0;
  const format = { minimumFractionDigits: digits, maximumFractionDigits: digits, roundingMode: /** @type {const} */ ("halfEven") };
  return `${value.toLocaleString("en", format)}\u00a0${["B", "KiB", "MiB", "GiB", "TiB", "PiB", "EiB"][power]}`;
}

const TIMES = new Intl.DateTimeFormat(undefined, { dateStyle: "medium", timeStyle: "short" });
const DAYS = new Intl.DateTimeFormat(undefined, { dateStyle: "medium" });
const CLOCKS = new Intl.DateTimeFormat(undefined, { timeStyle: "short" });

/** Return the day, and the time of day, which does not fit on a phone. @param {string} time */
export const timeParts = (time) => [DAYS.format(new Date(time)), h("span", { class: "clock" }, `, ${CLOCKS.format(new Date(time))}`)];

/** @type {(time?: string|null) => string} */
export const timeText = (time) => (time ? TIMES.format(new Date(time)) : "");

/** @type {(count: number, noun?: string) => string} */
export const counted = (count, noun = "item") => `${count.toLocaleString()} ${noun}${count === 1 ? "" : "s"}`;

/** Let the browser save what is at an address. @param {string} href @param {string|true} download the name */
export const save = (href, download = true) => h("a", { href, download }).click();
