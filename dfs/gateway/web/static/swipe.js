// Swiping to the next picture, for the viewer and for public links.

const LEAST_PX = 50;

/** Call `step` with 1 for a swipe to the left, and with -1 for one to the right.
 * @param {HTMLElement} element @param {(by: number) => any} step */
export function onSwipe(element, step) {
  /** @type {Touch|null} */ let start = null;
  const isZoomed = () => (visualViewport?.scale ?? 1) > 1.05;
  element.addEventListener("touchstart", ({ touches, target }) => {
    const scrolls = /** @type {Element} */ (target).closest("article, video, audio");
    start = touches.length === 1 && !scrolls && !isZoomed() ? touches[0] : null;
  }, { passive: true });
  element.addEventListener("touchend", ({ changedTouches: [end] }) => {
    const [across, down] = start ? [end.clientX - start.clientX, end.clientY - start.clientY] : [0, 0];
    if (Math.abs(across) > Math.max(LEAST_PX, 2 * Math.abs(down))) step(-Math.sign(across));
  });
}
