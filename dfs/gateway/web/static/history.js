// What the file system has kept: the trash, and the earlier versions of a file.

import { API, call, folderName, get } from "./api.js";
import { Note, ask, button, closer, counted, dialog, footer, h, sizeText, timeText } from "./dom.js";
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
    actions: (kept) => (kept.length ? actions(kept) : list.rows.size ? [{ label: "Empty the trash", run: () => empty(under) }] : []),
  });
  await reload();
}

/** @type {(kept: Kept) => import("./list.js").Row} */
const rowOf = (kept) => ({ key: kept.kept_id, name: kept.file_name, kind: kept.kind, size: kept.size, when: kept.when, detail: `${kept.path.replace(/\/[^/]*$/, "")} · by ${kept.by}`, item: kept });

/** @param {Kept[]} kept */
function actions(kept) {
  const restoring = { label: "Restore", primary: true, run: () => restore(kept) };
  const downloading = kept.length === 1 && kept[0].kind === "file" ? [{ label: "Download", run: () => saveFile(address(kept[0])) }] : [];
  return [restoring, ...downloading, { label: "Delete for good", key: "Delete", run: () => purge(kept) }];
}

/** @type {(what: string) => Promise<boolean>} */
const isMeant = async (what) =>
  (await ask("Delete for good?", `${what} cannot be restored from the trash afterwards. Snapshots keep what they have.`, { cancel: "Cancel", delete: "Delete for good" })) === "delete";

/** @param {Kept[]} kept */
async function purge(kept) {
  if (!(await isMeant(kept.length === 1 ? `“${kept[0].file_name}”` : counted(kept.length)))) return;
  const note = new Note();
  try {
    for (const [done, one] of kept.entries()) {
      note.show(h("span", {}, "Deleting…"), h("progress", { "aria-label": "Progress", value: done / kept.length }));
      await call("DELETE", `/kept/${encodeURIComponent(one.kept_id)}`);
    }
  } finally {
    note.close();
    await list.view.reload?.();
  }
}

/** @param {string|undefined} under */
async function empty(under) {
  if (!(await isMeant("Everything here"))) return;
  const note = new Note().show(h("span", {}, "Emptying the trash…"), h("progress", { "aria-label": "Progress" }));
  let last = { purged: 1, refused: 0, complete: false };
  try {
    while (!last.complete && last.purged) last = await call("DELETE", under ? `/trash?under=${under}` : "/trash");
  } finally {
    note.close();
    await list.view.reload?.();
  }
  if (last.refused) new Note().end(h("span", {}, `${counted(last.refused)} stay. Only their folders' owners can delete them for good.`));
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
