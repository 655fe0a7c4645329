// What the file system has kept: the trash, and the earlier versions of a file.

import { API, folderName, get } from "./api.js";
import { button, closer, dialog, footer, h, sizeText, timeText } from "./dom.js";
import { restore, restoreVersion } from "./jobs.js";
import { list, showCrumbs } from "./list.js";
import { saveFile } from "./viewer.js";

/** @typedef {import("./api.js").Kept} Kept */

/** @type {(kept: Kept) => string} */
const address = (kept) => `${API}/kept/${encodeURIComponent(kept.kept_id)}/download`;

/** @param {string|undefined} under @param {AbortSignal} signal */
export async function showTrash(under, signal) {
  const reload = async () => {
    const { kept, complete } = await get(under ? `/trash?under=${under}` : "/trash", signal);
    list.set(kept.map(rowOf), complete ? "" : "There may be more.");
  };
  showCrumbs(under ? [{ text: folderName(await get(`/files/${under}`, signal)), href: `#/folder/${under}` }, { text: "Trash" }] : [{ text: "Trash" }]);
  list.begin({
    columns: ["Name", "Was in", "Deleted", "Size"], empty: "The trash is empty.", sort: "when", reload,
    open: (kept) => list.reveal(kept.kept_id),
    actions: (kept) => (kept.length ? actions(kept) : []),
  });
  await reload();
}

/** @type {(kept: Kept) => import("./list.js").Row} */
const rowOf = (kept) => ({ key: kept.kept_id, name: kept.file_name, kind: kept.kind, size: kept.size, when: kept.when, detail: `${kept.path.replace(/\/[^/]*$/, "")} · by ${kept.by}`, item: kept });

/** @param {Kept[]} kept */
function actions(kept) {
  const restoring = { label: "Restore", primary: true, run: () => restore(kept) };
  return kept.length === 1 && kept[0].kind === "file" ? [restoring, { label: "Download", run: () => saveFile(address(kept[0])) }] : [restoring];
}

/** @param {import("./api.js").Entry} file */
export async function showVersions(file) {
  const { versions } = await get(`/files/${file.file_id}/versions`);
  const bringBack = (/** @type {Kept} */ kept) => (box.close(), restoreVersion(kept.kept_id, `the version of ${timeText(kept.modified_at)}`));
  const items = versions.map((/** @type {Kept} */ kept) => h("li", { class: "line" },
    h("span", {}, timeText(kept.modified_at), h("small", { class: "quiet" }, `${sizeText(kept.size)} · ${kept.how} ${timeText(kept.when)}${kept.by ? ` by ${kept.by}` : ""}`)),
    h("a", { class: "button", href: address(kept), download: true }, "Download"),
    file.may.includes("remove") && button("Restore", () => bringBack(kept))));
  const content = items.length ? h("ul", { class: "entries" }, items) : h("p", { class: "quiet" }, "This file has no earlier versions.");
  const box = dialog(`Versions of “${file.file_name}”`, content, footer(closer("Close")));
}
