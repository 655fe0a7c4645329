// Changes of a text: the twin of editing/operations.py, which describes them. A text is an array of code points.

/** @typedef {(number|string)[]} Operation */
/** @typedef {{from: number, to: number, insert: string}} Edit A replacement, in UTF-16 units of the text before all edits. */

/** @type {(text: string) => string[]} */
export const lettersOf = (text) => Array.from(text);

/** @param {Operation} steps @param {number|string} step */
function add(steps, step) {
  const last = steps.at(-1);
  if (typeof step === "string" && typeof last === "string") steps[steps.length - 1] = last + step;
  else if (typeof step === "number" && typeof last === "number" && step * last > 0) steps[steps.length - 1] = last + step;
  else if (step) steps.push(step);
}

/** @param {string[]} letters @param {Operation} steps */
export function applied(letters, steps) {
  let at = 0;
  /** @type {string[]} */ const result = [];
  for (const step of steps) {
    if (typeof step === "string") for (const letter of step) result.push(letter);
    else if (step < 0) at -= step;
    else for (const end = Math.min(at + step, letters.length); at < end; at++) result.push(letters[at]);
  }
  return result.concat(letters.slice(at));
}

/** Return each of two operations as it applies after the other. At one place, the text of `first` comes first.
 * @param {Operation} first @param {Operation} second */
export function transformed(first, second) {
  const left = [first, second].map((steps) => steps.filter(Boolean).reverse());
  /** @type {Operation[]} */ const results = [[], []];
  while (left[0].length || left[1].length) {
    const heads = left.map((steps) => steps.at(-1) ?? Infinity);
    const side = heads.findIndex((step) => typeof step === "string");
    if (side >= 0) {
      const text = String(left[side].pop());
      add(results[side], text);
      add(results[1 - side], lettersOf(text).length);
      continue;
    }
    const count = Math.min(...heads.map((step) => Math.abs(+step)));
    heads.map(Number).forEach((own, at, both) => {
      const done = Math.sign(own) * count;
      add(results[at], both[1 - at] > 0 ? done : 0);
      if (left[at].pop() !== undefined && own !== done) left[at].push(own - done);
    });
  }
  return results;
}

/** Return one operation that does what two do in a row. @param {Operation} first @param {Operation} second */
export function composed(first, second) {
  const left = first.map((step) => (typeof step === "string" ? lettersOf(step) : step)).reverse();
  /** @type {Operation} */ const result = [];
  for (const step of second) {
    if (typeof step === "string") add(result, step);
    for (let wanted = typeof step === "string" ? 0 : Math.abs(step); wanted; ) {
      const old = left.pop() ?? wanted;
      const length = typeof old === "number" ? Math.max(0, old) : old.length;
      const count = Math.min(length, wanted);
      if (typeof old === "number") add(result, old < 0 ? old : Math.sign(+step) * count);
      else if (+step > 0) add(result, old.slice(0, count).join(""));
      if (count < length) left.push(typeof old === "number" ? old - count : old.slice(count));
      wanted -= count;
    }
  }
  for (const old of left.reverse()) add(result, typeof old === "number" ? old : old.join(""));
  return result;
}

/** Return the one replacement that leads to a new text, and ends at the caret if it can.
 * @param {string[]} old @param {string[]} now @param {number} caret @returns {Operation} */
export function typed(old, now, caret) {
  let [start, end] = [0, 0];
  while (end < Math.min(old.length, now.length - caret) && old[old.length - 1 - end] === now[now.length - 1 - end]) end++;
  while (start < Math.min(old.length, now.length) - end && old[start] === now[start]) start++;
  const changes = [start + end - old.length, now.slice(start, now.length - end).join("")].filter(Boolean);
  return changes.length ? [start, ...changes].filter(Boolean) : [];
}

/** Return where a place is after an operation. It stays before what is inserted there.
 * @param {number} place @param {Operation} steps */
export function moved(place, steps) {
  const [first] = transformed([place, "|"], steps)[0];
  return typeof first === "number" ? first : 0;
}

/** Return how many UTF-16 units these letters have. @param {string[]} letters @param {number} from @param {number} to */
export function unitsIn(letters, from, to) {
  let units = 0;
  for (let at = from; at < Math.min(to, letters.length); at++) units += letters[at].length;
  return units;
}

/** @param {string[]} letters @param {Operation} steps */
export function editsOf(letters, steps) {
  /** @type {Edit[]} */ const edits = [];
  let [at, from] = [0, 0];
  for (const step of steps) {
    if (typeof step === "string") {
      edits.push({ from, to: from, insert: step });
      continue;
    }
    const to = from + unitsIn(letters, at, at + Math.abs(step));
    if (step < 0) edits.push({ from, to, insert: "" });
    [at, from] = [at + Math.abs(step), to];
  }
  return edits;
}

/** @param {string} text @param {Edit[]} edits in the order of the text */
export function stepsOf(text, edits) {
  /** @type {Operation} */ const steps = [];
  let at = 0;
  for (const { from, to, insert } of edits) {
    add(steps, lettersOf(text.slice(at, from)).length);
    add(steps, -lettersOf(text.slice(from, to)).length);
    add(steps, insert);
    at = to;
  }
  return steps;
}

/** Return the first steps of an operation, and an operation that then does the rest.
 * @param {Operation} steps @param {number} count */
export function split(steps, count) {
  if (steps.length <= count) return [steps, []];
  /** @type {Operation} */ const rest = [];
  for (const step of steps.slice(0, count)) add(rest, typeof step === "string" ? lettersOf(step).length : Math.max(0, step));
  for (const step of steps.slice(count)) add(rest, step);
  return [steps.slice(0, count), rest];
}
