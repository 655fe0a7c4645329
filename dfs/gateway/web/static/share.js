// Sharing: the dialog of one file, and the view of all shares.

import { API, call, get, PARTIAL, query, session } from "./api.js";
import { button, byId, closer, counted, dialog, fill, footer, h, save, showingErrors, sizeText, timeText } from "./dom.js";
import { linkTerms, optionFields } from "./link-options.js";
import { list, showCrumbs } from "./list.js";
import { favouriteAction, marker } from "./marks.js";
import { upload } from "./upload.js";
import { saveFile } from "./viewer.js";

/** @typedef {import("./api.js").Entry} Entry */
/** @typedef {{share_id: string, file: Entry, maker: string, user: string|null, group: string|null, is_link: boolean,
 *   url: string|null, has_password: boolean, permission: string, expires_at: string|null, message: string,
 *   maker_full_name?: string, user_full_name?: string, is_suspended?: boolean,
 *   downloads?: number, max_downloads?: number, requests_per_s?: number, bytes_per_s?: number, cache_s?: number,
 *   uploads?: {files: number, bytes: number, max_files: number, max_bytes: number}}} Share */

const GROUP = "group:";
const MARKS_MS = 30000; // for which the marks of shared files are taken to be right
const GIB = 2 ** 30;

const marks = { byId: /** @type {Map<string, string>} */ (new Map()), readAt: -Infinity, show: () => {} };

/** Return the word with which the list marks a shared file. @type {(file: Entry) => string|undefined} */
export const markOf = (file) => [marks.byId.get(file.file_id), file.is_encrypted && "Encrypted", file.is_unavailable && "Unavailable"].filter(Boolean).join(" · ") || undefined;

async function readMarks() {
  marks.readAt = performance.now();
  const { given, by_others = [], teams = [] } = await get("/shares");
  const shares = [...given, ...by_others].filter((share) => !share.is_suspended).sort((a, b) => a.is_link - b.is_link);
  marks.byId = new Map([...teams.map((/** @type {Entry} */ team) => [team.file_id, "Team"]), ...shares.map((share) => [share.file.file_id, share.is_link ? "Link" : "Shared"])]);
  marks.show();
}

/** Have `show` called when the marks have been read. @param {AbortSignal} signal @param {() => void} show */
export function watchShares(signal, show) {
  marks.show = () => signal.aborted || show();
  if (performance.now() > marks.readAt + MARKS_MS) readMarks().catch(() => {});
}

/** People choose their full names, so only the login name tells them apart. @type {(name: string, fullName?: string) => string} */
const person = (name, fullName) => (fullName ? `${fullName} (${name})` : name);

/** @type {(share: Share) => string} */
const maker = (share) => person(share.maker, share.maker_full_name);

/** @type {(share: Share) => string} */
const receiver = (share) => (share.is_link ? `Anyone with the link${share.has_password ? " and its password" : ""}` : share.user ? person(share.user, share.user_full_name) : `Group ${share.group}`);

/** `file_id` names one's own file in a folder that somebody else has shared. @type {(share: Share, file_id?: string) => Promise<void>} */
const end = (share, file_id) => call("DELETE", `/shares/${encodeURIComponent(share.share_id)}${file_id ? `?file_id=${file_id}` : ""}`);

/** @type {(text: string, control: HTMLElement) => HTMLElement} */
const field = (text, control) => h("label", {}, text, control);

/** Return the field for a person or a group, and its suggestions. */
function whoField() {
  const options = h("datalist", { id: "people" });
  const oninput = async () => {
    const { users, groups } = await get(`/people?${query({ q: input.value.replace(GROUP, "") })}`).catch(() => ({ users: [], groups: [] }));
    // Browsers hide a suggestion unless it contains what was typed.
    const label = (/** @type {any} */ { name, full_name = "" }) =>
      [name, full_name].some((one) => one.toLowerCase().includes(input.value.toLowerCase())) ? full_name : `${full_name} (${input.value})`;
    fill(options, users.map((/** @type {any} */ user) => h("option", { value: user.name }, label(user))),
      groups.map((/** @type {any} */ group) => h("option", { value: GROUP + group.name })));
  };
  const input = h("input", { list: "people", required: true, autocomplete: "off", autocapitalize: "none", oninput });
  return [input, options];
}

/** Return a link with its button. Behind a proxy the page knows the address better. @param {string} url */
function linkField(url) {
  const value = (session.me.public_url ?? location.origin) + url.slice(url.lastIndexOf("/s/"));
  const input = h("input", { readonly: true, value, "aria-label": "Link", onfocus: () => input.select() });
  const copy = button("Copy link", async () => {
    input.select();
    await navigator.clipboard?.writeText(input.value);
    if (navigator.clipboard) copy.textContent = "Copied";
  });
  return h("div", { class: "line" }, input, copy);
}

