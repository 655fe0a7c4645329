// A folder's activity: its changes by the hour, as a plot and as a list from which it can be rewound.

import { folderName, get } from "./api.js";
import { button, closer, counted, dialog, fill, footer, h, Note, timeText } from "./dom.js";
import { offerRewind } from "./rewind.js";

/** @typedef {import("./api.js").Entry} Entry */
/** @typedef {{start: string, snapshot: string, snapshot_time: string, counts: Record<string, number>, has_alert: boolean, undoes_rewind: boolean,
 *   continues_alert: boolean, examples: {path: string, change: string}[], actors: {person: string, full_name: string, device: string, by: string, operations: number}[]}} Period */

const HOUR_MS = 3600_000;
const BARS_MIN = 24;
const BARS_MAX = 48;
// A period stands out if it has this many changes, and this many times as many as is usual.
const UNUSUAL_NAMES = 50;
const UNUSUAL_FACTOR = 5;

/** @type {(period: Period) => number} */
const total = (period) => Object.values(period.counts).reduce((sum, count) => sum + count, 0);

/** Return what warns once of a mass change, until the folder is left. @param {Entry} folder @param {AbortSignal} signal */
export function massChangeWarner(folder, signal) {
  let hasWarned = false;
  return (/** @type {string} */ time) => {
    if (hasWarned) return;
    hasWarned = true;
    const note = new Note();
    const text = `Many files here were damaged from ${timeText(time)} on, as ransomware does it.`;
    note.keep(
      h("span", {}, text),
      button("Activity", () => showActivity(folder)),
    );
    signal.addEventListener("abort", () => note.close());
  };
}

/** @param {Entry} folder */
export async function showActivity(folder) {
  const body = h("div", {}, h("progress", { "aria-label": "Counting the changes" }));
  const box = dialog(`Activity in “${folderName(folder)}”`, body, footer(closer("Close")));
  box.classList.add("activity");
  const activity = await get(`/files/${folder.file_id}/activity`).finally(() => fill(body));
  if (!activity.periods.length) {
    const text = activity.since
      ? `Nothing has changed since ${timeText(activity.since)}.`
      : "No snapshot that you can use has this folder yet. The trash has deleted files and earlier versions.";
    fill(body, h("p", { class: "quiet" }, text));
    return;
  }
  const unusual = unusualAmong(activity.periods);
  /** @type {Map<Period, HTMLElement>} */
  const rows = new Map();
  for (const period of activity.periods) rows.set(period, row(folder, period, unusual.has(period), box));
  fill(
    body,
    plot(rows, unusual, Date.parse(activity.now)),
    !activity.complete && h("p", { class: "quiet" }, "There were too many changes to count them all."),
    h("ul", { class: "entries", "aria-label": "Changes" }, [...rows.values()]),
  );
}

/** @param {Period[]} periods */
function unusualAmong(periods) {
  const sorted = [0, ...periods.map(total)].sort((one, other) => one - other);
  const median = sorted[Math.floor((sorted.length - 1) / 2)];
  const least = Math.max(UNUSUAL_NAMES, UNUSUAL_FACTOR * median);
  return new Set(periods.filter((period) => period.has_alert || total(period) >= least));
}

/** A bar stands for several hours if the history is long. The list has the same for screen readers.
 * @param {Map<Period, HTMLElement>} rows @param {Set<Period>} unusual @param {number} now */
function plot(rows, unusual, now) {
  const periods = [...rows.keys()];
  const end = (Math.floor(now / HOUR_MS) + 1) * HOUR_MS;
  const span = end - Date.parse(periods[periods.length - 1].start);
  const hours = Math.ceil(span / HOUR_MS / BARS_MAX);
  const length = Math.max(BARS_MIN, Math.ceil(span / hours / HOUR_MS));
  const startOf = (/** @type {number} */ index) => end - (length - index) * hours * HOUR_MS;
  const groups = Array.from({ length }, (_, index) =>
    periods.filter(({ start }) => startOf(index) <= Date.parse(start) && Date.parse(start) < startOf(index + 1)),
  );
  const sums = groups.map((group) => group.reduce((sum, period) => sum + total(period), 0));
  const highest = Math.max(...sums);
  const when = (/** @type {number} */ index) => timeText(new Date(startOf(index)).toISOString());
  const bars = groups.map((group, index) => {
    const marked = group.findLast((period) => unusual.has(period));
    const bar = h("span", {
      class: marked ? "unusual" : null,
      title: `${when(index)}: ${counted(sums[index], "change")}`,
      onclick: () => rows.get(marked ?? group[0])?.scrollIntoView({ block: "center" }),
    });
    bar.style.height = sums[index] ? `max(3px, ${(100 * sums[index]) / highest}%)` : "0";
    return bar;
  });
  const caption = `Changes per ${hours === 1 ? "hour" : `${hours} hours`}, at most ${highest.toLocaleString()}`;
  return h(
    "figure",
    {},
    h("figcaption", { class: "quiet" }, caption),
    h("div", { class: "bars", role: "img", "aria-label": `The most began at ${when(sums.indexOf(highest))}` }, bars),
    h("div", { class: "axis quiet" }, h("small", {}, when(0)), h("small", {}, "now")),
  );
}

/** @param {Entry} folder @param {Period} period @param {boolean} isUnusual @param {HTMLDialogElement} box */
function row(folder, period, isUnusual, box) {
  const counts = Object.entries(period.counts).map(([change, count]) => `${count.toLocaleString()} ${change}`);
  const actors = period.actors.map(({ person, full_name, device, by }) => ({
    by,
    name: (full_name || person) + (device && ` (${device})`),
  }));
  const paths = period.examples.map(({ path }) => path).join(", ");
  const rewind = () => {
    box.close();
    return offerRewind(folder, { snapshot: period.snapshot, time: period.snapshot_time }, actors);
  };
  return h(
    "li",
    { class: "line" },
    h(
      "span",
      {},
      h("strong", {}, timeText(period.start)),
      period.undoes_rewind && " · since a rewind began",
      isUnusual && h("strong", { class: "error" }, period.has_alert ? " · Mass change" : " · Many changes"),
      period.continues_alert && " · a mass change began earlier: rewind further down",
      h("small", {}, counts.join(", "), actors.length > 0 && ` · by ${actors.map(({ name }) => name).join(", ")}`),
      h("small", { class: "quiet" }, paths, total(period) > period.examples.length && ", …"),
    ),
    folder.may.includes("write") && button("Rewind to here", rewind, { title: "Undo these and all later changes" }),
  );
}
