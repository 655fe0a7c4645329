// A link's downloads, limits and caching: their summary, and the fields that change them.

import { counted, h, sizeText } from "./dom.js";

/** @typedef {import("./share.js").Share} Share */

const OPTIONS = /** @type {const} */ ([
  { name: "max_downloads", label: "Download limit", min: 1, unit: 1, forUploads: false },
  { name: "requests_per_s", label: "Requests per second", min: 1, unit: 1, forUploads: true },
  { name: "bytes_per_s", label: "KiB per second", min: 10, unit: 1024, forUploads: true },
  { name: "cache_s", label: "Seconds in public caches", min: 2, unit: 1, forUploads: false },
]);

/** Return the text that follows a link's permission. @param {Share} share */
export function linkTerms({ downloads, max_downloads, requests_per_s, bytes_per_s, cache_s }) {
  const count = max_downloads
    ? `${downloads} of ${counted(max_downloads, "download")}`
    : downloads && counted(downloads, "download");
  const parts = [
    count,
    requests_per_s && `${counted(requests_per_s, "request")} per second`,
    bytes_per_s && `${sizeText(bytes_per_s)} per second`,
    cache_s && `cached for ${counted(cache_s, "second")}`,
  ];
  return parts.map((part) => (part ? `, ${part}` : "")).join("");
}

/** Return the fields, and a function for the values that the user has changed. @param {Share} share */
export function optionFields(share) {
  const offered = OPTIONS.filter((option) => option.forUploads || !share.uploads);
  const entries = offered.map((option) => {
    const stored = share[option.name];
    const value = stored && Math.round(stored / option.unit);
    return { ...option, input: h("input", { type: "number", min: option.min, value }) };
  });
  const changed = () =>
    Object.fromEntries(
      entries
        .filter(({ input }) => input.value !== input.defaultValue)
        .map(({ name, unit, input }) => [name, input.value ? input.value * unit : null]),
    );
  const fields = entries.map(({ label, input }) => h("label", {}, `${label} (optional)`, input));
  return { fields, changed };
}
