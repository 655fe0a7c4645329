// Starts the page, chooses the view by the address, and takes what is dropped, picked or typed.

import { get, homeId, session } from "./api.js";
import { byId, fill, h, sizeText, showingErrors } from "./dom.js";
import { dropped } from "./dropped.js";
import { here, open, showCollection, showFolder, showOne, showSearch } from "./folder.js";
import { showTrash } from "./history.js";
import { avatar, icon } from "./icons.js";
import { list, showCrumbs } from "./list.js";
import { watchNotices } from "./notices.js";
import { showShares } from "./share.js";
import { COLLECTIONS } from "./start.js";
import { picked, upload } from "./upload.js";

let visit = new AbortController();
/** @type {string|undefined} The folder that the address names. */
let under;

/** @type {(target: EventTarget, name: string, act: (event: any) => any) => void} */
const on = (target, name, act) => target.addEventListener(name, showingErrors(act));

/** Addresses: #/, #/folder/ID, #/file/ID, #/search/ID/TEXT, #/search/all/TEXT, #/trash, #/trash/ID, #/shared,
 * #/recent, #/favourites and #/teams. */
async function route() {
  visit.abort();
  const { signal } = (visit = new AbortController());
  const [, named, id, text] = location.hash.split("/");
  const place = named || (session.me.role === "guest" && !session.me.home_folder_id ? "shared" : "folder");
  [under, here.folder] = [/^\d+$/.test(id) ? id : undefined, null];
  clear(place);
  try {
    await show(place, text, signal);
  } catch (/** @type {any} */ error) {
    if (signal.aborted) return;
    if (!here.folder) showCrumbs([{ text: "Not available" }]);
    list.view.empty = error.message;
    list.set([]);
  }
}

/** @param {string} place @param {string} text @param {AbortSignal} signal */
async function show(place, text, signal) {
  if (place === "shared") return showShares(signal, open);
  if (Object.hasOwn(COLLECTIONS, place)) return showCollection(place, signal);
  if (place === "file" && under) return showOne(under, signal);
  if (place === "trash") return showTrash(under, signal);
  if (place === "search") return showSearch(under, decodeURIComponent(text ?? ""), signal);
  return showFolder(under ?? (await homeId()), signal);
}

/** Take away all that belongs to the view before. @param {string} place */
function clear(place) {
  const links = [...byId("places").children];
  const current = links.find((link) => link.hash.split("/")[1] === place) ?? links[0];
  for (const link of links) link.ariaCurrent = link === current ? "page" : null;
  byId("trash").href = place === "folder" && under && under !== session.me.home_folder_id ? `#/trash/${under}` : "#/trash";
  for (const box of document.querySelectorAll("dialog")) if (box.matches(".viewer")) box.close();
  fill(byId("narrow"));
  fill(byId("start"));
  byId("search").q.placeholder = !under || under === session.me.home_folder_id ? "Search your files" : "Search below this folder";
  if (place !== "search") byId("search").reset();
  list.begin({ columns: ["Name", "Owner", "Modified", "Size"], empty: "", open() {}, actions: () => [] });
}

/** @param {KeyboardEvent & {target: Element}} event */
function shortcut(event) {
  if (event.target.closest("dialog, .menu, select, input:not([type=checkbox])")) return;
  if (event.key === "/") (event.preventDefault(), byId("filter").focus());
  if (event.key === "Backspace") /** @type {any} */ (byId("crumbs").querySelector("a:last-of-type"))?.click();
  if (event.key === "z" && (event.ctrlKey || event.metaKey)) [...byId("notes").querySelectorAll(".undo")].at(-1)?.click();
}

function takeUploads() {
  const target = () => (here.folder?.may.includes("write") && !document.querySelector("dialog") ? here.folder.file_id : null);
  const mark = (/** @type {boolean} */ isOver) => document.body.classList.toggle("dropping", isOver);
  on(document, "dragover", (event) => {
    if (!event.dataTransfer.types.includes("Files")) return;
    event.preventDefault();
    event.dataTransfer.dropEffect = mark(Boolean(target())) ? "copy" : "none";
  });
  on(document, "dragleave", (event) => event.relatedTarget || mark(false));
  on(document, "drop", async (event) => {
    const id = target();
    if (event.dataTransfer.types.includes("Files")) event.preventDefault();
    mark(false);
    if (id) await upload(id, await dropped(event.dataTransfer));
  });
  for (const input of [byId("pick-files"), byId("pick-folder")]) on(input, "change", () => {
    const [id, items] = [target(), picked(input.files)];
    input.value = "";
    return id && upload(id, items);
  });
  on(window, "beforeunload", (event) => session.uploads && event.preventDefault());
}

async function start() {
  for (const link of byId("places").children) link.prepend(icon(link.dataset.icon));
  const me = (session.me = await get("/me"));
  const name = me.full_name || me.name;
  fill(byId("account"), avatar(name), h("bdi", {}, name));
  byId("account").ariaLabel = `Account of ${name}`;
  byId("admin").hidden = me.role !== "admin";
  watchNotices(byId("bell"));
  if (me.space.total) byId("space").textContent = `${sizeText(me.space.free)} free`;
  on(byId("search"), "submit", (event) => {
    event.preventDefault();
    location.hash = `#/search/${(under !== session.me.home_folder_id && under) || "all"}/${encodeURIComponent(event.target.q.value)}`;
  });
  on(byId("filter"), "keydown", (event) => ["Enter", "ArrowDown"].includes(event.key) && byId("list").focus());
  on(document, "keydown", shortcut);
  on(window, "hashchange", () => (byId("list").focus(), route()));
  takeUploads();
  if (document.activeElement === document.body) byId("list").focus();
  await route();
}

showingErrors(start)();
