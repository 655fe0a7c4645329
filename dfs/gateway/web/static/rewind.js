// Rewinding a folder: the preview with its question, the job, and the way back.

import { folderName } from "./api.js";
import { button, closer, counted, dialog, fill, footer, h, Note, timeText } from "./dom.js";
import { finished } from "./jobs.js";
import { list } from "./list.js";

/** @typedef {import("./api.js").Entry} Entry */
/** @typedef {{snapshot: string, time?: string, by?: string, dry_run?: boolean}} Target */

/** @type {Record<string, string>} */
const WORDS = {
  restore: "brought back",
  rename: "renamed",
  contents: "with earlier contents",
  permissions: "with earlier permissions",
  attributes: "with earlier attributes",
  remove: "removed",
};

/** Run the job, and return its summary. @param {Entry} folder @param {Target} rewind */
async function summaryOf(folder, rewind) {
  const note = new Note();
  const order = { do: "rewind", files: [folder.file_id], rewind };
  const doing = rewind.dry_run ? "Comparing…" : "Rewinding…";
  const job = await finished(order, note, doing).finally(() => note.close());
  if (!job.results.length) throw new Error(job.failed[0]?.message ?? "The rewind has stopped early. Repeat it.");
  return job.results[0].rewind;
}

/** Show what would change, and ask. @param {Entry} folder @param {Target} target
 * @param {{by: string, name: string}[]} actors whose changes can be undone alone */
export async function offerRewind(folder, target, actors = []) {
  const body = h("div", { "aria-live": "polite" });
  const chosen = () => ({ ...target, by: whose.value || undefined });
  const preview = async () => {
    confirm.disabled = whose.disabled = true;
    fill(box.querySelector(":scope > .error") ?? body);
    fill(body, h("progress", { "aria-label": "Comparing" }));
    const summary = await summaryOf(folder, { ...chosen(), dry_run: true }).finally(() => {
      whose.disabled = false;
      fill(body);
    });
    fill(body, described(summary));
    confirm.disabled = !summary.changed;
  };
  const options = [{ by: "", name: "everybody" }, ...actors].map(({ by, name }) => h("option", { value: by }, name));
  const whose = h("select", { onchange: preview }, options);
  const start = () => {
    box.close();
    return rewind(folder, chosen());
  };
  const confirm = button("Rewind", start, { class: "primary" });
  const choice = actors.length > 0 && h("label", {}, "Undo the changes of", whose);
  const box = dialog(`Rewind “${folderName(folder)}”?`, choice, body, footer(closer(), confirm));
  await preview();
}

/** @param {any} summary */
function described(summary) {
  const when = h("strong", {}, timeText(summary.time));
  const lines = summary.changes.map(
    (/** @type {any} */ { path, to, actions, permissions }) =>
      `${path}${to ? ` → ${to}` : ""}: ${actions.map((/** @type {string} */ one) => WORDS[one]).join(", ")}` +
      (permissions ? ` (${permissions})` : ""),
  );
  return [
    h("p", {}, summary.snapshot ? "The folder goes back to " : "This undoes their changes since ", when, "."),
    h("p", {}, countsText(summary)),
    listing(counted(summary.changed, "change"), lines, summary.changed),
    skips(summary),
    warnings(summary),
    summary.changed > 0 && h("p", { class: "quiet" }, "Nothing is destroyed: you can undo the rewind."),
  ];
}

/** @param {any} summary */
function countsText({ counts }) {
  const actions = Object.keys(WORDS).filter((action) => counts[action]);
  const parts = actions.map((action) => `${counts[action].toLocaleString()} ${WORDS[action]}`);
  return `${parts.join(", ") || "There is nothing to change"}.`;
}

/** @param {any} summary */
function skips(summary) {
  const lines = summary.skips.map((/** @type {any} */ { path, reason }) => `${path}: ${reason}`);
  return listing(`${summary.skipped.toLocaleString()} skipped`, lines, summary.skipped, { class: "error", open: true });
}

/** @param {any} summary */
function warnings({ warnings = [] }) {
  const lines = warnings.map((/** @type {any} */ { path, text }) => (path === "." ? text : `${path}: ${text}`));
  return listing(counted(lines.length, "warning"), lines, lines.length, { class: "error", open: true });
}

/** @param {string} title @param {string[]} lines the first of `count` @param {number} count */
function listing(title, lines, count, attributes = {}) {
  const more = count > lines.length ? [`and ${(count - lines.length).toLocaleString()} more`] : [];
  const items = [...lines, ...more].map((line) => h("li", {}, line));
  const shown = h("ul", { class: "paths", tabindex: 0, "aria-label": title }, items);
  return count > 0 && h("details", attributes, h("summary", {}, title), shown);
}

/** @param {Entry} folder @param {Target} target */
async function rewind(folder, target) {
  const summary = await summaryOf(folder, target).finally(() => list.view.reload?.());
  const note = new Note();
  const undo = () => {
    note.close();
    return offerRewind(folder, { snapshot: summary.undo_snapshot });
  };
  note.keep(
    h("span", {}, `Rewound: ${countsText(summary)}`),
    summary.undo_snapshot && button("Undo", undo),
    skips(summary),
  );
}
