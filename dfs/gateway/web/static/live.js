// Renews the part `#live` of an administrator's page for as long as it has the attribute `data-renew`.
// Unlike a reload, that keeps the focus and the scroll position.

const PAUSE_MS = 2000;

async function renew() {
  const shown = document.querySelector("#live[data-renew]");
  if (!shown) return;
  if (!document.hidden) {
    const fresh = await fetched().catch(() => null);
    document.getElementById("stale")?.toggleAttribute("hidden", Boolean(fresh));
    if (fresh) shown.replaceWith(fresh);
  }
  setTimeout(renew, PAUSE_MS);
}

async function fetched() {
  const response = await fetch(location.href);
  return new DOMParser().parseFromString(await response.text(), "text/html").getElementById("live");
}

setTimeout(renew, PAUSE_MS);
