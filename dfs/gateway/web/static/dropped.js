// Lists the files and folders that were dropped on a page.

/** @typedef {import("./upload.js").Item} Item */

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
