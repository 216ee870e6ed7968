// @ts-check
// Applies the saved theme before the first paint, which a module would be too late for.

try {
  const theme = localStorage.getItem("oncemq-theme");
  if (theme) document.documentElement.dataset.theme = theme;
} catch {
  // The browser blocks storage, so the system's theme applies.
}
