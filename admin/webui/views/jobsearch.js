// The search box above the list of jobs. The other fields are folded away, and a chip stands for each that has a value.

import { h } from "../dom.js";
import { conditions } from "../jobfilter.js";
import { options, quiet, submitted } from "../parts.js";
import { session } from "../session.js";

const spans = [["60000", "1 minute"], ["600000", "10 minutes"], ["3600000", "1 hour"], ["86400000", "1 day"], ["604800000", "1 week"]];
const waits = [["retrying", "Retrying"], ["scheduled", "Scheduled"], ["released", "Released"], ["suspended", "Suspended"]];

// localTime converts a time for a field of the type datetime-local.
function localTime(time) {
  const date = new Date(time);
  return Number.isNaN(date.getTime()) ? "" : new Date(date - date.getTimezoneOffset() * 60e3).toISOString().slice(0, 16);
}

// searchBox returns a function that draws the form for a filter. link and search take changes of that filter. With anyQueue, the form has
// a field for the queue.
export function searchBox({ link, search, anyQueue }) {
  let unfolded = false;

  function toggle() {
    unfolded = !unfolded;
    session.redraw();
  }

  function apply(form, filter) {
    const typed = Object.fromEntries(new FormData(form));
    // The field has no seconds, so a time that was not edited stays as the address has it.
    const time = (name) => (typed[name] === localTime(filter[name]) ? filter[name] : typed[name] && new Date(typed[name]).toISOString());
    if (document.activeElement.closest(".finder")) form.querySelector("[aria-expanded]").focus(); // its field is about to be hidden
    unfolded = false;
    search({ ...typed, q: typed.q.trim(), since: time("since"), until: time("until") });
  }

  return (filter) => {
    const chips = conditions(filter).filter(([name]) => name !== "state" && name !== "q");
    return [
      h("form", { role: "search", onsubmit: submitted((form) => apply(form, filter)) },
        h("div.searchbox", null,
          input(filter, "q", "Search jobs", { type: "search", placeholder: "Kind, value, ID or error" }),
          h("button.primary", null, "Search"),
          h("button", { type: "button", "aria-expanded": String(unfolded), "aria-controls": "finder", onclick: toggle }, "Filters")),
        h("div.finder", { id: "finder", hidden: !unfolded }, fields(filter, anyQueue))),
      chips.length > 0 && h("div.chips", null, chips.map(([name, label, value]) =>
        h("a.chip", { key: name, href: link({ [name]: null }), title: "Remove this filter" },
          quiet(label), h("span.clip", null, value), "×"))),
    ];
  };
}

const input = (filter, name, label, more) =>
  h("input", { name, value: filter[name], "aria-label": label, autocomplete: "off", autocapitalize: "off", spellcheck: "false", ...more });

function fields(filter, anyQueue) {
  const labelled = (label, control) => h("label", null, h("small", null, label), control);
  const field = (name, label, more) => labelled(label, input(filter, name, label, more));
  const time = (name, label) => field(name, label, { type: "datetime-local", value: localTime(filter[name]), max: "2261-12-31T23:59" });
  // The choices include a value that only the address has, so that submitting the form keeps it.
  const choice = (name, label, choices) => {
    const chosen = filter[name];
    const other = chosen && !choices.some(([value]) => value === chosen) ? [[chosen, conditions({ [name]: chosen })[0][2]]] : [];
    return labelled(label, h("select", { name, "aria-label": label }, options([["", "Any"], ...choices, ...other], chosen)));
  };
  return [
    field("arg", "Arguments", { placeholder: "such as Customer=42" }), field("error", "Error contains"),
    field("id", "Job ID"), field("kind", "Kind"), field("group_id", "Tenant"), anyQueue && field("queue", "Queue"),
    field("text", "Text anywhere"), field("header", "Header", { placeholder: "name=value" }),
    choice("min_age_ms", "Older than", spans), choice("max_age_ms", "Newer than", spans), choice("waiting", "Wait reason", waits),
    time("since", "From"), time("until", "Until"),
  ];
}
