// Uploads: what was dropped or picked, its folders, its pieces, and going on after a break.

import { API, BASE, Refusal, call, childrenFrom, get, parsed, query, session, sleep, subfolders } from "./api.js";
import { Note, askConflict, button, counted, failures, h, printable, sizeText } from "./dom.js";
import { list } from "./list.js";

/** @typedef {{folders: string[], file?: File, error?: Error, replaces?: string}} Item
 *   A file or a folder below the target, or the new version of the file with the id `replaces`. */

const WHOLE_BYTES = 4 << 20; // a larger file goes in pieces
const AT_ONCE = 3;
const RETRY_MS = 2000;
const UPLOADS_REMEMBERED = 50;

/** The batches that are neither paused nor ended. Only the first one sends, so that connections are left for browsing.
 * @type {Set<Batch>} */
const turns = new Set();
const turnEvents = new EventTarget();

/** @param {Batch} batch @param {boolean} wantsTurn */
function queue(batch, wantsTurn) {
  if (wantsTurn) turns.add(batch);
  else turns.delete(batch);
  turnEvents.dispatchEvent(new Event("change"));
}

/** A file that has changed on the user's disk since it was dropped. */
class Unreadable extends Error {}

/** @param {string} folderId @param {Item[]} items */
export async function upload(folderId, items) {
  if (!items.length) return;
  const batch = new Batch(folderId, items);
  session.uploads++;
  queue(batch, true);
  await batch.run().finally(() => (session.uploads--, queue(batch, false)));
  await list.view.reload?.();
}

/** @type {(files: FileList) => Item[]} */
export const picked = (files) => [...files].map((file) => ({ folders: file.webkitRelativePath.split("/").slice(0, -1), file }));

/** Return the id of the unfinished upload of a file. With `id`, note it first; null removes the note.
 * @param {string} key @param {string|null} [id] @returns {string|undefined} */
function remembered(key, id) {
  try {
    const known = new Map(parsed(localStorage.getItem("uploads") ?? "[]"));
    if (id === undefined) return known.get(key);
    if (id) known.set(key, id);
    else known.delete(key);
    localStorage.setItem("uploads", JSON.stringify([...known].slice(-UPLOADS_REMEMBERED)));
  } catch {
    return undefined; // without storage, an upload begins anew after the page was closed
  }
}

/** @type {(file: File) => string} */
const modified = (file) => new Date(file.lastModified).toISOString();

/** @type {(entry: import("./api.js").Entry, file: File) => boolean} */
const isLike = (entry, file) => entry.size === file.size && Date.parse(entry.modified_at) === file.lastModified;

/** Return whether a folder has this file, judging by size and time. With `numbered`, "a (2).txt" counts for "a.txt".
 * @param {string} folder @param {File} file @param {boolean} numbered */
async function hasArrived(folder, file, numbered) {
  const start = numbered ? `${file.name.replace(/(.)\.[^.]*$/, "$1")} (` : file.name;
  const entries = await childrenFrom(folder, start, numbered ? 1000 : 1);
  return entries.some((entry) => (numbered ? entry.file_name.startsWith(start) : entry.file_name === start) && isLike(entry, file));
}

/** What the user has dropped or picked at once. */
class Batch {
  /** @type {Map<string, Promise<string>>} */ #folders = new Map();
  /** @type {Map<string, Promise<import("./api.js").Entry[]>>} */ #listings = new Map();
  /** @type {Map<XMLHttpRequest, File>} */ #requests = new Map();
  /** @type {Map<File, {key: string, id: string}>} */ #unfinished = new Map(); // uploads in pieces
  /** @type {Map<File, number>} */ #sending = new Map();
  /** @type {Promise<string>|null} */ #decision = null;
  /** @type {Map<Item, string>} */ #failed = new Map();
  #counts = { uploaded: 0, skipped: 0, bytes: 0 };
  #state = "running";
  #trouble = 0; // the status that is waited out, plus one
  #text = h("span", { "aria-live": "off" });
  #bar = h("progress", { "aria-label": "Upload progress", value: 0 });
  #login = h("a", { href: `${BASE}/login`, target: "_blank", hidden: true }, "Log in again");
  #pause = button("Pause", () => this.#become(this.#state === "paused" ? "running" : "paused"));
  #note = new Note().show(this.#text, this.#login, this.#pause, button("Cancel", () => this.#become("cancelled")), this.#bar);

  /** @param {string} target @param {Item[]} items */
  constructor(target, items) {
    this.target = target;
    this.items = items;
    this.files = items.filter((item) => item.file).length;
    this.bytes = items.reduce((sum, item) => sum + (item.file?.size ?? 0), 0);
  }

