// @ts-check
// Line icons on a grid of 24 by 24.

import { h } from "../lib/dom.js";

const circle = "M3 12a9 9 0 1 0 18 0a9 9 0 1 0-18 0";
const paths = {
  overview: "M4 4h7v9H4zM15 4h5v5h-5zM15 13h5v7h-5zM4 17h7v3H4z",
  topics: "M12 3l9 5-9 5-9-5zM3 12l9 5 9-5M3 16l9 5 9-5",
  groups:
    "M5.5 8a3.5 3.5 0 1 0 7 0a3.5 3.5 0 1 0-7 0M2.5 20a6.5 5.5 0 0 1 13 0M16 5a3.2 3.2 0 0 1 0 6M18.5 15a6 5.5 0 0 1 3 5",
  transactions: "M8 4H4v16h4M16 4h4v16h-4M8.5 12.5l2.5 2.5 4.5-5.5",
  moves: "M4 8h15m-4-4l4 4-4 4M20 16H5m4-4l-4 4 4 4",
  settings: "M4 7h9M17 7h3M4 17h3M11 17h9M13 4.5h4v5h-4zM7 14.5h4v5H7z",
  code: "M8 7l-5 5 5 5M16 7l5 5-5 5M13.5 5l-3 14",
  sun: "M8 12a4 4 0 1 0 8 0a4 4 0 1 0-8 0M12 2v2M12 20v2M2 12h2M20 12h2M5 5l1.4 1.4M17.6 17.6L19 19M5 19l1.4-1.4M17.6 6.4L19 5",
  moon: "M20 14.5A8.5 8.5 0 1 1 9.5 4a7 7 0 0 0 10.5 10.5z",
  good: `${circle}M8 12.5l3 3 5-6`,
  info: `${circle}M12 11v5M12 8v.01`,
  warning: "M12 4l9.5 16h-19zM12 10v4M12 17v.01",
  bad: `${circle}M9 9l6 6M15 9l-6 6`,
  lock: "M5 11h14v9H5zM8 11V8a4 4 0 0 1 8 0v3",
  login: "M14 4h6v16h-6M3 12h11m-4-4l4 4-4 4",
  logout: "M10 4H4v16h6M10 12h11m-4-4l4 4-4 4",
  key: "M3 15a4.5 4.5 0 1 0 9 0a4.5 4.5 0 1 0-9 0M11 12l9-8M16.5 7.5l3 3",
  search: "M4 10.5a6.5 6.5 0 1 0 13 0a6.5 6.5 0 1 0-13 0M15.5 15.5L20 20",
  plus: "M12 5v14M5 12h14",
  close: "M6 6l12 12M18 6L6 18",
  trash: "M4 7h16M9 7V4h6v3M6 7l1 13h10l1-13",
  send: "M21 3L3 10l7 4 4 7zM10 14L21 3",
  copy: "M9 9h11v11H9zM5 15H4V4h11v1",
  download: "M12 4v11m-5-4l5 5 5-5M5 20h14",
  link: "M9 15l6-6M11 6l1-1a4.9 4.9 0 0 1 7 7l-1 1M13 18l-1 1a4.9 4.9 0 0 1-7-7l1-1",
  refresh: "M20 12a8 8 0 1 1-2.5-5.8L20 9M20 4v5h-5",
  rewind: "M4 12a8 8 0 1 0 2.5-5.8L4 9M4 4v5h5",
  play: "M7 5l12 7-12 7z",
  pause: "M8 5v14M16 5v14",
  left: "M15 6l-6 6 6 6",
  right: "M9 6l6 6-6 6",
};

/** @typedef {keyof typeof paths} IconName */

/** @param {IconName} name */
export function icon(name) {
  return h(
    "svg.icon",
    { viewBox: "0 0 24 24", "aria-hidden": "true" },
    h("path", { d: paths[name] }),
  );
}
