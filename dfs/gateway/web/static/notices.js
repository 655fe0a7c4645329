// The bell, and the dialog with one's notices.

import { call, get } from "./api.js";
import { closer, dialog, fill, footer, h, timeText } from "./dom.js";

const LOOK_MS = 15000;

/** Show the bell's number now and then, and the notices on a click. @param {HTMLElement} bell */
export function watchNotices(bell) {
  const count = (/** @type {number} */ number) => {
    fill(bell, number && h("span", { class: "badge" }, `${number}`));
    bell.ariaLabel = number ? `Notices, ${number} new` : "Notices";
  };
  const look = () => document.hidden || get("/notices").then(({ notices }) => count(notices.filter((/** @type {any} */ one) => one.is_new).length), () => {});
  const line = (/** @type {any} */ one) => h("li", { class: one.is_new && "new" },
    h("a", { href: `#/file/${one.file_id}`, onclick: (/** @type {any} */ event) => event.target.closest("dialog").close() }, one.title),
    h("small", { class: "quiet" }, timeText(one.when), one.text && ` · ${one.text.replace(/\s+/g, " ")}`));
  bell.onclick = async () => {
    const { notices } = await call("POST", "/notices/seen").catch(() => get("/notices"));
    count(0);
    dialog("Notices", notices.length ? h("ul", { class: "entries" }, notices.map(line)) : h("p", { class: "quiet" }, "Shares, comments and uploads appear here."), footer(closer("Close")));
  };
  document.addEventListener("visibilitychange", look);
  setInterval(look, LOOK_MS);
  look();
}
