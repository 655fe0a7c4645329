// Copy, move, delete, restore and zip: the jobs, their progress, and how each is undone.

import { call, folderName, get, homeId, session, sleep, subfolders, trail } from "./api.js";
import { Note, ask, askConflict, button, closer, counted, dialog, failures, fill, footer, h, save, showingErrors } from "./dom.js";
import { list } from "./list.js";

/** @typedef {import("./api.js").Entry} Entry */
/** @typedef {{do: string, files: string[], to?: string, folder?: string, on_conflict?: string}} Order */
/** @typedef {{undoing?: (results: any[]) => (() => Promise<void>)[], what?: string, names?: Map<string, string>}} Extras
 *   The steps that undo a job, what its note calls the files, and the names that these get afterwards. */

/** @type {Record<string, string[]>} */
const WORDS = { copy: ["Copying", "Copied"], move: ["Moving", "Moved"], delete: ["Deleting", "Deleted"], restore: ["Restoring", "Restored"], zip: ["Packing", "Packed"] };
const JOB_FILES = 10000; // the most that one job may name
const RETRIES = 20;
const FOLDERS_SHOWN = 1000;
const FOLDERS_ASKED = 50; // selected folders whose own trash is looked at before a deletion

/** Return a random UUID. `crypto.randomUUID` is missing without HTTPS. */
const uuid = () => "xxxxxxxx-xxxx-4xxx-8xxx-xxxxxxxxxxxx".replace(/x/g, () => (crypto.getRandomValues(new Uint8Array(1))[0] % 16).toString(16));

/** Run a job to its end, and return it. @param {Order} order @param {Note} note */
export async function finished(order, note, doing = `${WORDS[order.do][0]} ${counted(order.files.length)}…`) {
  const [path, bar] = [`/jobs/${uuid()}`, h("progress", { "aria-label": "Progress" })];
  note.show(h("span", {}, doing), button("Stop", () => call("DELETE", path)), bar);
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
  if (job.more_failed) job.failed.push({ file_name: counted(job.more_failed), message: "These have failed, too." });
  return job;
}

/** Run as many jobs as the files need, and return them as one. @param {Order} order @param {Note} note @returns {Promise<any>} */
async function inParts(order, note) {
  const job = await finished({ ...order, files: order.files.slice(0, JOB_FILES) }, note);
  if (order.files.length <= JOB_FILES || job.state !== "done") return job;
  const rest = await inParts({ ...order, files: order.files.slice(JOB_FILES) }, note);
  return { ...rest, failed: job.failed.concat(rest.failed), results: job.results.concat(rest.results) };
}

/** The question for each kind of clash. No folder is replaced: the one that moves may be the
 * remnant of a move that broke off, and the other one its complete copy.
 * @type {Record<string, (name: string) => Promise<string>>} */
const QUESTIONS = {
  exists: askConflict,
  folder_exists: (name) => ask("The folder exists already",
    `“${name}” exists already. Folders are not merged or replaced. Your answer counts for all such folders.`, { skip: "Skip", keep_both: "Keep both" }),
};

/** Run a job, and then once more for the names that exist, as the user decides.
 * @param {Order} order @param {Note} note */
async function runToEnd(order, note) {
  let job = await inParts(order, note);
  const first = /** @type {any[]} */ (order.on_conflict === "replace" ? [] : job.failed);
  for (const [code, question] of Object.entries(QUESTIONS)) {
    const clashes = new Set(first.filter((each) => each.code === code));
    if (!clashes.size || job.state !== "done") continue;
    const on_conflict = await question([...clashes][0].file_name);
    const more = on_conflict === "skip" ? { state: "done", failed: [], results: [] } : await inParts({ ...order, files: ids([...clashes]), on_conflict }, note);
    const failed = job.failed.filter((/** @type {any} */ each) => !clashes.has(each)).concat(more.failed);
    job = { state: more.state, failed, results: job.results.concat(more.results), hasReplaced: job.hasReplaced || on_conflict === "replace" };
  }
  return job;
}

/** Give a job's files these names. @param {any} job @param {Map<string, string>} names by the ids in the order @param {string} [folder] */
async function rename(job, names, folder) {
  for (const result of job.results) {
    await call("PATCH", `/files/${result.new_file_id}?folder=${folder}`, { file_name: names.get(result.file_id) }).then(
      (file) => (result.file_name = file.file_name),
      (error) => job.failed.push({ file_name: result.new_file_name, message: `It cannot get its old name. ${error.message}` }));
  }
}

