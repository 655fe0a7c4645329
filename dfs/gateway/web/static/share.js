// Sharing: the dialog of one file, and the view of all shares.

import { API, call, get, query, session } from "./api.js";
import { button, byId, closer, dialog, fill, footer, h, save, showingErrors, timeText } from "./dom.js";
import { list, showCrumbs } from "./list.js";
import { upload } from "./upload.js";
import { saveFile } from "./viewer.js";

/** @typedef {import("./api.js").Entry} Entry */
/** @typedef {{share_id: string, file: Entry, maker: string, user: string|null, group: string|null, is_link: boolean,
 *   url: string|null, has_password: boolean, permission: string, expires_at: string|null, message: string}} Share */

const GROUP = "group:";

/** @type {(share: Share) => string} */
const receiver = (share) => (share.is_link ? `Anyone with the link${share.has_password ? " and its password" : ""}` : share.user ?? `Group ${share.group}`);

/** `file_id` names one's own file in a folder that somebody else has shared. @type {(share: Share, file_id?: string) => Promise<void>} */
const end = (share, file_id) => call("DELETE", `/shares/${encodeURIComponent(share.share_id)}${file_id ? `?file_id=${file_id}` : ""}`);

/** @type {(text: string, control: HTMLElement) => HTMLElement} */
const field = (text, control) => h("label", {}, text, control);

/** Return the field for a person or a group, and its suggestions. */
function whoField() {
  const options = h("datalist", { id: "people" });
  const oninput = async () => {
    const { users, groups } = await get(`/people?${query({ q: input.value.replace(GROUP, "") })}`).catch(() => ({ users: [], groups: [] }));
    const names = [...users.map((/** @type {any} */ user) => user.name), ...groups.map((/** @type {any} */ group) => GROUP + group.name)];
    fill(options, names.map((value) => h("option", { value })));
  };
  const input = h("input", { list: "people", required: true, autocomplete: "off", autocapitalize: "none", oninput });
  return [input, options];
}

/** Return a new link, which the server returns only once. Behind a proxy the page knows the address better. @param {string} url */
function newLink(url) {
  const input = h("input", { readonly: true, value: (session.me.public_url ?? location.origin) + url.slice(url.lastIndexOf("/s/")), "aria-label": "Link", onfocus: () => input.select() });
  const copy = button("Copy link", async () => {
    input.select();
    await navigator.clipboard?.writeText(input.value);
    if (navigator.clipboard) copy.textContent = "Copied";
  });
  return [h("div", { class: "line" }, input, copy), h("small", { class: "quiet" }, "Copy the link now. It is not shown again. A link allows no changes.")];
}

/** @param {Entry} file */
export async function showShare(file) {
  const [who, suggestions] = whoField();
  const permission = h("select", {}, h("option", { value: "view" }, "View"), file.may.includes("write") && h("option", { value: "edit" }, "Edit"));
  const [lastDay, password] = [h("input", { type: "date" }), h("input", { type: "password", autocomplete: "new-password" })];
  const message = h("input", { autocomplete: "off" });
  const [link, given] = [h("div"), h("ul", { class: "entries", "aria-label": "Shared with" })];
  const stop = async (/** @type {Share} */ share, /** @type {Element} */ line) => {
    await end(share, share.file.file_id === file.file_id ? undefined : file.file_id);
    if (share.is_link) fill(link);
    line.remove(); // a file that was saved meanwhile has another id, so the shares are not read again
    who.focus();
  };
  const line = (/** @type {Share} */ share, /** @type {boolean} */ isMine) => {
    const until = share.expires_at ? ` until ${timeText(share.expires_at)}` : "";
    const by = isMine ? "" : `, shared by ${share.maker}${share.file.file_id === file.file_id ? "" : ` with the folder “${share.file.file_name}”`}`;
    return h("li", { class: "line" }, h("span", {}, receiver(share), h("small", { class: "quiet" }, `may ${share.permission}${until}${by}`)),
      button("Stop sharing", (/** @type {any} */ event) => stop(share, event.target.parentElement)));
  };
  const refresh = async () => {
    const shares = await get(`/shares?file_id=${file.file_id}`);
    fill(given, shares.given.map((/** @type {Share} */ share) => line(share, true)), (shares.by_others ?? []).map((/** @type {Share} */ share) => line(share, false)));
  };
  const give = async (/** @type {object} */ to) => {
    fill(box.children[box.children.length - 1]);
    const expires_at = lastDay.value ? new Date(`${lastDay.value}T23:59:59`).toISOString() : undefined;
    const { shares } = await call("POST", `/files/${file.file_id}/share`, { permission: permission.value, ...to, expires_at, message: message.value });
    if (shares[0]?.url) fill(link, newLink(shares[0].url)).querySelector("input")?.focus();
    await refresh();
  };
  const onsubmit = async (/** @type {Event} */ event) => {
    event.preventDefault();
    const name = who.value.trim();
    await give(name.startsWith(GROUP) ? { groups: [name.slice(GROUP.length)] } : { users: [name] });
    who.value = "";
  };
  const makeLink = (/** @type {Event} */ event) => (event.preventDefault(), give({ permission: "view", link: password.value ? { password: password.value } : true }));
  const box = dialog(`Share “${file.file_name}”`,
    h("div", { class: "line fields" }, field("Permission", permission), field("Last day (optional)", lastDay)),
    h("div", { class: "line fields" }, field("Message (optional)", message)),
    h("form", { class: "line fields", onsubmit }, field("Person or group", who), suggestions, h("button", { class: "primary" }, "Share")),
    h("form", { class: "line fields", onsubmit: makeLink }, field("Link password (optional)", password), h("button", {}, "Create link")),
    link, given, footer(closer("Close")));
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
    detail: `${isMine ? `To: ${receiver(share)}${share.maker === session.me.name ? "" : `, by ${share.maker}`}` : `From: ${share.maker}`} (${share.permission})${share.message ? `: ${share.message}` : ""}`, item: { ...share, isMine },
  });
  const reload = async () => {
    const { given, received, by_others = [] } = await get("/shares", signal);
    list.set([...received.map((/** @type {Share} */ share) => rowOf(share, false)), ...[...given, ...by_others].map((/** @type {Share} */ share) => rowOf(share, true))]);
  };
  const endAll = async (/** @type {Share[]} */ shares) => {
    for (const share of shares) await end(share);
    await reload();
  };
  /** @type {(shares: any[]) => any[]} */
  const actions = (shares) => [
    shares.length === 1 && { label: "Download", run: () => (shares[0].file.kind === "file" ? saveFile : save)(`${API}/files/${shares[0].file.file_id}/download`) },
    shares.length === 1 && !shares[0].isMine && shares[0].file.kind === "file" && shares[0].file.may.includes("write") && { label: "Upload new version", run: () => pickVersion(shares[0].file) },
    shares.length && shares.every((share) => share.isMine) && { label: "Stop sharing", run: () => endAll(shares) },
  ].filter(Boolean);
  showCrumbs([{ text: "Shared" }]);
  list.begin({ columns: ["Name", "Shared", "Modified", "Size"], empty: "Nothing is shared by you or with you.", open: (share) => open(share.file), actions, reload });
  await reload();
}