/** @type {(file: Entry, chosen?: string) => HTMLSelectElement} */
const permissionField = (file, chosen = "view") => h("select", {},
  ["View", "Comment", file.may.includes("write") && "Edit"].map((text) => text && h("option", { value: text.toLowerCase(), selected: text.toLowerCase() === chosen }, text)));

/** @type {(input: HTMLInputElement) => string|null} */
const endOfDay = (input) => (input.value ? new Date(`${input.value}T23:59:59`).toISOString() : null);

/** @type {(share: Share) => string} */
function terms({ permission, expires_at, uploads, is_suspended }) {
  if (is_suspended) return "suspended";
  const arrived = uploads ? `, has taken ${counted(uploads.files, "file")} and ${sizeText(uploads.bytes)} of ${sizeText(uploads.max_bytes)}` : "";
  return `may ${permission}${expires_at ? ` until ${timeText(expires_at)}` : ""}${arrived}`;
}

/** Only what the user has touched is sent. @param {Share} share @param {(changed: Share) => Promise<void>} done */
function change(share, done) {
  const permission = permissionField(share.file, share.permission);
  const lastDay = h("input", { type: "date", value: share.expires_at && new Date(share.expires_at).toLocaleDateString("sv") });
  const [password, dropping] = [h("input", { type: "password", autocomplete: "new-password" }), h("input", { type: "checkbox" })];
  const [files, size] = [share.uploads?.max_files, +((share.uploads?.max_bytes ?? 0) / GIB).toPrecision(4)].map((value, at) => h("input", { type: "number", value, min: at ? 0 : 1, step: at ? "any" : 1, required: true }));
  const options = optionFields(share);
  const onsubmit = async (/** @type {Event} */ event) => {
    event.preventDefault();
    const changed = await call("PATCH", `/shares/${share.share_id}`, {
      permission: share.is_link ? undefined : permission.value,
      expires_at: lastDay.value === lastDay.defaultValue ? undefined : endOfDay(lastDay),
      password: dropping.checked ? null : password.value || undefined,
      ...options.changed(),
      ...(share.uploads && { max_files: +files.value, max_bytes: size.value === size.defaultValue ? undefined : Math.round(size.value * GIB) }),
    });
    box.close();
    await done(changed);
  };
  const box = dialog(receiver(share), h("form", { onsubmit }, !share.is_link && field("Permission", permission), field("Last day (optional)", lastDay),
    share.is_link && field("New password (optional)", password), share.has_password && h("label", {}, dropping, " Remove the password"),
    share.uploads && h("div", { class: "line fields" }, field("Files at most", files), field("GiB at most", size)),
    share.is_link && options.fields,
    footer(closer(), h("button", { class: "primary" }, "Save"))));
}

/** @param {Entry} file */
export async function showShare(file) {
  const [[who, suggestions], permission] = [whoField(), permissionField(file)];
  const [lastDay, password] = [h("input", { type: "date" }), h("input", { type: "password", autocomplete: "new-password" })];
  const [message, given] = [h("input", { autocomplete: "off" }), h("ul", { class: "entries", "aria-label": "Shared with" })];
  // A save gives a file another id. All other shares here are those of folders above it.
  const isOwn = (/** @type {Share} */ share) => share.file.kind !== "folder" || share.file.file_id === file.file_id;
  const stop = async (/** @type {Share} */ share, /** @type {Element} */ line) => {
    await end(share, isOwn(share) ? undefined : file.file_id);
    line.remove();
    who.focus();
  };
  const line = (/** @type {Share} */ share, /** @type {boolean} */ isMine) => {
    const by = isMine ? "" : `, shared by ${maker(share)}${isOwn(share) ? "" : ` with the folder “${share.file.file_name}”`}`;
    return h("li", { "data-id": share.share_id },
      h("div", { class: "line" }, h("span", {}, receiver(share), h("small", { class: "quiet" }, terms(share), linkTerms(share), by, share.message && ` · ${share.message}`)),
        isMine && button("Change", () => change(share, async (changed) => (await refresh(changed.file), who.focus()))),
        button("Stop sharing", (/** @type {any} */ event) => stop(share, event.target.closest("li")))),
      share.url && linkField(share.url));
  };
  /** @type {Share[]} */ let mine = [];
  const refresh = async (latest = file) => {
    file = latest;
    const shares = await get(`/shares?file_id=${file.file_id}`);
    mine = shares.given;
    fill(given, shares.given.map((/** @type {Share} */ share) => line(share, true)), (shares.by_others ?? []).map((/** @type {Share} */ share) => line(share, false)));
  };
  const give = async (/** @type {object} */ to) => {
    fill(box.children[box.children.length - 1]);
    const { shares } = await call("POST", `/files/${file.file_id}/share`, { permission: permission.value, ...to, expires_at: endOfDay(lastDay), message: message.value });
    await refresh(shares[0].file);
    given.querySelector(`[data-id="${shares[0].share_id}"] input`)?.focus();
  };
  const onsubmit = async (/** @type {Event} */ event) => {
    event.preventDefault();
    const name = who.value.trim();
    const old = mine.filter((share) => name === (share.group ? GROUP + share.group : share.user));
    await give(name.startsWith(GROUP) ? { groups: [name.slice(GROUP.length)] } : { users: [name] });
    for (const share of old) await end(share).catch((error) => error.status === 404 || Promise.reject(error)); // or the stronger one would count
    if (old.length) await refresh();
    who.value = "";
  };
  const makeLink = (/** @type {any} */ event) =>
    (event.preventDefault(), give({ permission: event.submitter?.value || "view", link: password.value ? { password: password.value } : true }));
  const takesUploads = file.kind === "folder" && file.may.includes("write");
  const box = dialog(`Share “${file.file_name}”`,
    h("div", { class: "line fields" }, field("Permission", permission), field("Last day (optional)", lastDay)),
    h("div", { class: "line fields" }, field("Message (optional)", message)),
    h("form", { class: "line fields", onsubmit }, field("Person or group", who), suggestions, h("button", { class: "primary" }, "Share")),
    h("form", { class: "line fields links", onsubmit: makeLink }, field("Link password (optional)", password), h("button", {}, "Create link"),
      takesUploads && h("button", { value: "upload", title: "Others can send files into this folder, and see nothing of it" }, "Request files")),
    given, footer(closer("Close")));
  box.addEventListener("close", () => readMarks().catch(() => {}));
  who.focus();
  await refresh();
}

