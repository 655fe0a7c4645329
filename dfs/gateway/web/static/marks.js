// The marks beside names: favourite, comments and locks. They are read for the visible rows, and renewed now and then.

import { call, get, sleep } from "./api.js";
import { counted, h } from "./dom.js";
import { icon } from "./icons.js";
import { list } from "./list.js";

/** @typedef {import("./api.js").Entry} Entry */
/** @typedef {import("./list.js").Row} Row */
/** @typedef {{is_favourite?: boolean, comments?: number, locked_by?: string}} Marks */

const IDS_MAX = 100; // as in api/marks.py
const AFTER_MS = 150; // rows that are scrolled past ask for nothing
const RENEW_MS = 30000;

/** @type {Map<string, Marks>} by the ids of this view's files */
const known = new Map();

/** Rows of shares have their file inside. @type {(row: Row) => string} */
const idOf = (row) => (row.item.file ?? row.item).file_id;

/** @param {Marks} marks */
function symbolsOf({ is_favourite, comments, locked_by }) {
  return [
    is_favourite && icon("star", "Favourite"),
    locked_by && icon("lock", `Locked by ${locked_by}`),
    comments &&
      h("span", {}, icon("comment", counted(comments, "comment")), h("span", { "aria-hidden": "true" }, `${comments}`)),
  ];
}

/** Return a view's `drawn`, which keeps the marks of the visible rows up to date. @param {AbortSignal} signal */
export function marker(signal) {
  /** @type {Row[]} */
  let visible = [];
  let asked = new WeakSet();
  let isBusy = false;
  const missing = () => visible.filter((row) => !asked.has(row)).slice(0, IDS_MAX);
  const drawn = async (/** @type {Row[]} */ rows) => {
    visible = rows;
    if (isBusy) return;
    isBusy = true;
    while (!signal.aborted && missing().length) {
      await sleep(AFTER_MS);
      const some = missing();
      for (const row of some) asked.add(row);
      await read(some, signal).catch(() => {}); // until the next renewal
    }
    isBusy = false;
  };
  const renew = () => {
    asked = new WeakSet();
    if (!document.hidden) drawn(visible);
  };
  const timer = setInterval(renew, RENEW_MS);
  signal.addEventListener("abort", () => clearInterval(timer));
  for (const name of ["comments", "favourites", "visibilitychange"]) document.addEventListener(name, renew, { signal });
  known.clear();
  return drawn;
}

/** @param {Row[]} rows @param {AbortSignal} signal */
async function read(rows, signal) {
  const { marks } = await get(`/marks?ids=${rows.map(idOf)}`, signal);
  for (const row of rows) {
    const found = marks[idOf(row)] ?? {};
    known.set(idOf(row), found);
    row.symbols = symbolsOf(found);
  }
  list.redraw(rows);
}

/** Return the action that makes files favourites, or removes them if all are. @param {Entry[]} files */
export function favouriteAction(files) {
  const areAll = files.every((file) => known.get(file.file_id)?.is_favourite);
  const run = async () => {
    try {
      for (const file of files) await call(areAll ? "DELETE" : "PUT", `/files/${file.file_id}/favourite`);
    } finally {
      document.dispatchEvent(new Event("favourites"));
    }
  };
  return { label: areAll ? "Unfavourite" : "Favourite", key: "s", run };
}
