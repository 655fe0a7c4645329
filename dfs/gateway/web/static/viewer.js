// Shows one file over the list: a picture, a PDF, sound, video, an office file, Markdown or text.

import { API, Refusal, get } from "./api.js";
import { showComments } from "./comments.js";
import { button, closer, dialog, fill, h, printable, save, sizeText } from "./dom.js";
import { showEditor } from "./editor.js";
import { hasThumbnail, thumbnail } from "./pictures.js";
import { built } from "./preview.js";
import { onSwipe } from "./swipe.js";

/** @typedef {import("./api.js").Entry} Entry */

const TEXT_BYTES = 512 << 10;
const EDITED_BYTES = 1 << 20;
const ORIGINAL_BYTES = 300e3; // a larger picture is shown by a preview
const DOCUMENTS = /\.(doc[xm]?|dot[xm]|xls[xm]?|xlt[xm]|ppt[xm]?|ppsx?|potx|od[tspg]|ot[tsp]|rtf|epub|eml|msg|mht|mhtml)$/i;
const TEXTS = /^[^.]*$|\.(txt|md|markdown|rst|org|tex|csv|tsv|log|json|ya?ml|toml|ini|conf|cfg|xml|html?|css|js|ts|py|sh|c|h|cpp|rs|go|java|sql)$/i;
const PLAIN_PICTURES = /^image\/(png|jpeg|gif|webp|avif|bmp|svg\+xml)$/;

/** Return the address if the present entry of the browser's history is the viewer's. Back from there closes it. */
const viewerEntry = () => history.state?.viewer && location.href;
let left = viewerEntry();

addEventListener("popstate", () => {
  const box = /** @type {HTMLDialogElement|null} */ (document.querySelector("dialog.viewer[open]"));
  if (box) box.close();
  else if (left === location.href && !viewerEntry()) history.back(); // the viewer was closed before, so this step has changed nothing
  left = viewerEntry();
});

/** @type {(file: Entry) => boolean} */
export const isEditable = (file) =>
  file.kind === "file" && file.may.includes("write") && file.size <= EDITED_BYTES && (file.type.startsWith("text/") || TEXTS.test(file.file_name));

/** Return the address by which a picture is shown. An animation needs its original. @param {Entry} file */
function pictureSource(file) {
  const isOriginal = PLAIN_PICTURES.test(file.type) && (file.size <= ORIGINAL_BYTES || file.type === "image/gif" || !hasThumbnail(file));
  return isOriginal ? `${API}/files/${file.file_id}/download?inline` : thumbnail(file, Math.max(innerWidth, innerHeight) * devicePixelRatio > 1280 ? 2048 : 1280);
}

/** Download a file. The browser would not show why the server refuses it. @param {string} href */
export async function saveFile(href) {
  const response = await fetch(href, { headers: { Range: "bytes=0-0" }, cache: "no-store" }).catch(() => Promise.reject(new Refusal(0)));
  if (!response.ok && response.status !== 416) throw new Refusal(response.status, await response.json().catch(() => null));
  await response.body?.cancel();
  save(href);
}

/** @param {Entry} file @param {Entry[]} neighbours the files that the arrows lead to */
export function showFile(file, neighbours) {
  let at = neighbours.indexOf(file);
  const [stage, link] = [h("div", { class: "stage", tabindex: 0, autofocus: true }), h("a", { class: "button", download: true }, "Download")];
  const show = async (/** @type {Entry} */ next) => {
    file = next;
    box.ariaLabel = box.children[0].textContent = printable(next.file_name);
    link.href = `${API}/files/${next.file_id}/download`;
    edit.hidden = !isEditable(next);
    fill(stage);
    const content = await contentOf(next).catch((error) => h("p", { class: "error" }, error.message));
    if (file === next) fill(stage, content);
    const following = hasMore && neighbours[(at + 1) % neighbours.length];
    if (following && hasThumbnail(following)) content.addEventListener("load", () => h("img", { src: pictureSource(following) }));
  };
  const edit = button("Edit", () => (box.close(), showEditor(file)));
  const hasMore = at >= 0 && neighbours.length > 1;
  const step = (/** @type {number} */ by) => hasMore && show(neighbours[(at = (at + by + neighbours.length) % neighbours.length)]);
  const arrows = hasMore ? [button("‹", () => step(-1), { "aria-label": "Previous" }), button("›", () => step(1), { "aria-label": "Next" })] : [];
  const box = dialog(file.file_name, h("div", { class: "line" }, arrows, edit, button("Comments", () => showComments(file)), link, closer("Close")), stage);
  onSwipe(stage, step);
  box.classList.add("viewer");
  if (!viewerEntry()) history.pushState({ viewer: true }, "");
  left = viewerEntry();
  box.addEventListener("keydown", ({ key, target }) => {
    if (!(target instanceof HTMLMediaElement) && ["ArrowLeft", "ArrowRight"].includes(key)) step(key === "ArrowLeft" ? -1 : 1);
  });
  show(file);
}

/** @param {Entry} file @returns {Promise<HTMLElement>} */
async function contentOf(file) {
  const [path, family] = [`/files/${file.file_id}`, file.type.split("/")[0]];
  const src = `${API}${path}/download?inline`;
  const onerror = (/** @type {any} */ event) => event.target.replaceWith(noPreview(file));
  if (file.kind !== "file") return noPreview(file);
  if (family === "image" || /\.hei[cf]$/i.test(file.file_name)) {
    return h("img", { alt: file.file_name, onerror, src: pictureSource(file) });
  }
  if (family === "audio" || family === "video") return h(family, { src, controls: true, onerror });
  if (file.type === "application/pdf") return h("iframe", { src, title: file.file_name });
  if (DOCUMENTS.test(file.file_name)) {
    const { nodes } = await get(`${path}/document`);
    return h("article", { class: "document" }, h("p", { class: "quiet" }, "This is the text, without layout and pictures."), nodes.map(built));
  }
  const tree = file.type === "text/markdown" && (await get(`${path}/markdown`).catch(() => null));
  return tree ? h("article", {}, tree.nodes.map(built)) : textOf(file, src);
}

/** @type {(file: Entry) => HTMLElement} */
const noPreview = (file) => h("p", { class: "quiet" }, `This file (${sizeText(file.size)}) cannot be shown here. Download it instead.`);

/** Return plain UTF-8 as text, and null for anything else.
 * @param {ArrayBuffer} bytes @param {boolean} stream whether the last letter may be cut */
function asUtf8(bytes, stream) {
  try {
    const text = new TextDecoder("utf-8", { fatal: true }).decode(bytes, { stream });
    return /\0|\x1b\$B/.test(text) ? null : text;
  } catch {
    return null;
  }
}

/** The server finds out other encodings, as it does for the editor and the search. @param {Entry} file @param {string} src */
async function textOf(file, src) {
  const isCut = file.size > TEXT_BYTES;
  const response = await fetch(src, { headers: isCut ? { Range: `bytes=0-${TEXT_BYTES - 1}` } : {} });
  if (!response.ok) throw new Refusal(response.status, await response.json().catch(() => null));
  const text = asUtf8(await response.arrayBuffer(), isCut) ?? (await get(`/files/${file.file_id}/document?as=text`)).nodes[0]?.text;
  if (text === undefined) return noPreview(file);
  return h("article", {}, h("pre", {}, new Text(text)), isCut && h("p", { class: "quiet" }, "This is the beginning. Download the file for the rest."));
}
