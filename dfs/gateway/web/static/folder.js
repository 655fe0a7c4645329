// The views of files: a folder, a collection and the results of a search, with their actions.

import { massChangeWarner, showActivity } from "./activity.js";
import { API, call, children, folderName, get, PARTIAL, present, query, Refusal, session, trail } from "./api.js";
import { showComments } from "./comments.js";
import { askName, byId, h, save, showingErrors, sizeText } from "./dom.js";
import { showEditor } from "./editor.js";
import { showVersions } from "./history.js";
import { copy, move, moveTo, remove, zip } from "./jobs.js";
import { list, showCrumbs } from "./list.js";
import { favouriteAction, marker } from "./marks.js";
import { follow, presentCursor } from "./news.js";
import { hasThumbnail, thumbnail } from "./pictures.js";
import { markOf, showShare, watchShares } from "./share.js";
import { COLLECTIONS, renewPanels, showPanels } from "./start.js";
import { isEditable, saveFile, showFile } from "./viewer.js";

/** @typedef {import("./api.js").Entry} Entry */

const RELOADED_ROWS = 5000; // a larger folder learns of the user's own changes from the news
const COUNTED_NAMES = 2000; // of a folder whose size is shown without being asked for
const FOUND = 50;
const ENCRYPTED = "This folder is end-to-end encrypted, so its files cannot be shown here. Open it on your computer with “dfs crypt”.";

/** The folder that is shown, if any. */
export const here = { folder: /** @type {Entry|null} */ (null) };

/** A folder's rows go by name, since a file that is saved gets a new id.
 * @type {(name: string, id: string) => string} */
const keyOf = (name, id) => (name.includes("\ufffd") ? `${name}/${id}` : name);

/** @type {(file: Entry) => import("./list.js").Row} */
const rowOf = (file) => ({
  key: keyOf(file.file_name, file.file_id), name: file.file_name, kind: file.kind, type: file.type,
  size: file.size, when: file.modified_at, detail: file.owner_full_name || file.owner, item: file,
  picture: hasThumbnail(file) ? thumbnail(file) : undefined, mark: markOf(file),
});

/** @param {Entry} file */
export function open(file) {
  if (file.kind === "folder") location.hash = `#/folder/${file.file_id}`;
  else if (file.is_encrypted) location.hash = `#/file/${file.file_id}`;
  else showFile(file, list.shown.map((row) => row.item).filter((item) => item.kind === "file"));
}

/** @param {Entry[]} files */
export function download(files) {
  return files.length === 1 ? (files[0].kind === "file" ? saveFile : save)(`${API}/files/${files[0].file_id}/download`) : zip(files);
}

/** @param {Entry[]} files @returns {any[]} */
function fileActions(files) {
  const [file, isOne] = [files[0], files.length === 1];
  const may = (/** @type {string} */ what) => files.every((each) => each.may.includes(what));
  return [
    may("read") && { label: "Download", run: () => download(files) },
    isOne && may("share") && { label: "Share", run: () => showShare(file) },
    isOne && !file.is_encrypted && isEditable(file) && { label: "Edit", run: () => showEditor(file) },
    isOne && may("read") && { label: "Comments", run: () => showComments(file) },
    favouriteAction(files),
    isOne && may("remove") && { label: "Rename", key: "F2", run: () => rename(file) },
    may("remove") && { label: "Move", run: () => move(files) },
    may("read") && { label: "Copy", run: () => copy(files) },
    isOne && file.kind === "file" && { label: "Versions", run: () => showVersions(file) },
    isOne && file.kind === "folder" && may("read") && { label: "Activity", run: () => showActivity(file) },
    isOne && here.folder && list.rows.get(rowOf(file).key)?.sizeText?.startsWith(">") && { label: "Count size", run: () => count(list.rows.get(rowOf(file).key), 1e7) },
    may("remove") && { label: "Delete", key: "Delete", run: () => remove(files) },
    isOne && !here.folder && file.parent_folder_id && { label: "Show folder", run: () => (location.hash = `#/folder/${file.parent_folder_id}`) },
  ].filter(Boolean);
}

/** @param {Entry} folder */
function folderActions(folder) {
  return !folder.may.includes("write") ? [] : [
    { label: "Upload files", primary: true, run: () => byId("pick-files").click() },
    { label: "Upload folder", run: () => byId("pick-folder").click() },
    { label: "New folder", run: () => makeFolder(folder) },
    { label: "New text", run: () => makeText(folder) },
    { label: "Activity", run: () => showActivity(folder) },
  ];
}

/** @param {Entry} folder */
function makeText(folder) {
  askName("New text", "Create", "Notes.md", async (name) => {
    const response = await fetch(`${API}/files/${folder.file_id}/children/${encodeURIComponent(name)}`, { method: "PUT" });
    const answer = await response.json().catch(() => null);
    if (!response.ok) throw new Refusal(response.status, answer);
    setTimeout(() => showEditor(answer));
  });
}

