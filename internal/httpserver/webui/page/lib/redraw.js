// @ts-check
// The page is a function of the URL and the loaded data. Whatever changes either calls redraw.

let draw = () => {};
let scheduled = false;

/** @param {() => void} drawPage */
export function onRedraw(drawPage) {
  draw = drawPage;
}

/** Draws the page once the current task has ended, however often it is called. */
export function redraw() {
  if (scheduled) return;
  scheduled = true;
  queueMicrotask(() => {
    scheduled = false;
    draw();
  });
}
