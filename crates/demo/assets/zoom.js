// Zooms the map with its two buttons, and moves the zoomed map by dragging or with the arrow keys.

const ZOOM_MAX = 8;
const KEY_STEP_PX = 60;
/** A pointer that moves less than this has clicked. */
const DRAG_MIN_PX = 5;
const ARROWS = { ArrowLeft: [1, 0], ArrowRight: [-1, 0], ArrowUp: [0, 1], ArrowDown: [0, -1] };

export function attachZoom(city, view) {
  const [closer, farther] = view.querySelectorAll(".zoom button");
  const zoomBy = (factor) => {
    const zoom = Math.min(ZOOM_MAX, Math.max(1, city.zoom * factor));
    city.zoomTo(zoom);
    // A disabled button would lose the keyboard focus.
    closer.ariaDisabled = zoom === ZOOM_MAX;
    farther.ariaDisabled = zoom === 1;
    view.classList.toggle("zoomed", zoom > 1);
  };
  closer.addEventListener("click", () => zoomBy(2));
  farther.addEventListener("click", () => zoomBy(1 / 2));
  view.addEventListener("keydown", (event) => {
    const direction = ARROWS[event.key];
    if (!direction || city.zoom === 1) return;
    event.preventDefault();
    city.pan(...direction.map((part) => part * KEY_STEP_PX));
  });

  let last = null;
  let isDragged = false;
  city.canvas.addEventListener("pointerdown", (event) => {
    isDragged = false;
    if (city.zoom === 1 || !event.isPrimary || event.button !== 0) return;
    last = event;
    city.canvas.setPointerCapture(event.pointerId);
  });
  city.canvas.addEventListener("pointermove", (event) => {
    if (event.pointerId !== last?.pointerId) return;
    const [right, down] = [event.clientX - last.clientX, event.clientY - last.clientY];
    isDragged ||= Math.hypot(right, down) >= DRAG_MIN_PX;
    if (!isDragged) return;
    last = event;
    city.pan(right, down);
  });
  city.canvas.addEventListener("lostpointercapture", () => (last = null));
  // The click at the end of a drag must not select a courier.
  view.addEventListener("click", (event) => isDragged && event.target === city.canvas && event.stopPropagation(), { capture: true });
}
