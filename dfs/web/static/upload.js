// Uploads: what was dropped or picked, its folders, its pieces, and going on after a break.

import { API, Refusal, call, get, parsed, query, session, sleep, subfolders } from "./api.js";
import { Note, askConflict, button, counted, failures, h, sizeText } from "./dom.js";
import { list } from "./list.js";

/** @typedef {{folders: string[], file?: File, error?: Error}} Item  A file or a folder, below the target. */

const WHOLE_BYTES = 4 << 20; // a larger file goes in pieces
const AT_ONCE = 3;
const RETRY_MS = 2000;
const UPLOADS_REMEMBERED = 50;

/** Batches take turns, so that they leave connections for browsing. */
let turn = Promise.resolve();

/** @param {string} folderId @param {Item[]} items */
export function upload(folderId, items) {
  if (!items.length) return;
  const batch = new Batch(folderId, items);
  session.uploads++;
  const done = turn.then(() => batch.run()).finally(() => session.uploads--);
  turn = done.catch(() => {}); // the caller tells the error
  return done.then(() => list.view.reload?.());
}

/** @type {(files: FileList) => Item[]} */
export const picked = (files) => [...files].map((file) => ({ folders: file.webkitRelativePath.split("/").slice(0, -1), file }));

/** @param {DataTransfer} transfer @returns {Promise<Item[]>} */
export async function dropped(transfer) {
  const roots = [...transfer.items].filter((item) => item.kind === "file").map((item) => ({ entry: item.webkitGetAsEntry(), file: item.getAsFile() }));
  const items = /** @type {Item[]} */ ([]);
  for (const { entry, file } of roots) {
    if (entry?.isDirectory) await walk(entry, [], items);
    else if (file) items.push({ folders: [], file });
  }
  return items;
}

/** A reader gives 100 entries at a time. @param {any} entry @param {string[]} above @param {Item[]} items */
async function walk(entry, above, items) {
  const folders = [...above, entry.name];
  try {
    if (entry.isFile) return void items.push({ folders: above, file: await new Promise((...ends) => entry.file(...ends)) });
    items.push({ folders });
    const reader = entry.createReader();
    for (let some; (some = await new Promise((...ends) => reader.readEntries(...ends))).length; ) {
      for (const child of some) await walk(child, folders, items);
    }
  } catch (/** @type {any} */ error) {
    items.push({ folders, error });
  }
}

/** Return the id of the unfinished upload of a file. With `id`, note it first; null forgets it.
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

/** What the user has dropped or picked at once. */
class Batch {
  /** @type {Map<string, Promise<string>>} */ #folders = new Map();
  /** @type {Map<string, Promise<import("./api.js").Entry[]>>} */ #listings = new Map();
  /** @type {Set<XMLHttpRequest>} */ #requests = new Set();
  /** @type {Map<File, number>} */ #sending = new Map();
  /** @type {Promise<string>|null} */ #decision = null;
  /** @type {string[]} */ #failed = [];
  #counts = { uploaded: 0, skipped: 0, bytes: 0 };
  #state = "running";
  #trouble = 0; // the status that is waited out, plus one
  #text = h("span", { "aria-live": "off" });
  #bar = h("progress", { "aria-label": "Upload progress", value: 0 });
  #login = h("a", { href: "/login", target: "_blank", hidden: true }, "Log in again");
  #pause = button("Pause", () => this.#become(this.#state === "paused" ? "running" : "paused"));
  #note = new Note().show(this.#text, this.#login, this.#pause, button("Cancel", () => this.#become("cancelled")), this.#bar);

  /** @param {string} target @param {Item[]} items */
  constructor(target, items) {
    this.target = target;
    this.items = items;
    this.files = items.filter((item) => item.file).length;
    this.bytes = items.reduce((sum, item) => sum + (item.file?.size ?? 0), 0);
    this.#show();
  }

