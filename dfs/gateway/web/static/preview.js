// Builds the server's tree of a document, and keeps the editor's preview of Markdown up to date.

import { call, sleep } from "./api.js";
import { button, fill, h } from "./dom.js";

const TAGS = new Set(
  "p h1 h2 h3 h4 h5 h6 ul ol li blockquote pre code em strong s del a hr br table thead tbody tr th td".split(" "),
);
const PAUSE_MS = 400; // between two requests
const SIDE_BY_SIDE = "(min-width: 701px)"; // as in files.css

/** @type {(name: string) => boolean} */
export const isMarkdown = (name) => /\.(md|markdown)$/i.test(name);

/** Return a node of Markdown as an element or as text. @param {any} node @returns {any} */
export function built(node) {
  if (node.tag === "input") {
    return h("input", { type: "checkbox", disabled: true, checked: node.text === "[x]", "aria-label": "Done" });
  }
  const inside = node.children?.length ? node.children.map(built) : new Text(node.text ?? "");
  const href = node.tag === "a" && /^(https?|mailto):/i.test(node.href ?? "") && node.href;
  return h(
    TAGS.has(node.tag) ? node.tag : "span",
    href ? { href, target: "_blank", rel: "noopener noreferrer" } : {},
    inside,
  );
}

export class Preview {
  element = h("article", { class: "preview", "aria-label": "Preview", tabindex: 0, hidden: true });
  toggle = button("Preview", () => this.#choose(this.element.hidden), { hidden: true });
  #isWanted = matchMedia(SIDE_BY_SIDE).matches && localStorage.getItem("preview") !== "false";
  #isBusy = false;
  #field;

  /** @param {{text: string, scroller: HTMLElement}} field */
  constructor(field) {
    this.#field = field;
    field.scroller.addEventListener("scroll", () => this.#scrollAlong());
  }

  /** @param {string} name */
  setFileName(name) {
    this.toggle.hidden = !isMarkdown(name);
    this.#arrange();
  }

  /** Call it when the text has changed. One request is under way at a time. */
  async renew() {
    if (this.#isBusy) return;
    this.#isBusy = true;
    for (let text; !this.element.hidden && text !== this.#field.text; await sleep(PAUSE_MS)) {
      text = this.#field.text;
      const parts = await call("POST", "/markdown", { text }).then(
        ({ nodes }) => nodes.map(built),
        (error) => h("p", { class: "quiet" }, error.message),
      );
      fill(this.element, parts);
    }
    this.#isBusy = false;
  }

  /** @param {boolean} isWanted */
  #choose(isWanted) {
    this.#isWanted = isWanted;
    localStorage.setItem("preview", `${isWanted}`);
    this.#arrange();
  }

  #arrange() {
    this.element.hidden = this.toggle.hidden || !this.#isWanted;
    this.toggle.ariaPressed = `${this.#isWanted}`;
    this.renew();
  }

  #scrollAlong() {
    const range = (/** @type {HTMLElement} */ element) => Math.max(1, element.scrollHeight - element.clientHeight);
    const { scroller } = this.#field;
    this.element.scrollTop = (scroller.scrollTop / range(scroller)) * range(this.element);
  }
}
