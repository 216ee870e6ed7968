// @ts-check
// The light or dark theme: the system's, unless the user has chosen the other one.

import { redraw } from "./redraw.js";

const systemDark = matchMedia("(prefers-color-scheme: dark)");
systemDark.addEventListener("change", redraw);

export function isDark() {
  const chosen = document.documentElement.dataset.theme;
  return chosen ? chosen === "dark" : systemDark.matches;
}

/** Switches the theme. After a switch to the system's theme, the page follows the system again. */
export function toggleTheme() {
  const dark = !isDark();
  const theme = dark === systemDark.matches ? "" : dark ? "dark" : "light";
  document.documentElement.dataset.theme = theme;
  try {
    localStorage.setItem("oncemq-theme", theme); // read by saved_theme.js
  } catch {
    // The browser blocks storage, so the choice lasts until the next load.
  }
  redraw();
}
