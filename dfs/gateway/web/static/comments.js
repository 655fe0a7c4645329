// The dialog with a file's comments.

import { call } from "./api.js";
import { button, closer, dialog, fill, footer, h, timeText } from "./dom.js";
import { avatar } from "./icons.js";

/** @param {import("./api.js").Entry} file */
export async function showComments(file) {
  let id = file.file_id;
  /** A file that is saved meanwhile gets another id. @type {(method: string, more?: string, body?: object) => Promise<any>} */
  const ask = (method, more = "", body = undefined) =>
    call(method, `/files/${id}/comments${more}`, body).catch((error) => (error.fileId ? ((id = error.fileId), ask(method, more, body)) : Promise.reject(error)));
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
    await ask("POST", "", { text: input.value });
    input.value = "";
    await refresh();
  };
  const { comments } = await ask("GET");
  dialog(`Comments on “${file.file_name}”`, thread, h("form", { onsubmit }, h("label", {}, "Your comment", input), footer(closer("Close"), h("button", { class: "primary" }, "Comment"))));
  show(comments);
}