/** @type {(failed: {file_name: string, code?: string, message: string}) => string} */
const failureText = ({ file_name, code, message }) => `${file_name}: ${message}${code === "source_stays" ? " Compare the two before you delete the old one." : ""}`;

/** Run a job and report its end. @param {Order} order @param {Extras} extras */
async function run(order, { undoing, what, names } = {}) {
  const note = new Note();
  const job = await runToEnd(order, note).catch((error) => (note.close(), Promise.reject(error)));
  if (names) await rename(job, names, order.to);
  const back = undoing && !job.hasReplaced ? undoing(job.results) : [];
  const undo = async () => {
    note.close();
    for (const step of back) await step();
  };
  if (!what || !job.results.length) what = job.results.length === 1 ? `“${job.results[0].file_name}”` : counted(job.results.length);
  const text = `${WORDS[order.do][1]} ${what}${job.state === "stopped" ? ", then stopped" : ""}.`;
  const parts = [(job.results.length || !job.failed.length) && h("span", {}, text), back.length && button("Undo", undo, { class: "undo" })];
  if (job.failed.length) note.keep(...parts, failures(job.failed.map(failureText)));
  else note.end(...parts);
  await list.view.reload?.();
}

/** @type {(items: any[], field?: string) => string[]} */
const ids = (items, field = "file_id") => items.map((item) => item[field]).filter(Boolean);

/** Return the folder that has all these files, if one does. It selects among the names of hard links. @param {Entry[]} files */
const folderOf = (files) => (files.every((file) => file.parent_folder_id === files[0].parent_folder_id) && files[0]?.parent_folder_id) || undefined;

/** Return the step of an undoing that runs this job; none if it has no files.
 * @type {(order: Order, extras?: Extras) => (() => Promise<void>)[]} */
const steps = (order, extras) => (order.files.length ? [() => run(order, extras)] : []);

/** @type {(results: any[]) => (() => Promise<void>)[]} */
const deletingNew = (results) => steps({ do: "delete", files: ids(results, "new_file_id") });

/** @type {(files: Entry[]) => string} */
const named = (files) => (files.length === 1 ? `“${files[0].file_name}”` : counted(files.length));

/** Return whether the trash keeps what is deleted beside and in these files. @param {Entry[]} files */
async function areKept(files) {
  const folders = new Set([...ids(files, "parent_folder_id"), ...ids(files.filter((file) => file.kind === "folder")).slice(0, FOLDERS_ASKED)]);
  const days = await Promise.all([...folders].map((id) => get(`/files/${id}/keep`).then((keep) => keep.days, (error) => [404, 410].includes(error.status) || Promise.reject(error))));
  return !days.includes(0);
}

/** @param {Entry[]} files */
export async function remove(files) {
  const text = `There is no trash here. If you delete ${named(files)}, that cannot be undone.`;
  if (!(await areKept(files)) && (await ask("Delete for good?", text, { cancel: "Cancel", delete: "Delete for good" })) === "cancel") return;
  await run({ do: "delete", files: ids(files), folder: folderOf(files) }, { undoing: (results) => steps({ do: "restore", files: ids(results, "kept_id") }) });
}

/** @param {import("./api.js").Kept[]} kept */
export const restore = (kept) => run({ do: "restore", files: ids(kept, "kept_id") }, { undoing: deletingNew });

/** Put an earlier version in the place of the present file. @param {string} id @param {string} what */
export function restoreVersion(id, what) {
  const order = (/** @type {string[]} */ files) => ({ do: "restore", files, on_conflict: "replace" });
  return run(order([id]), { what, undoing: (results) => steps(order(ids(results, "kept_id"))) });
}

/** @param {Entry[]} files */
export const copy = (files) => pickFolder("Copy", files, (to) => {
  const on_conflict = files.every((file) => file.parent_folder_id === to) ? "keep_both" : "fail";
  return run({ do: "copy", files: ids(files), to, on_conflict }, { undoing: deletingNew });
});

/** @type {(files: Entry[], to: string) => Promise<void>} */
export const moveTo = (files, to) => run({ do: "move", files: ids(files), to, folder: folderOf(files) }, { undoing: (results) => movingBack(results, to) });

