// The pages of public links: keys and swipes lead to the neighbours of a picture, and files are sent.

import { Refusal, parsed } from "./api.js";
import { byId, fill, h, sizeText } from "./dom.js";
import { dropped } from "./dropped.js";
import { onSwipe } from "./swipe.js";

/** @param {number} by */
const step = (by) => /** @type {HTMLElement|null} */ (document.querySelector(`a[rel=${by > 0 ? "next" : "prev"}]`))?.click();

onSwipe(document.body, step);
addEventListener("keydown", ({ key, altKey }) => !altKey && ["ArrowLeft", "ArrowRight"].includes(key) && step(key === "ArrowLeft" ? -1 : 1));

let [queue, unsent] = [Promise.resolve(), 0];

/** @param {File} file @param {HTMLProgressElement} bar @returns {Promise<void>} */
const put = (file, bar) => new Promise((resolve, reject) => {
  const request = new XMLHttpRequest();
  request.open("PUT", `${location.pathname.replace(/\/$/, "")}/${encodeURIComponent(file.name)}`);
  request.upload.onprogress = ({ loaded, total }) => (bar.value = loaded / (total || 1));
  request.onloadend = () => (request.status === 201 ? resolve() : reject(new Refusal(request.status, parsed(request.responseText))));
  request.send(file);
});

/** @param {File} file @param {HTMLElement} [state] */
function send(file, state = h("span")) {
  const bar = h("progress", { value: 0, "aria-label": `Sending ${file.name}` });
  if (!state.parentElement) byId("sent").append(h("li", { class: "line" }, h("span", {}, file.name, " ", h("span", { class: "hint" }, sizeText(file.size))), state));
  const again = h("button", { onclick: () => send(file, state) }, "Try again");
  fill(state, bar);
  unsent++;
  queue = queue.then(() => put(file, bar))
    .then(() => fill(state, "Sent"), (error) => fill(state, h("span", { class: "error" }, error.message), " ", error.isPassing && again))
    .then(() => void unsent--);
}

/** A link makes no folders, so the names of a file's folders go into its own name. @param {DragEvent} event */
async function sendDropped(event) {
  event.preventDefault();
  const items = event.dataTransfer ? await dropped(event.dataTransfer) : [];
  const report = (/** @type {string} */ text) => byId("sent").append(h("li", { class: "error" }, text));
  for (const { folders, file, error } of items) {
    if (error) report(`“${folders.join("/")}” cannot be read from your disk.`);
    if (file) send(new File([file], [...folders, file.name].join(" - ")));
  }
  if (items.length && !items.some(({ file, error }) => file || error)) report("The folder has no files.");
}

if (byId("files")) {
  byId("files").onchange = (/** @type {any} */ { target }) => ([...target.files].forEach((file) => send(file)), (target.value = ""));
  addEventListener("dragover", (event) => event.preventDefault());
  addEventListener("drop", sendDropped);
  addEventListener("beforeunload", (event) => unsent && event.preventDefault());
}
