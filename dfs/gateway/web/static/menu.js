// The context menu of the list. It has the actions that the line above the list has.

import { button, h } from "./dom.js";

/** @param {number} x @param {number} y @param {import("./list.js").Action[]} actions @param {HTMLElement} owner gets the focus back */
export function showMenu(x, y, actions, owner) {
  if (!actions.length) return;
  const close = () => (menu.removeEventListener("focusout", left), menu.remove(), owner.focus());
  const left = (/** @type {FocusEvent} */ event) => menu.contains(event.relatedTarget) || close();
  const items = actions.map(({ label, run }) => button(label, () => (close(), run()), { role: "menuitem", tabindex: -1 }));
  const onkeydown = (/** @type {any} */ event) => {
    const at = items.indexOf(event.target);
    const to = { ArrowDown: at + 1, ArrowUp: at - 1, Home: 0, End: -1 }[/** @type {string} */ (event.key)];
    if (to !== undefined) items.at(to % items.length)?.focus();
    else if (["Escape", "Tab"].includes(event.key)) close();
    else return;
    event.preventDefault();
  };
  const menu = h("div", { role: "menu", class: "menu", "aria-label": "Actions", onkeydown, onmousedown: (/** @type {Event} */ event) => event.preventDefault() }, items);
  owner.after(menu);
  menu.style.left = `${Math.max(4, Math.min(x, innerWidth - menu.offsetWidth - 4))}px`;
  menu.style.top = `${Math.max(4, Math.min(y, innerHeight - menu.offsetHeight - 4))}px`;
  menu.addEventListener("focusout", left);
  items[0].focus();
}