/** @param {Entry[]} files */
export const move = (files) => pickFolder("Move", files, (to) => moveTo(files, to));

/** A file that "Keep both" has numbered gets its old name again. @param {any[]} results @param {string} folder has them now */
function movingBack(results, folder) {
  return [...new Set(ids(results, "from_folder_id"))].flatMap((to) => {
    const moved = results.filter((each) => each.from_folder_id === to && each.new_file_id);
    const names = new Map(moved.filter((each) => each.new_file_name !== each.file_name).map((each) => [each.new_file_id, each.file_name]));
    const others = ids(moved, "new_file_id").filter((id) => !names.has(id));
    return [...steps({ do: "move", to, folder, files: others }), ...steps({ do: "move", to, folder, files: [...names.keys()], on_conflict: "keep_both" }, { names })];
  });
}

/** @param {Entry[]} files */
export async function zip(files) {
  if (files.length > JOB_FILES) throw new Error(`One download takes up to ${counted(JOB_FILES)}. Select fewer, or download their folder.`);
  const note = new Note();
  const job = await finished({ do: "zip", files: ids(files) }, note).finally(() => note.close());
  if (job.failed.length) new Note().keep(failures(job.failed.map(failureText)));
  if (job.download_url) save(job.download_url);
}

/** The arrows lead from folder to folder, so that Tab can pass them all at once. @param {any} event */
function walkChoices(event) {
  const all = [...event.currentTarget.querySelectorAll("button")];
  const at = all.indexOf(event.target);
  const to = { ArrowDown: at + 1, ArrowUp: at - 1, Home: 0, End: all.length - 1 }[/** @type {string} */ (event.key)];
  if (to !== undefined) (event.preventDefault(), all[to]?.focus());
}

/** Ask where the files shall go. @param {string} verb @param {Entry[]} files @param {(id: string) => Promise<void>} use */
async function pickFolder(verb, files, use) {
  let wanted = "";
  const taken = new Set(ids(files));
  const [path, choices] = [h("nav", { class: "line", "aria-label": "Destination" }), h("div", { class: "choices", tabindex: -1, onkeydown: walkChoices })];
  const confirm = button(`${verb} here`, () => (box.close(), use(wanted)), { class: "primary", disabled: true });
  const step = (/** @type {Entry} */ folder) => button(folderName(folder), () => go(folder.file_id), { class: "plain" });
  /** @param {Entry[]} above @param {Entry[]} below */
  const show = (above, below) => {
    const others = below.filter((folder) => !taken.has(folder.file_id));
    const remark = !others.length ? "There are no folders here." : others.length > FOLDERS_SHOWN && `These are the first ${FOLDERS_SHOWN} folders.`;
    fill(path, !above[0]?.path.startsWith("/") && button("Shared", goShared, { class: "plain" }), above.map(step));
    const offered = others.slice(0, FOLDERS_SHOWN).map((folder, at) => Object.assign(step(folder), { tabIndex: at ? -1 : 0 }));
    fill(choices, offered, remark && h("p", { class: "quiet" }, remark));
    choices.focus();
  };
  const go = async (/** @type {string} */ id) => {
    [wanted, confirm.disabled] = [id, true];
    const [above, below] = await Promise.all([trail(id), subfolders(id)]);
    if (wanted !== id) return;
    show(above, below);
    confirm.disabled = !above[above.length - 1].may.includes("write") || (verb === "Move" && files.every((file) => file.parent_folder_id === id));
  };
  const goShared = async () => {
    [wanted, confirm.disabled] = ["", true];
    const shares = await get("/shares");
    const received = /** @type {Entry[]} */ ([...(shares.teams ?? []), ...shares.received.map((/** @type {any} */ share) => share.file)]);
    if (!wanted) show([], [...new Map(received.filter((file) => file.kind === "folder").map((file) => [file.file_id, file])).values()]);
  };
  const places = h("div", { class: "line" }, session.me.home_folder_id && button("My files", () => go(session.me.home_folder_id)), button("Shared", goShared));
  const box = dialog(`${verb} ${named(files)}`, places, path, choices, footer(closer(), confirm));
  const first = files[0].parent_folder_id ?? (session.me.role === "guest" && !session.me.home_folder_id ? null : await homeId());
  await (first ? showingErrors(go)(first) : showingErrors(goShared)());
}