/** Ask for the file that replaces one which is shared without its folder. @param {Entry} old */
function pickVersion(old) {
  const input = byId("pick-version");
  input.onchange = showingErrors(() => {
    const items = [...input.files].map((file) => ({ folders: [], file, replaces: old.file_id }));
    input.value = "";
    return upload("", items);
  });
  input.click();
}

/** @param {AbortSignal} signal @param {(file: Entry) => void} open */
export async function showShares(signal, open) {
  const rowOf = (/** @type {Share} */ share, /** @type {boolean} */ isMine) => ({
    key: `${isMine}/${share.share_id}`, name: share.file.file_name, kind: share.file.kind, type: share.file.type, size: share.file.size, when: share.file.modified_at,
    detail: `${share.is_suspended ? "Suspended. " : ""}${share.file.is_unavailable ? "Unavailable. " : ""}${isMine ? `To: ${receiver(share)}${share.maker === session.me.name ? "" : `, by ${maker(share)}`}` : `From: ${maker(share)}`} (${share.permission})${share.message ? `: ${share.message}` : ""}`, item: { ...share, isMine },
  });
  const reload = async () => {
    const { given, received, by_others = [], teams = [], is_partial } = await get("/shares", signal);
    const teamRow = (/** @type {Entry} */ file) => ({ ...rowOf(/** @type {any} */ ({ share_id: file.file_id, file }), false), detail: "Team folder" });
    marks.readAt = -Infinity;
    list.set([...teams.map(teamRow), ...received.map((/** @type {Share} */ share) => rowOf(share, false)), ...[...given, ...by_others].map((/** @type {Share} */ share) => rowOf(share, true))], is_partial ? PARTIAL : "");
  };
  const endAll = async (/** @type {Share[]} */ shares) => {
    for (const share of shares) await end(share);
    await reload();
  };
  /** @type {(shares: any[]) => any[]} */
  const actions = (shares) => [
    shares.length === 1 && { label: "Download", run: () => (shares[0].file.kind === "file" ? saveFile : save)(`${API}/files/${shares[0].file.file_id}/download`) },
    shares.length === 1 && !shares[0].isMine && shares[0].file.kind === "file" && shares[0].file.may.includes("write") && { label: "Upload new version", run: () => pickVersion(shares[0].file) },
    shares.length === 1 && shares[0].isMine && shares[0].maker === session.me.name && { label: "Change", run: () => change(shares[0], reload) },
    shares.length === 1 && shares[0].isMine && shares[0].file.may.includes("share") && { label: "Share", run: () => showShare(shares[0].file) },
    shares.length && favouriteAction(shares.map((share) => share.file)),
    shares.length && shares.every((share) => share.isMine) && { label: "Stop sharing", run: () => endAll(shares) },
  ].filter(Boolean);
  showCrumbs([{ text: "Shared" }]);
  list.begin({ columns: ["Name", "Shared", "Modified", "Size"], hasLongDetail: true, empty: "Nothing is shared by you or with you.", open: (share) => open(share.file), actions, reload, drawn: marker(signal) });
  await reload();
}
