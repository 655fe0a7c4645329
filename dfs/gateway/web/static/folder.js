// The views of files: a folder and the results of a search, with their actions.

import { API, call, children, folderName, get, query, session, trail } from "./api.js";
import { askName, byId, h, save, showingErrors } from "./dom.js";
import { showVersions } from "./history.js";
import { copy, move, remove, zip } from "./jobs.js";
import { list, showCrumbs } from "./list.js";
import { follow, presentCursor } from "./news.js";
import { showShare } from "./share.js";
import { saveFile, showFile } from "./viewer.js";

/** @typedef {import("./api.js").Entry} Entry */

const RELOADED_ROWS = 5000; // a larger folder learns of the user's own changes from the news

/** The folder that is shown, if any. */
export const here = { folder: /** @type {Entry|null} */ (null) };

/** A folder's rows go by name, since a file that is saved gets a new id.
 * @type {(name: string, id: string) => string} */
const keyOf = (name, id) => (name.includes("\ufffd") ? `${name}/${id}` : name);

/** @type {(file: Entry) => import("./list.js").Row} */
const rowOf = (file) => ({
  key: keyOf(file.file_name, file.file_id), name: file.file_name, kind: file.kind, type: file.type,
  size: file.size, when: file.modified_at, detail: file.owner, item: file,
});

/** @param {Entry} file */
export function open(file) {
  if (file.kind === "folder") location.hash = `#/folder/${file.file_id}`;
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
    isOne && may("remove") && { label: "Rename", key: "F2", run: () => rename(file) },
    may("remove") && { label: "Move", run: () => move(files) },
    may("read") && { label: "Copy", run: () => copy(files) },
    isOne && file.kind === "file" && { label: "Versions", run: () => showVersions(file) },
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
  ];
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
  const load = loader(id, signal);
  list.begin({
    columns: ["Name", "Owner", "Modified", "Size"], open,
    empty: folder.may.includes("write") ? "This folder is empty. Drop files here to upload them." : "This folder is empty.",
    actions: (files) => (files.length ? fileActions(files) : folderActions(folder)),
    reload: () => list.rows.size < RELOADED_ROWS && load(),
  });
  await load(true);
  await follow(id, cursor, signal, (changes) => apply(id, changes, load), load);
}

/** Return what reads the folder. Of two readings at once the later one counts.
 * @param {string} id @param {AbortSignal} signal */
function loader(id, signal) {
  let latest = 0;
  const load = async (showsEarly = false) => {
    const [mine, rows] = [++latest, /** @type {any[]} */ ([])];
    load.running++;
    try {
      for await (const page of children(id, signal)) {
        if (mine !== latest) return;
        rows.push(...page.map(rowOf));
        if (showsEarly && rows.length >= 2 * list.rows.size) (list.put(rows), list.arrange());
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
  const ours = changes.filter((change) => change.parent_folder_id === id);
  if (!ours.length) return;
  if (load.running) return load();
  for (const { file, file_name, file_id, gone } of ours) {
    if (file && !gone && file.parent_folder_id === id) list.put([rowOf(file)]);
    else list.rows.delete(keyOf(file_name, file_id));
  }
  list.arrangeGently();
}

const KINDS = { "": "Any kind", folder: "Folders", file: "Files", image: "Pictures", video: "Videos", audio: "Sound", text: "Text", pdf: "PDF" };
const AGES = { 0: "Any time", 1: "Last day", 7: "Last week", 31: "Last month", 366: "Last year" };

/** Without a folder, the server searches the home and what is shared with the user.
 * @param {string|undefined} under @param {string} q @param {AbortSignal} signal */
export async function showSearch(under, q, signal) {
  const reload = async () => {
    const since = +age.value && new Date(Date.now() - age.value * 864e5).toISOString();
    const { files, complete } = await get(`/search?${query({ q, under, kind: kind.value, since })}`, signal);
    const rows = files.map((/** @type {Entry} */ file) => ({ ...rowOf(file), key: file.path, detail: file.path.replace(/\/[^/]*$/, "") }));
    list.set(rows, complete ? "" : "There may be more. Search in a smaller folder.");
  };
  const [kind, age] = Object.entries({ Kind: KINDS, Modified: AGES }).map(([name, options]) =>
    h("select", { "aria-label": name, onchange: showingErrors(reload) }, Object.entries(options).map(([value, text]) => h("option", { value }, text))));
  const above = under ? [{ text: folderName(await get(`/files/${under}`, signal)), href: `#/folder/${under}` }] : [];
  showCrumbs([...above, { text: `Search for “${q}”` }]);
  byId("narrow").append(kind, age);
  list.begin({ columns: ["Name", "Folder", "Modified", "Size"], empty: "Nothing was found.", open, reload, actions: (files) => (files.length ? fileActions(files) : []) });
  await reload();
}
