// Waits for what others change. Only a visible tab waits, since a browser has six connections.

import { get, query, sleep } from "./api.js";

const RETRY_MS = 3000;
const BREATH_MS = 300;
const STALE_MS = 60000; // an older cursor may have much of the cluster's history before it

/** Return the cursor of now; null if there are no news to be had.
 * @param {string} under @param {AbortSignal} signal @returns {Promise<string|null>} */
export const presentCursor = (under, signal) => get(`/sync/delta?under=${under}`, signal).then((news) => news.next_cursor, () => null);

/** Pass the changes on until the signal ends it. `reload` is called when some were missed.
 * @param {string} under @param {string|null} cursor @param {AbortSignal} signal
 * @param {(changes: any[]) => Promise<void>} apply @param {() => Promise<void>} reload */
export async function follow(under, cursor, signal, apply, reload) {
  let heard = Date.now(); // when the last answer was asked for
  while (!signal.aborted) {
    if (document.hidden) await new Promise((resolve) => document.addEventListener("visibilitychange", resolve, { once: true }));
    const now = Date.now();
    try {
      const goesOn = cursor && now - heard < STALE_MS;
      cursor = goesOn ? await next(under, /** @type {string} */ (cursor), signal, apply) : await beginAgain(under, signal, reload);
      heard = goesOn ? now : Date.now();
    } catch (/** @type {any} */ error) {
      if (error.status === 404 || error.status === 403) throw error;
      if (error.status === 410) cursor = null;
      if (error.name !== "AbortError") await sleep(RETRY_MS);
    }
  }
}

/** @param {string} under @param {AbortSignal} signal @param {() => Promise<void>} reload */
async function beginAgain(under, signal, reload) {
  const news = await get(`/sync/delta?under=${under}`, signal);
  await reload();
  return news.next_cursor;
}

/** @param {string} under @param {string} cursor @param {AbortSignal} signal @param {(changes: any[]) => Promise<void>} apply */
async function next(under, cursor, signal, apply) {
  const waiting = new AbortController();
  const stop = () => waiting.abort();
  signal.throwIfAborted();
  signal.addEventListener("abort", stop, { signal: waiting.signal });
  document.addEventListener("visibilitychange", stop, { signal: waiting.signal });
  const news = await get(`/sync/delta?${query({ under, cursor, wait: 30 })}`, waiting.signal).finally(stop);
  await apply(news.changes);
  if (!news.has_more) await sleep(BREATH_MS);
  return news.next_cursor;
}
