// The panels above the home folder: recent files, favourites and team folders. Their height is fixed, so no row moves.

import { get, PARTIAL, present } from "./api.js";
import { byId, fill, h, printable, timeText } from "./dom.js";
import { fileIcon, icon } from "./icons.js";
import { showFile } from "./viewer.js";

/** @typedef {import("./api.js").Entry} Entry */

const SHOWN = 3;
const REST_MS = 4000;

/** By the name of their call and their address. @type {Record<string, {title: string, symbol: string, empty: string}>} */
export const COLLECTIONS = {
  recent: { title: "Recent", symbol: "clock", empty: "The files that changed last appear here." },
  favourites: { title: "Favourites", symbol: "star", empty: "Select a file or folder, and choose “Favourite”." },
  teams: { title: "Team folders", symbol: "people", empty: "An administrator can add you to a team." },
};

/** Return when, where and whose. Screen readers have that from the title. @param {Entry} file */
function about(file) {
  const time = new Date(file.modified_at);
  const isToday = time.toDateString() === new Date().toDateString();
  const when = time.toLocaleString(undefined, isToday ? { timeStyle: "short" } : { dateStyle: "short" });
  const parts = [when, file.path.split("/").at(-2), file.owner_full_name || file.owner].filter(Boolean);
  return h("small", { class: "quiet", "aria-hidden": "true", "data-text": printable(parts.join(" · ")) });
}

/** @param {Entry} file */
function line(file) {
  const isFolder = file.kind === "folder";
  const onclick = async (/** @type {MouseEvent} */ event) => {
    if (isFolder || event.ctrlKey || event.metaKey) return;
    event.preventDefault();
    showFile(await present(file.file_id), []);
  };
  const href = `#/${isFolder ? "folder" : "file"}/${file.file_id}`;
  const name = h("bdi", { dir: "ltr" }, file.file_name); // as in the list: the extension stays on the right
  const title = [file.path, file.owner_full_name || file.owner, timeText(file.modified_at)].join(" · ");
  const text = h("span", {}, name, !isFolder && about(file));
  return h("li", {}, h("a", { href, onclick, title }, fileIcon(file.file_name, file.kind, file.type), text));
}

/** @param {string} name @param {AbortSignal} signal */
function panel(name, signal) {
  const { title, symbol, empty } = COLLECTIONS[name];
  const lines = h("ul");
  const remark = (/** @type {string} */ text) => h("li", { class: "quiet" }, text);
  const load = () =>
    get(`/${name}?limit=${SHOWN}`, signal).then(
      ({ files, is_partial }) =>
        fill(lines, files.length ? files.slice(0, SHOWN).map(line) : remark(is_partial ? PARTIAL : empty)),
      (error) => fill(lines, remark(error.message)),
    );
  document.addEventListener(name, load, { signal });
  load();
  const all = h("a", { href: `#/${name}`, "aria-label": `All: ${title}` }, "All");
  return h(
    "section",
    { "aria-label": title },
    h("div", { class: "line" }, icon(symbol), h("h2", {}, title), all),
    lines,
  );
}

/** @param {AbortSignal} signal */
export function showPanels(signal) {
  fill(
    byId("start"),
    Object.keys(COLLECTIONS).map((name) => panel(name, signal)),
  );
}

let renewal = 0;

/** Call it when files have changed. It waits until they rest, and the search index has them. */
export function renewPanels() {
  clearTimeout(renewal);
  renewal = setTimeout(() => {
    if (byId("start").contains(document.activeElement)) return renewPanels();
    for (const name of ["recent", "favourites"]) document.dispatchEvent(new Event(name));
  }, REST_MS);
}