/** Show a folder's size in its row. @param {any} row @param {number} limit @param {AbortSignal} [signal] */
async function count(row, limit, signal) {
  const { bytes, complete } = await get(`/files/${row.item.file_id}/size?limit=${limit}`, signal);
  Object.assign(row, { size: bytes, sizeText: `${complete ? "" : "> "}${sizeText(bytes)}` });
  list.redraw([row]);
}

/** Return what counts the visible folders, one after the other. @param {AbortSignal} signal */
function counter(signal) {
  let [visible, isBusy] = [/** @type {import("./list.js").Row[]} */ ([]), false];
  const next = () => visible.find((row) => row.kind === "folder" && row.sizeText === undefined && row.item.may.includes("read"));
  return async (/** @type {import("./list.js").Row[]} */ rows) => {
    visible = rows;
    if (isBusy) return;
    isBusy = true;
    for (let row; !signal.aborted && (row = next()); ) {
      row.sizeText = "";
      await count(row, COUNTED_NAMES, signal).catch(() => {});
    }
    isBusy = false;
  };
}

/** A folder that has mostly pictures is a grid, unless the user has chosen. @param {string} id */
function chooseTiles(id) {
  const chosen = localStorage.getItem(`tiles ${id}`);
  const pictures = [...list.rows.values()].filter((row) => row.picture).length;
  list.showTiles(chosen ? chosen === "true" : pictures >= Math.max(6, 0.6 * list.rows.size));
}

/** Show a file in its folder, or by itself if only a share reaches it. @param {string} id @param {AbortSignal} signal */
export async function showOne(id, signal) {
  const file = await present(id, signal);
  const folder = file.kind === "folder" ? file.file_id : file.parent_folder_id;
  if (file.kind === "file" && !file.is_encrypted) addEventListener("hashchange", () => setTimeout(() => showFile(file, [])), { once: true });
  location.replace(folder ? `#/folder/${folder}` : "#/shared");
}

/** @param {Entry} folder */
function makeFolder(folder) {
  askName("New folder", "Create", "", async (file_name) => {
    list.put([rowOf(await call("POST", `/files/${folder.file_id}/children`, { file_name }))]);
    list.arrange();
  });
}

/** @param {Entry} file */
function rename(file) {
  askName("Rename", "Rename", file.file_name, async (file_name) => {
    if (file_name === file.file_name) return;
    const row = rowOf(await call("PATCH", `/files/${file.file_id}?folder=${file.parent_folder_id}`, { file_name }));
    if (!here.folder) return list.view.reload?.();
    list.rows.delete(rowOf(file).key);
    list.put([row]);
    list.arrange();
    list.reveal(row.key);
  });
}

/** @param {string} id @param {AbortSignal} signal */
export async function showFolder(id, signal) {
  const [folders, cursor] = await Promise.all([trail(id, signal), presentCursor(id, signal)]);
  signal.throwIfAborted();
  const folder = (here.folder = folders[folders.length - 1]);
  const home = folders.findIndex((each) => each.file_id === session.me.home_folder_id);
  const steps = folders.slice(Math.max(0, home)).map((each) => ({ text: folderName(each), href: `#/folder/${each.file_id}` }));
  if (home > 0) steps.unshift({ text: folderName(folders[0]), href: `#/folder/${folders[0].file_id}` });
  if (!folder.path.startsWith("/")) steps.unshift({ text: "Shared", href: "#/shared" });
  showCrumbs(steps);
  if (folder.is_encrypted) return showEncrypted(folder);
  if (id === session.me.home_folder_id) showPanels(signal);
  const load = loader(id, signal, massChangeWarner(folder, signal));
  const watchers = [counter(signal), marker(signal)];
  list.begin({
    columns: ["Name", "Owner", "Modified", "Size"], open,
    empty: folder.may.includes("write") ? "This folder is empty. Drop files here to upload them." : "This folder is empty.",
    actions: (files) => (files.length ? fileActions(files) : folderActions(folder)),
    reload: () => list.rows.size < RELOADED_ROWS && load(), hidesClutter: true, drawn: (rows) => watchers.forEach((watch) => watch(rows)),
    dropInto: folder.may.includes("write") ? moveTo : undefined, onTiles: (areOn) => localStorage.setItem(`tiles ${id}`, `${areOn}`),
  });
  watchShares(signal, () => list.redraw([...list.rows.values()].map((row) => Object.assign(row, { mark: markOf(row.item) }))));
  await load(true);
  await follow(id, cursor, signal, (changes) => apply(id, changes, load), load);
}

/** Its names would mean nothing, so none are listed. @param {Entry} folder */
function showEncrypted(folder) {
  list.begin({ columns: ["Name", "Owner", "Modified", "Size"], open, empty: ENCRYPTED, hidesCount: true, actions: () => [] });
  here.folder = { ...folder, may: [] }; // nothing can be dropped into it
  list.set([]);
}