  async run() {
    this.#show();
    const items = this.items.values();
    const work = async () => {
      for (const item of items) if (this.#state !== "cancelled") await this.#take(item);
    };
    await Promise.all(Array.from({ length: AT_ONCE }, work));
    const { uploaded, skipped } = this.#counts;
    const text = h("span", {}, `Uploaded ${counted(uploaded, "file")}${skipped ? `, skipped ${skipped}` : ""}${this.#state === "cancelled" ? ", then cancelled" : ""}.`);
    if (this.#state === "cancelled") this.#giveUpAll();
    if (this.#failed.size) this.#note.keep(text, failures([...this.#failed.values()]));
    else this.#note.end(text);
    if (this.#unfinished.size) this.#offerToGoOn();
  }

  /** The pieces of failed files stay on the server, and take space there. */
  #offerToGoOn() {
    const items = [...this.#failed.keys()].filter((item) => item.file);
    const retry = button("Try again", () => (this.#note.close(), upload(this.target, items)));
    this.#note.element.append(h("div", { class: "line" }, retry, button("Give up", () => (this.#note.close(), this.#giveUpAll()))));
  }

  /** Pause lets small files finish, since the server may save one whose request is aborted. @param {string} state */
  #become(state) {
    if (this.#state === "cancelled") return;
    this.#state = state;
    this.#pause.textContent = state === "paused" ? "Resume" : "Pause";
    for (const [request, file] of this.#requests) if (state === "cancelled" || (state === "paused" && file.size > WHOLE_BYTES)) request.abort();
    queue(this, state === "running");
    this.#show();
  }

  get #hasTurn() {
    return turns.values().next().value === this;
  }

  #show() {
    const bytes = [...this.#sending.values()].reduce((sum, sent) => sum + sent, this.#counts.bytes);
    const doing = this.#state === "paused" ? "Paused" : this.#state === "cancelled" ? "Cancelling"
      : !this.#hasTurn ? "Waiting for the upload before" : this.#trouble ? "Waiting for the server" : "Uploading";
    const only = this.items.length === 1 && this.items[0].file;
    const what = only ? `“${printable(only.name)}”` : `${this.#counts.uploaded} of ${counted(this.files, "file")}`;
    this.#text.textContent = `${doing}: ${what}, ${sizeText(bytes)} of ${sizeText(this.bytes)}`;
    this.#bar.value = bytes / (this.bytes || 1);
    this.#login.hidden = this.#trouble !== 401 + 1;
  }

  /** @param {Item} item */
  async #take(item) {
    const { folders, file, error, replaces } = item;
    try {
      if (error) throw error;
      const folder = await this.#folder(folders);
      if (file) this.#counts[(await (replaces ? this.#replace(replaces, file) : this.#store(folder, file))) ? "uploaded" : "skipped"]++;
    } catch (/** @type {any} */ failure) {
      if (this.#state !== "cancelled") this.#failed.set(item, `${[...folders, file?.name ?? ""].join("/")}: ${failure.message}`);
    }
    if (file) (this.#sending.delete(file), (this.#counts.bytes += file.size));
    this.#show();
  }

  /** Repeat a step until the network and the user let it through. Its argument says whether it is a retry.
   * @param {(isRepeated: boolean) => Promise<any>} step */
  async #patiently(step) {
    for (let isRepeated = false; ; isRepeated = true) {
      while (!this.#hasTurn && this.#state !== "cancelled") {
        await new Promise((resolve) => turnEvents.addEventListener("change", resolve, { once: true }));
        this.#show();
      }
      if (this.#state === "cancelled") throw new Error("The upload was cancelled.");
      try {
        const answer = await step(isRepeated);
        this.#trouble = 0;
        return answer;
      } catch (/** @type {any} */ error) {
        if (!error.isPassing) throw error;
        if (this.#state !== "running") continue;
        this.#trouble = error.status + 1;
        this.#show();
        await sleep(RETRY_MS);
      }
    }
  }

  /** Return the id of a folder below the target. It is made if it is missing.
   * @param {string[]} names @returns {Promise<string>} */
  #folder(names) {
    if (!names.length) return Promise.resolve(this.target);
    const key = names.join("/");
    const id = this.#folders.get(key) ?? this.#folder(names.slice(0, -1)).then((parent) => this.#make(parent, names[names.length - 1]));
    this.#folders.set(key, id);
    return id;
  }

  /** @param {string} parent @param {string} file_name @returns {Promise<string>} */
  async #make(parent, file_name) {
    try {
      return (await this.#patiently(() => call("POST", `/files/${parent}/children`, { file_name }))).file_id;
    } catch (/** @type {any} */ error) {
      if (error.code !== "exists") throw error;
      const find = async () => (await this.#listings.get(parent))?.find((folder) => folder.file_name.normalize() === file_name.normalize());
      if (!(await find())) this.#listings.set(parent, this.#patiently(() => subfolders(parent)));
      return (await find())?.file_id ?? Promise.reject(error);
    }
  }

  /** Return whether the file was stored, and not skipped. @param {string} folder @param {File} file */
  async #store(folder, file) {
    const send = (/** @type {string} */ how) => (file.size > WHOLE_BYTES ? this.#inPieces(folder, file, how) : this.#whole(folder, file, how));
    try {
      await send("fail");
    } catch (/** @type {any} */ error) {
      if (error.code !== "exists") throw error;
      const how = await (this.#decision ??= askConflict(file.name));
      if (how === "skip") return this.#giveUp(file), false;
      await send(how);
    }
    return true;
  }

  /** The server may have saved a request whose answer was lost. @param {string} folder @param {File} file @param {string} on_conflict */
  #whole(folder, file, on_conflict) {
    const path = `/files/${folder}/children/${encodeURIComponent(file.name)}?${query({ on_conflict, modified_at: modified(file) })}`;
    return this.#patiently(async (isRepeated) => {
      if (isRepeated && on_conflict === "keep_both" && (await hasArrived(folder, file, true))) return;
      await this.#put(path, file, file, 0).catch(async (error) => {
        if (!(isRepeated && error.code === "exists" && (await hasArrived(folder, file, false)))) throw error;
      });
    });
  }

  /** Replace a shared file, which gives it a new id. @param {string} id @param {File} file */
  #replace(id, file) {
    const isShared = async () => (await get("/shares")).received.some((/** @type {any} */ share) => isLike(share.file, file));
    return this.#patiently(async (isRepeated) => {
      await this.#put(`/files/${id}/content?${query({ modified_at: modified(file) })}`, file, file, 0).catch(async (error) => {
        if (!(isRepeated && [404, 410].includes(error.status) && (await isShared()))) throw error;
      });
      return true;
    });
  }

  /** The pieces outlast an error that can be fixed, and the next attempt goes on with them.
   * @param {string} folder @param {File} file @param {string} on_conflict */
  async #inPieces(folder, file, on_conflict) {
    const plan = await this.#plan(folder, file, on_conflict);
    const path = `/files/upload/${plan.upload_id}`;
    try {
      await this.#sendPieces(path, file, plan);
      await this.#patiently(() => call("POST", `${path}/complete?${query({ on_conflict })}`));
      this.#dropUploadId(file);
    } catch (/** @type {any} */ error) {
      if (error.status === 404 || error instanceof Unreadable) this.#giveUp(file);
      throw error;
    }
  }

  /** Return what the file's unfinished upload lacks, or else begin one.
   * @param {string} folder @param {File} file @param {string} on_conflict */
  async #plan(folder, file, on_conflict) {
    const key = JSON.stringify([session.me.uid, folder, file.name, file.size, file.lastModified]);
    const order = { file_name: file.name, file_size: file.size, parent_folder_id: folder, modified_at: modified(file), on_conflict };
    const earlier = this.#unfinished.get(file)?.id ?? remembered(key);
    const plan = (earlier && (await this.#patiently(() => get(`/files/upload/${earlier}`)).catch((error) => error.status !== 404 && Promise.reject(error))))
      || (await this.#patiently(() => call("POST", "/files/upload/initiate", order)));
    this.#unfinished.set(file, { key, id: plan.upload_id });
    remembered(key, plan.upload_id);
    return plan;
  }

  /** @param {File} file */
  #dropUploadId(file) {
    const known = this.#unfinished.get(file);
    if (known) remembered(known.key, null);
    this.#unfinished.delete(file);
    return known?.id;
  }

  /** @param {File} file */
  #giveUp(file) {
    const id = this.#dropUploadId(file);
    if (id) call("DELETE", `/files/upload/${id}`).catch(() => {}); // otherwise the server ends it after a while
  }

  #giveUpAll() {
    for (const file of this.#unfinished.keys()) this.#giveUp(file);
  }

  /** @param {string} path @param {File} file @param {{chunk_size: number, chunks_needed: number[]}} plan */
  async #sendPieces(path, file, { chunk_size, chunks_needed }) {
    const pieces = chunks_needed.map((index) => file.slice(index * chunk_size, (index + 1) * chunk_size));
    let sent = pieces.reduce((rest, piece) => rest - piece.size, file.size);
    this.#sending.set(file, sent);
    this.#show();
    for (const [at, piece] of pieces.entries()) {
      await this.#patiently(() => this.#put(`${path}/${chunks_needed[at]}`, piece, file, sent));
      sent += piece.size;
    }
  }

  /** Send bytes; `fetch` reports no progress. A file that cannot be read looks like a lost
   * network to the request, so that is tried first.
   * @param {string} path @param {Blob} data @param {File} file @param {number} before */
  async #put(path, data, file, before) {
    await data.slice(0, 1).arrayBuffer().catch(() => Promise.reject(new Unreadable("The file has changed or cannot be read. Upload it again.")));
    if (this.#state !== "running") throw new Refusal(0);
    const request = new XMLHttpRequest();
    request.upload.onprogress = ({ loaded }) => (this.#sending.set(file, before + loaded), this.#show());
    request.open("PUT", API + path);
    this.#requests.set(request, file);
    await new Promise((resolve) => ((request.onloadend = resolve), request.send(data)));
    this.#requests.delete(request);
    if (request.status < 200 || request.status > 299) throw new Refusal(request.status, parsed(request.responseText));
  }
}
