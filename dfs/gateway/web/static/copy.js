// Shows the buttons that copy the text before them. Browsers have a clipboard only with HTTPS.

for (const button of navigator.clipboard ? document.querySelectorAll(".copied button") : []) {
  const [verb] = button.children;
  button.removeAttribute("hidden");
  button.addEventListener("click", async () => {
    await navigator.clipboard.writeText(button.previousElementSibling?.textContent ?? "");
    verb.textContent = "Copied";
  });
  button.addEventListener("blur", () => verb.replaceChildren("Copy"));
}