/** Return what reads the folder. Of two readings at once the later one counts.
 * @param {string} id @param {AbortSignal} signal @param {(time: string) => void} onMassChange */
function loader(id, signal, onMassChange) {
  let latest = 0;
  const load = async (showsEarly = false) => {
    const [mine, rows] = [++latest, /** @type {any[]} */ ([])];
    load.running++;
    try {
      for await (const page of children(id, signal, onMassChange)) {
        if (mine !== latest) return;
        rows.push(...page.map(rowOf));
        if (showsEarly && rows.length >= 2 * list.rows.size) {
          const isFirst = !list.rows.size;
          list.put(rows);
          if (isFirst) chooseTiles(id);
          list.arrange();
        }
      }
      list.set(rows);
    } finally {
      load.running--;
    }
  };
  load.running = 0;
  return load;
}

/** A listing in progress may be older than the change, so it begins again.
 * @param {string} id @param {any[]} changes @param {ReturnType<typeof loader>} load */
async function apply(id, changes, load) {
  if (changes.length && id === session.me.home_folder_id) renewPanels();
  const ours = changes.filter((change) => change.parent_folder_id === id);
  if (!ours.length) return;
  if (load.running) return load();
  for (const { file, file_name, file_id, gone } of ours) {
    if (file && !gone && file.parent_folder_id === id) list.put([rowOf(file)]);
    else list.rows.delete(keyOf(file_name, file_id));
  }
  list.arrangeGently();
}

/** Return the folder of a file, for lists with files from several. @type {(file: Entry) => string} */
const placeOf = (file) => (file.path.includes("/") ? file.path.replace(/\/[^/]*$/, "") || "/" : "Shared");

/** @param {string} name one of `COLLECTIONS` @param {AbortSignal} signal */
export async function showCollection(name, signal) {
  const { title, empty } = COLLECTIONS[name];
  const reload = async () => {
    const { files, is_partial } = await get(`/${name}`, signal);
    list.set(files.map((/** @type {Entry} */ file) => ({ ...rowOf(file), key: file.file_id, detail: placeOf(file) })), is_partial ? PARTIAL : "");
  };
  showCrumbs([{ text: title }]);
  list.begin({
    columns: ["Name", "Folder", "Modified", "Size"], empty, sort: name === "recent" ? "when" : undefined, reload,
    open: async (file) => open(Object.assign(file, await present(file.file_id))),
    drawn: marker(signal), actions: (files) => (files.length ? fileActions(files) : []),
  });
  document.addEventListener(name, showingErrors(reload), { signal });
  await reload();
}

const KINDS = { "": "Any kind", folder: "Folders", file: "Files", image: "Pictures", video: "Videos", audio: "Sound", text: "Text", pdf: "PDF" };
const AGES = { 0: "Any time", 1: "Last day", 7: "Last week", 31: "Last month", 366: "Last year" };

/** Without a folder, the server searches the home and what is shared with the user.
 * @param {string|undefined} under @param {string} q @param {AbortSignal} signal */
export async function showSearch(under, q, signal) {
  const reload = async () => {
    const since = +age.value && new Date(Date.now() - age.value * 864e5).toISOString();
    const { files, complete, snippets = {}, in_contents } = await get(`/search?${query({ q, under, kind: kind.value, since, limit })}`, signal);
    const rows = files.map((/** @type {Entry} */ file, /** @type {number} */ rank) =>
      ({ ...rowOf(file), key: file.path, detail: placeOf(file), snippet: snippets[file.file_id], rank }));
    more.hidden = complete || files.length < limit || limit >= 1000;
    list.set(rows, complete ? (in_contents ? "" : "Only names were searched.") : "There may be more.");
  };
  let limit = FOUND;
  const more = h("button", { hidden: true, onclick: () => ((limit = Math.min(4 * limit, 1000)), reload()) }, "Show more");
  const [kind, age] = Object.entries({ Kind: KINDS, Modified: AGES }).map(([name, options]) =>
    h("select", { "aria-label": name, onchange: showingErrors(reload) }, Object.entries(options).map(([value, text]) => h("option", { value }, text))));
  const above = under ? [{ text: folderName(await get(`/files/${under}`, signal)), href: `#/folder/${under}` }] : [];
  showCrumbs([...above, { text: `Search for “${q}”` }]);
  byId("narrow").append(more, kind, age);
  byId("search").q.value = q;
  list.begin({ columns: ["Name", "Folder", "Modified", "Size"], empty: "Nothing was found. A star finds a part of a word: *book finds “notebook”.", sort: "rank", rowPx: 62, drawn: marker(signal), open, reload, actions: (files) => (files.length ? fileActions(files) : []) });
  await reload();
}
