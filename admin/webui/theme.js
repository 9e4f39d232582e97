// The web UI follows the system's light or dark theme. The button selects the other theme, and the browser remembers the choice.

import { h } from "./dom.js";
import { remember, remembered } from "./storage.js";

const systemDark = matchMedia("(prefers-color-scheme: dark)");
const root = document.documentElement;

root.dataset.theme = remembered("theme") ?? "";

export function themeButton(redraw) {
  const other = () => ((root.dataset.theme ? root.dataset.theme === "dark" : systemDark.matches) ? "light" : "dark");
  const onclick = () => {
    const chosen = other();
    root.dataset.theme = (chosen === "dark") === systemDark.matches ? "" : chosen;
    remember("theme", root.dataset.theme);
    redraw();
  };
  const label = `Use the ${other()} theme`;
  return h("button.plain", { key: "theme", id: "theme", title: label, "aria-label": label, onclick },
    h("svg.icon", { viewBox: "0 0 16 16", "aria-hidden": "true" },
      h("path", { "fill-rule": "evenodd", d: "M8 1a7 7 0 0 0 0 14A7 7 0 0 0 8 1zm0 1.5a5.5 5.5 0 0 1 0 11z" })));
}
