// Line icons on a grid of 24, the icon for each kind of file, and people's initials. files.css has their colours.

import { button, h } from "./dom.js";

const SVG = "http://www.w3.org/2000/svg";
const SHEET = "M6.5 2.5h7.5l5.5 5.5v11.5a2 2 0 0 1-2 2h-11a2 2 0 0 1-2-2v-15a2 2 0 0 1 2-2z";
const FOLDER = "M2.5 6a2 2 0 0 1 2-2h4.5l2 2.5h8.5a2 2 0 0 1 2 2v9.5a2 2 0 0 1-2 2h-15a2 2 0 0 1-2-2z";
const COLOURS = 6;

/** @type {(x: number, y: number, radius: number) => string} */
const circle = (x, y, radius) => `M${x} ${y - radius}a${radius} ${radius} 0 1 0 .01 0`;

/** @type {Record<string, string>} */
const PATHS = {
  admin: `M4 7h8m6 0h2M4 17h2m6 0h8${circle(15, 7, 3)}${circle(9, 17, 3)}`,
  bold: "M7 12h7a3.5 3.5 0 0 1 0 7h-7v-14h6a3.5 3.5 0 0 1 0 7",
  clock: `${circle(12, 12, 9)}M12 7v5l3 2`,
  comment: "M4 4.5h16v12h-10l-4 4v-4h-2z",
  find: `${circle(10.5, 10.5, 6.5)}M15.5 15.5l4.5 4.5`,
  folder: FOLDER,
  heading: "M7 5v14M17 5v14M7 12h10",
  italic: "M10 5h8M6 19h8M14 5l-4 14",
  laptop: "M5 5h14v11h-14zM2 19.5h20",
  link: "M9.5 7.5h-2a4.5 4.5 0 0 0 0 9h2M14.5 7.5h2a4.5 4.5 0 0 1 0 9h-2M8.5 12h7",
  list: "M4 6h1M4 12h1M4 18h1M9 6h11M9 12h11M9 18h11",
  lock: "M5.5 11h13v9.5h-13zM8 11v-3a4 4 0 0 1 8 0v3",
  people: `${circle(9, 8, 3.5)}M2.5 20a6.5 5.5 0 0 1 13 0M16 4.5a3.5 3.5 0 0 1 0 7M18 15q3.5 1.5 3.5 5`,
  redo: "M15 5l4 4-4 4M19 9h-9a5 5 0 0 0 0 10h4",
  star: "M12 3l2.8 5.8 6.2.9-4.5 4.4 1.1 6.3-5.6-3-5.6 3 1.1-6.3-4.5-4.4 6.2-.9z",
  trash: "M4 6.5h16M9 6.5v-3h6v3M6 6.5l1 14h10l1-14",
  undo: "M9 5l-4 4 4 4M5 9h9a5 5 0 0 1 0 10h-4",
};

/** Each kind with its endings, and what is drawn on its sheet. @type {Record<string, [RegExp, string]>} */
const KINDS = {
  pdf: [/^pdf$/, "M9.5 18v-8h3a2.3 2.3 0 0 1 0 4.6h-3"],
  writing: [/^(do[ct][xm]?|o[dt]t|rtf|pages|epub)$/, "M8 10.5h8M8 14h8M8 17.5h5"],
  sheet: [/^(xl[st][xmb]?|o[dt]s|[ct]sv|numbers)$/, "M8 10.5h8v7h-8zM8 14h8M12 10.5v7"],
  slides: [/^(pp[st][xm]?|potx|o[dt]p)$/, "M8 10h8v5.5h-8zM12 15.5v3"],
  archive: [/^(zip|tar|t?gz|bz2|xz|zst|7z|rar)$/, "M10 5.5h2M10 8.5h2M10 11.5h2M9.5 14.5h3v3.5h-3z"],
  mail: [/^(eml|msg)$/, "M8 11h8v6.5h-8zM8 11l4 3.5 4-3.5"],
  source: [
    /^(json|ya?ml|toml|xml|html?|css|[jt]s|py|sh|[ch]|cpp|rs|go|java|sql)$/,
    "M10 11l-2.5 3 2.5 3M14 11l2.5 3-2.5 3",
  ],
  image: [/^(jpe?g|png|gif|hei[cf])$/, `M7.5 18l3-3.5 2 2 2-3 2 4.5z${circle(9.5, 10, 0.7)}`],
  audio: [/^mp3$/, `M12.5 16v-6.5l3 1.5${circle(10.5, 16, 2)}`],
  video: [/^mp4$/, "M10 10.5v7l5.5-3.5z"],
  text: [/^(txt|md)$/, "M8 10.5h4M8 14h8M8 17.5h8"],
};

/** @param {string} classes @param {string[]} paths @param {string} [label] */
function drawing(classes, paths, label) {
  const svg = document.createElementNS(SVG, "svg");
  svg.setAttribute("viewBox", "0 0 24 24");
  svg.setAttribute("aria-hidden", "true");
  for (const path of paths) svg.appendChild(document.createElementNS(SVG, "path")).setAttribute("d", path);
  return h("i", { class: classes, ...(label && { role: "img", "aria-label": label, title: label }) }, svg);
}

/** Without a label, screen readers skip it. @type {(name: string, label?: string) => HTMLElement} */
export const icon = (name, label) => drawing(`glyph glyph-${name}`, [PATHS[name]], label);

/** @param {string} name @param {string} label @param {Function} onclick */
export function iconButton(name, label, onclick) {
  const made = button("", onclick, { class: "plain tool", "aria-label": label, title: label });
  made.append(icon(name));
  return made;
}

/** The ending decides, or else the media type. @param {string} name @param {string} kind */
export function fileIcon(name, kind, type = "") {
  if (kind === "folder") return drawing("icon folder", [FOLDER], "Folder");
  const ending = name.match(/\.([^.]+)$/)?.[1].toLowerCase() ?? "";
  const found = Object.keys(KINDS).find((one) => KINDS[one][0].test(ending)) ?? type.split("/")[0];
  return found in KINDS ? drawing(`icon ${found}`, [SHEET, KINDS[found][1]]) : drawing("icon", [SHEET]);
}

/** Return the colour that a person has on all pages. @param {string} name */
export function colourOf(name) {
  const sum = [...name].reduce((total, letter) => total + letter.charCodeAt(0), 0);
  return `var(--person-${sum % COLOURS})`;
}

/** Return a person's initials in a circle. Screen readers skip it. @param {string} name */
export function avatar(name) {
  const initials = name.match(/(?<!\S)[\p{L}\p{N}]\p{M}*/gu) ?? [];
  const letters = initials.length > 2 ? [initials[0], initials.at(-1)] : initials;
  const made = h("span", { class: "avatar", title: name, "aria-hidden": "true", "data-initials": letters.join("") });
  made.style.background = colourOf(name);
  return made;
}
