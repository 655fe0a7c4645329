// Which files have thumbnails, and their addresses. Browsers keep these until the file changes.

import { API } from "./api.js";

/** @typedef {import("./api.js").Entry} Entry */

const PICTURE = /\.(jpe?g|png|gif|webp|bmp|tiff?|hei[cf])$/i;
const PICTURE_MAX_BYTES = 64 << 20;
export const SMALL = 400;

/** @type {(file: Entry) => boolean} */
export const hasThumbnail = (file) =>
  file.kind === "file" && PICTURE.test(file.file_name) && file.size > 0 && file.size <= PICTURE_MAX_BYTES && file.may.includes("read");

/** @type {(file: Entry, size?: number) => string} */
export const thumbnail = (file, size = SMALL) => `${API}/files/${file.file_id}/thumbnail?size=${size}&v=${file.etag.replaceAll('"', "")}`;