  async run() {
    const queue = this.items.values();
    const work = async () => {
      for (const item of queue) if (this.#state !== "cancelled") await this.#take(item);
    };
    await Promise.all(Array.from({ length: AT_ONCE }, work));
    const { uploaded, skipped } = this.#counts;
    const text = h("span", {}, `Uploaded ${counted(uploaded, "file")}${skipped ? `, skipped ${skipped}` : ""}${this.#state === "cancelled" ? ", then cancelled" : ""}.`);
    if (this.#failed.length) this.#note.keep(text, failures(this.#failed));
    else this.#note.end(text);
  }

  /** @param {string} state */
  #become(state) {
    if (this.#state !== "cancelled") this.#state = state;
    this.#pause.textContent = state === "paused" ? "Resume" : "Pause";
    if (state !== "running") for (const request of this.#requests) request.abort();
    this.#show();
  }

  #show() {
    const bytes = [...this.#sending.values()].reduce((sum, sent) => sum + sent, this.#counts.bytes);
    const doing = this.#state === "paused" ? "Paused" : this.#trouble ? "Waiting for the server" : "Uploading";
    this.#text.textContent = `${doing}: ${this.#counts.uploaded} of ${counted(this.files, "file")}, ${sizeText(bytes)} of ${sizeText(this.bytes)}`;
    this.#bar.value = bytes / (this.bytes || 1);
    this.#login.hidden = this.#trouble !== 401 + 1;
  }

  /** @param {Item} item */
  async #take({ folders, file, error }) {
    try {
      if (error) throw error;
      const folder = await this.#folder(folders);
      if (file) this.#counts[(await this.#store(folder, file)) ? "uploaded" : "skipped"]++;
    } catch (/** @type {any} */ failure) {
      if (this.#state !== "cancelled") this.#failed.push(`${[...folders, file?.name ?? ""].join("/")}: ${failure.message}`);
    }
    if (file) (this.#sending.delete(file), (this.#counts.bytes += file.size));
    this.#show();
  }

  /** Repeat a step until the network and the user let it through. @param {() => Promise<any>} step */
  async #patiently(step) {
    for (;;) {
      while (this.#state === "paused") await sleep(200);
      if (this.#state === "cancelled") throw new Error("The upload was cancelled.");
      try {
        const answer = await step();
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
      const find = async () => (await this.#listings.get(parent))?.find((folder) => folder.file_name === file_name);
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
      if (how === "skip") return false;
      await send(how);
    }
    return true;
  }

  /** @param {string} folder @param {File} file @param {string} on_conflict */
  #whole(folder, file, on_conflict) {
    const options = query({ on_conflict, modified_at: new Date(file.lastModified).toISOString() });
    return this.#patiently(() => this.#put(`/files/${folder}/children/${encodeURIComponent(file.name)}?${options}`, file, file, 0));
  }

  /** @param {string} folder @param {File} file @param {string} on_conflict */
  async #inPieces(folder, file, on_conflict) {
    const key = JSON.stringify([session.me.uid, folder, file.name, file.size, file.lastModified, on_conflict]);
    const order = { file_name: file.name, file_size: file.size, parent_folder_id: folder, modified_at: new Date(file.lastModified).toISOString(), on_conflict };
    const earlier = remembered(key);
    const plan = (earlier && (await this.#patiently(() => get(`/files/upload/${earlier}`)).catch(() => null)))
      || (await this.#patiently(() => call("POST", "/files/upload/initiate", order)));
    const path = `/files/upload/${plan.upload_id}`;
    remembered(key, plan.upload_id);
    try {
      await this.#sendPieces(path, file, plan);
      await this.#patiently(() => call("POST", `${path}/complete`));
    } catch (error) {
      call("DELETE", path).catch(() => {}); // otherwise the server ends it after a while
      throw error;
    } finally {
      remembered(key, null);
    }
  }

  /** @param {string} path @param {File} file @param {{chunk_size: number, chunks_needed: number[]}} plan */
  async #sendPieces(path, file, { chunk_size, chunks_needed }) {
    const pieces = chunks_needed.map((index) => file.slice(index * chunk_size, (index + 1) * chunk_size));
    let sent = pieces.reduce((rest, piece) => rest - piece.size, file.size);
    for (const [at, piece] of pieces.entries()) {
      await this.#patiently(() => this.#put(`${path}/${chunks_needed[at]}`, piece, file, sent));
      sent += piece.size;
    }
  }

  /** Send bytes; `fetch` would tell no progress. A file that cannot be read looks like a lost
   * network to the request, so that is tried first.
   * @param {string} path @param {Blob} data @param {File} file @param {number} before */
  async #put(path, data, file, before) {
    await data.slice(0, 1).arrayBuffer().catch(() => Promise.reject(new Error("The file has changed or cannot be read. Upload it again.")));
    if (this.#state !== "running") throw new Refusal(0);
    const request = new XMLHttpRequest();
    request.upload.onprogress = ({ loaded }) => (this.#sending.set(file, before + loaded), this.#show());
    request.open("PUT", API + path);
    this.#requests.add(request);
    await new Promise((resolve) => ((request.onloadend = resolve), request.send(data)));
    this.#requests.delete(request);
    if (request.status < 200 || request.status > 299) throw new Refusal(request.status, parsed(request.responseText));
  }
}
