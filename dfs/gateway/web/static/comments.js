// The dialog with a file's comments.

import { call } from "./api.js";
import { button, closer, dialog, fill, footer, h, timeText } from "./dom.js";
import { avatar } from "./icons.js";

/** Unsent comments by their file's path, for when the dialog is opened again. @type {Map<string, string>} */
const drafts = new Map();

/** @param {import("./api.js").Entry} file */
export async function showComments(file) {
  /** @type {(method: string, more?: string, body?: object) => Promise<any>} */
  const ask = (method, more = "", body = undefined) => call(method, `/files/${file.file_id}/comments${more}`, body);
  const [thread, input] = [h("div", { class: "thread" }), h("textarea", { rows: 3, maxlength: 2000, required: true, autofocus: true })];
  const line = (/** @type {any} */ one) => h("li", { class: "line" },
    avatar(one.author_full_name || one.author),
    h("span", {}, h("strong", { dir: "auto" }, one.author_full_name || one.author), h("small", { class: "quiet" }, one.author_full_name && `${one.author} · `, timeText(one.created_at)), h("p", {}, new Text(one.text))),
    one.may_remove && button("Remove", async () => (await ask("DELETE", `/${one.comment_id}`), input.focus(), refresh()), { class: "plain quiet", "aria-label": `Remove the comment of ${one.author}` }));
  const show = (/** @type {any[]} */ comments) => {
    fill(thread, comments.length ? h("ul", { class: "entries", "aria-label": "Comments" }, comments.map(line)) : h("p", { class: "quiet" }, "There are no comments yet."));
    input.scrollIntoView({ block: "nearest" });
  };
  const refresh = async () => {
    document.dispatchEvent(new Event("comments")); // for the marks in the list
    show((await ask("GET")).comments);
  };
  const onsubmit = async (/** @type {Event} */ event) => {
    event.preventDefault();
    const text = input.value;
    await ask("POST", "", { text });
    if (input.value.startsWith(text)) input.value = input.value.slice(text.length); // more may have been typed
    drafts.set(file.path, input.value);
    await refresh();
  };
  input.value = drafts.get(file.path) ?? "";
  input.addEventListener("input", () => drafts.set(file.path, input.value));
  const { comments } = await ask("GET");
  dialog(`Comments on “${file.file_name}”`, thread, h("form", { onsubmit }, h("label", {}, "Your comment", input), footer(closer("Close"), h("button", { class: "primary" }, "Comment"))));
  show(comments);
}
