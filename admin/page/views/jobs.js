// The tab "Jobs" of a queue: it looks a job up by its id.

import { go } from "../address.js";
import { h } from "../dom.js";
import { empty, goString, panel, submitted } from "../parts.js";

export function jobList({ name }) {
  function draw({ settings }) {
    if (!settings.status) {
      return panel(null, empty("The queue keeps no status of jobs", "To look jobs up by ID and see their results, declare it with:",
        ["bourse.Queue{Name: ", goString(name), ", Status: bourse.StatusMemory{Window: time.Hour}}"]), { key: "untracked" });
    }
    const open = (form) => go("job", { name, job: form.elements.job.value });
    return panel(null, h("form.toolbar", { role: "search", onsubmit: submitted(open) },
      h("input", { type: "search", name: "job", required: true, placeholder: "Job ID", "aria-label": "Job ID", autocomplete: "off" }),
      h("button", null, "Look up")), { key: "jobs" });
  }

  return { draw };
}
