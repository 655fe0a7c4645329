// The calls of the REST interface, and the shapes of their answers.

/** @typedef {{file_id: string, parent_folder_id: string|null, file_name: string, path: string, kind: string,
 *   size: number, modified_at: string, owner: string, may: string[], etag: string, type: string, owner_full_name?: string, is_encrypted?: boolean,
 *   is_unavailable?: boolean}} Entry */
/** @typedef {{kept_id: string, file_name: string, path: string, kind: string, size: number, when: string,
 *   by: string, how: string, modified_at: string}} Kept */

/** The remark under a list that `is_partial`. */
export const PARTIAL = "Some servers do not answer just now, so something may be missing.";

/** The path below which the gateway runs; "" for none. */
export const BASE = new URL(import.meta.url).pathname.split("/").slice(0, -3).join("/");
export const API = `${BASE}/api/v1`;
const PAGE = 5000;

/** Who is logged in, and how many batches of uploads and editors leaving the page would end. */
export const session = { me: /** @type {any} */ (null), uploads: 0, editors: 0 };

/** What a status means if the answer is not the gateway's. @type {Record<number, string>} */
const DEFAULT_MESSAGES = {
  0: "The server cannot be reached. Check the network.",
  413: "The proxy in front of the server does not take that much at once. Ask the administrator to raise its limit (client_max_body_size in nginx).",
};

/** A refused request. Status 0 stands for a lost network. */
export class Refusal extends Error {
  /** @param {number} status @param {{code?: string, message?: string, help?: string, file_id?: string}|null} [body] */
  constructor(status, body) {
    const plain = DEFAULT_MESSAGES[status] ?? `The server answered with status ${status}.`;
    const help = body?.code === "unauthenticated" ? "Log in again in another tab, and go on here." : body?.help;
    super(body?.message ? `${body.message} ${help ?? ""}` : plain);
    this.status = status;
    this.code = body?.code;
    this.fileId = body?.file_id; // of the file that has replaced the one that was named
    this.isPassing = [0, 401, 408, 429, 502, 503, 504].includes(status);
  }
}

/** Whether leaving the page would end uploads, or drop what somebody has typed. */
function isAtWork() {
  const fields = /** @type {NodeListOf<HTMLInputElement>} */ (document.querySelectorAll("dialog[open] :is(textarea, input:not([type], [readonly]))"));
  return session.uploads || session.editors || [...fields].some((field) => field.value !== field.defaultValue);
}

const FILE_ID = /(^\/files\/|[?&]file_id=)\d+/;

/** A save gives a file another id, so a request that names the old one is repeated with the new one.
 * @param {string} method @param {string} path @param {object} [body] @param {AbortSignal} [signal] @returns {Promise<any>} */
export async function call(method, path, body, signal) {
  const headers = body && { "Content-Type": "application/json" };
  const lost = () => Promise.reject(signal?.aborted ? signal.reason : new Refusal(0));
  const response = await fetch(API + path, { method, headers, body: JSON.stringify(body), signal }).catch(lost);
  const text = await response.text().catch(lost);
  signal?.throwIfAborted();
  if (response.status === 401 && !isAtWork()) location.assign(`${BASE}/login${location.hash}`);
  if (response.ok) return parsed(text);
  const refusal = new Refusal(response.status, parsed(text));
  const renewed = refusal.code === "replaced" ? path.replace(FILE_ID, (_, start) => start + refusal.fileId) : path;
  if (renewed === path) throw refusal;
  return call(method, renewed, body, signal);
}

/** @param {string} text */
export function parsed(text) {
  try {
    return JSON.parse(text);
  } catch {
    return null; // no body, or a proxy's page
  }
}

/** @type {(path: string, signal?: AbortSignal) => Promise<any>} */
export const get = (path, signal) => call("GET", path, undefined, signal);

/** @type {(values: Record<string, any>) => string} */
export const query = (values) =>
  Object.entries(values).filter(([, value]) => value).map(([name, value]) => `${name}=${encodeURIComponent(value)}`).join("&");

/** @type {(ms: number) => Promise<void>} */
export const sleep = (ms) => new Promise((resolve) => setTimeout(resolve, ms));

/** Yield a folder's entries page by page. `onMassChange` gets the time at which one began there.
 * @param {string} id @param {AbortSignal} [signal] @param {(time: string) => void} [onMassChange]
 * @returns {AsyncGenerator<Entry[]>} */
export async function* children(id, signal, onMassChange) {
  for (let after = ""; after !== null; ) {
    const page = await get(`/files/${id}/children?limit=${after ? PAGE : PAGE / 10}${after && `&after=${after}`}`, signal);
    if (page.mass_change_at) onMassChange?.(page.mass_change_at);
    yield page.files;
    after = page.next ?? null;
  }
}

/** @param {string} id @returns {Promise<Entry[]>} */
export async function subfolders(id) {
  const found = [];
  for await (const page of children(id)) found.push(...page.filter((file) => file.kind === "folder"));
  return found;
}

/** Return a folder's entries from this name on, in the order of bytes.
 * @param {string} id @param {string} name @param {number} limit @returns {Promise<Entry[]>} */
export async function childrenFrom(id, name, limit) {
  const before = [...new TextEncoder().encode(name), 0xff]; // no name in UTF-8 lies between this and `name`
  before[before.length - 2]--;
  const after = before.map((byte) => `%${byte.toString(16).padStart(2, "0")}`).join("");
  return (await get(`/files/${id}/children?limit=${limit}&after=${after}`)).files;
}

/** Return the folders from the highest one down to this one.
 * @param {string} id @param {AbortSignal} [signal] @returns {Promise<Entry[]>} */
export async function trail(id, signal) {
  const [{ folders }, folder] = await Promise.all([get(`/files/${id}/ancestors`, signal), get(`/files/${id}`, signal)]);
  return [...folders, folder];
}

/** Return a file as it is now. A save gives it another id. @type {(id: string, signal?: AbortSignal) => Promise<Entry>} */
export const present = (id, signal) => get(`/files/${id}`, signal);

/** Return the id of the folder in which the user begins. @returns {Promise<string>} */
export const homeId = async () => session.me.home_folder_id ?? (await get("/files?path=/")).file_id;

/** @type {(folder: Entry) => string} */
export const folderName = (folder) => (folder.file_id === session.me.home_folder_id ? "My files" : folder.file_name || "All files");
