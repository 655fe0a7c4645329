// The order of rows. Many rows are sorted by a worker, which runs this same module.

/** @typedef {{field: string, sign: number, foldersFirst: boolean}} Sort */

/** Return what sorts names as people do: without case and accents, and 2 before 10. @param {string} name */
export const orderOf = (name) => name.normalize("NFD").replace(/\p{M}/gu, "").toLowerCase().replace(/0*(\d+)/g, (_, digits) => `0${String.fromCharCode(digits.length)}${digits}`);

/** @type {(a: any, b: any) => number} */
const compare = (a, b) => (a < b ? -1 : a > b ? 1 : 0);

/** Return the comparison of two rows that have their `order`. @param {Sort} sort @returns {(a: any, b: any) => number} */
export function comparing({ field, sign, foldersFirst }) {
  const rank = (/** @type {any} */ row) => (foldersFirst && row.kind === "folder" ? 0 : 1);
  return (a, b) => rank(a) - rank(b) || sign * (compare(a[field], b[field]) || compare(a.order, b.order));
}

/** Return the rows sorted, and give each its `order`. They travel as columns, which are cheaper to copy.
 * @param {any[]} rows @param {Sort} sort @returns {Promise<any[]>} */
export async function sortedByWorker(rows, sort) {
  const worker = new Worker(import.meta.url, { type: "module" });
  const [names, kinds, values] = ["name", "kind", sort.field].map((field) => rows.map((row) => row[field]));
  const columns = { names, kinds, values: sort.field === "order" ? [] : values, sort };
  worker.postMessage(columns);
  /** @type {ReturnType<typeof sortColumns>} */
  const { orders, places } = await new Promise((resolve) => {
    worker.onmessage = ({ data }) => resolve(data);
    worker.onerror = () => resolve(sortColumns(columns)); // it could not be loaded
  }).finally(() => worker.terminate());
  rows.forEach((row, at) => (row.order ??= orders[at]));
  return Array.from(places, (at) => rows[at]);
}

/** @param {{names: string[], kinds: string[], values: any[], sort: Sort}} columns */
function sortColumns({ names, kinds, values, sort }) {
  const orders = names.map(orderOf);
  const rows = orders.map((order, at) => ({ at, kind: kinds[at], [sort.field]: values[at], order }));
  return { orders, places: Uint32Array.from(rows.sort(comparing(sort)), (row) => row.at) };
}

if (typeof document === "undefined") onmessage = ({ data }) => postMessage(sortColumns(data));
