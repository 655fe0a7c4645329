// Copy, move, delete, restore and zip: the jobs, their progress, and how each is undone.

import { call, folderName, get, homeId, session, sleep, subfolders, trail } from "./api.js";
import { Note, askConflict, button, closer, counted, dialog, failures, fill, footer, h, save, telling } from "./dom.js";
import { list } from "./list.js";

/** @typedef {import("./api.js").Entry} Entry */
/** @typedef {{do: string, files: string[], to?: string, on_conflict?: string}} Order */

/** @type {Record<string, string[]>} */
const WORDS = { copy: ["Copying", "Copied"], move: ["Moving", "Moved"], delete: ["Deleting", "Deleted"], restore: ["Restoring", "Restored"], zip: ["Packing", "Packed"] };
const JOB_FILES = 10000; // the most that one job may name
const RETRIES = 20;
const FOLDERS_SHOWN = 1000;

/** Return a random UUID. `crypto.randomUUID` is missing without HTTPS. */
const uuid = () => "xxxxxxxx-xxxx-4xxx-8xxx-xxxxxxxxxxxx".replace(/x/g, () => (crypto.getRandomValues(new Uint8Array(1))[0] % 16).toString(16));

/** Run a job to its end, and return it. @param {Order} order @param {Note} note */
async function finished(order, note) {
  const [path, bar] = [`/jobs/${uuid()}`, h("progress", { "aria-label": "Progress" })];
  note.show(h("span", {}, `${WORDS[order.do][0]} ${counted(order.files.length)}…`), button("Stop", () => call("DELETE", path)), bar);
  let job = null;
  for (let round = 1, failed = 0; !job || job.state === "running"; round++) {
    try {
      job = await (job ? get(path) : call("PUT", path, order));
      failed = 0;
      if (job.of) bar.value = job.done / job.of;
    } catch (/** @type {any} */ error) {
      if (!error.isPassing || ++failed > RETRIES) throw error;
    }
    if (!job || job.state === "running") await sleep(Math.min(100 * round, 1000));
  }
  return job;
}

/** Run as many jobs as the files need, and return them as one. @param {Order} order @param {Note} note @returns {Promise<any>} */
async function inParts(order, note) {
  const job = await finished({ ...order, files: order.files.slice(0, JOB_FILES) }, note);
  if (order.files.length <= JOB_FILES || job.state !== "done") return job;
  const rest = await inParts({ ...order, files: order.files.slice(JOB_FILES) }, note);
  return { ...rest, failed: job.failed.concat(rest.failed), results: job.results.concat(rest.results) };
}

/** Run a job, and then once more for the names that exist, as the user decides.
 * @param {Order} order @param {Note} note */
async function settled(order, note) {
  const job = await inParts(order, note);
  const clashes = job.failed.filter((/** @type {any} */ each) => each.code === "exists");
  if (!clashes.length || job.state !== "done") return job;
  const on_conflict = await askConflict(clashes[0].file_name);
  const failed = job.failed.filter((/** @type {any} */ each) => each.code !== "exists");
  if (on_conflict === "skip") return { ...job, failed };
  const more = await inParts({ ...order, files: clashes.map((/** @type {any} */ each) => each.file_id), on_conflict }, note);
  return { ...more, failed: failed.concat(more.failed), results: job.results.concat(more.results), hasReplaced: on_conflict === "replace" };
}

/** Run a job and tell its end. @param {Order} order @param {(results: any[]) => Order[]} [undoing] */
async function run(order, undoing) {
  const note = new Note();
  const job = await settled(order, note).catch((error) => (note.close(), Promise.reject(error)));
  const back = undoing && !job.hasReplaced ? undoing(job.results).filter((each) => each.files.length) : [];
  const undo = async () => {
    note.close();
    for (const each of back) await run(each);
  };
  const what = job.results.length === 1 ? `“${job.results[0].file_name}”` : counted(job.results.length);
  const parts = [h("span", {}, `${WORDS[order.do][1]} ${what}${job.state === "stopped" ? ", then stopped" : ""}.`), back.length && button("Undo", undo, { class: "undo" })];
  if (job.failed.length) note.keep(...parts, failures(job.failed.map((/** @type {any} */ each) => `${each.file_name}: ${each.message}`)));
  else note.end(...parts);
  await list.view.reload?.();
}

/** @type {(items: any[], field?: string) => string[]} */
const ids = (items, field = "file_id") => items.map((item) => item[field]).filter(Boolean);

/** @param {Entry[]} files */
export const remove = (files) => run({ do: "delete", files: ids(files) }, (results) => [{ do: "restore", files: ids(results, "kept_id") }]);

/** @param {import("./api.js").Kept[]} kept */
export const restore = (kept) => run({ do: "restore", files: ids(kept, "kept_id") });

/** @param {Entry[]} files */
export const copy = (files) => pickFolder("Copy", files, (to) => {
  const on_conflict = files.every((file) => file.parent_folder_id === to) ? "keep_both" : "fail";
  return run({ do: "copy", files: ids(files), to, on_conflict }, (results) => [{ do: "delete", files: ids(results, "new_file_id") }]);
});

/** @param {Entry[]} files */
export const move = (files) => pickFolder("Move", files, (to) => run({ do: "move", files: ids(files), to }, (results) =>
  [...new Set(ids(results, "from_folder_id"))].map((from) => ({
    do: "move", to: from, files: results.filter((each) => each.from_folder_id === from).map((each) => each.new_file_id ?? each.file_id),
  }))));

/** @param {Entry[]} files */
export async function zip(files) {
  const note = new Note();
  const job = await finished({ do: "zip", files: ids(files) }, note).finally(() => note.close());
  if (job.failed.length) new Note().keep(failures(job.failed.map((/** @type {any} */ each) => `${each.file_name}: ${each.message}`)));
  if (job.download_url) save(job.download_url);
}

/** Ask where the files shall go. @param {string} verb @param {Entry[]} files @param {(id: string) => Promise<void>} use */
async function pickFolder(verb, files, use) {
  let wanted = "";
  const taken = new Set(ids(files));
  const [path, choices] = [h("nav", { class: "line", "aria-label": "Destination" }), h("div", { class: "choices", tabindex: -1 })];
  const confirm = button(`${verb} here`, () => (box.close(), use(wanted)), { class: "primary", disabled: true });
  const go = async (/** @type {string} */ id) => {
    [wanted, confirm.disabled] = [id, true];
    const [above, below] = await Promise.all([trail(id), subfolders(id)]);
    if (wanted !== id) return;
    const step = (/** @type {Entry} */ folder) => button(folderName(folder), () => go(folder.file_id), { class: "plain" });
    const others = below.filter((folder) => !taken.has(folder.file_id));
    const remark = !others.length ? "There are no folders here." : others.length > FOLDERS_SHOWN && `These are the first ${FOLDERS_SHOWN} folders.`;
    fill(path, session.me.home_folder_id && !above[0].path.startsWith("/") && button("My files", async () => go(await homeId()), { class: "plain" }), above.map(step));
    fill(choices, others.slice(0, FOLDERS_SHOWN).map(step), remark && h("p", { class: "quiet" }, remark));
    confirm.disabled = !above[above.length - 1].may.includes("write") || (verb === "Move" && files.every((file) => file.parent_folder_id === id));
    choices.focus();
  };
  const box = dialog(`${verb} ${files.length === 1 ? `“${files[0].file_name}”` : counted(files.length)}`, path, choices, footer(closer(), confirm));
  await telling(go)(files[0].parent_folder_id ?? (await homeId()));
}
