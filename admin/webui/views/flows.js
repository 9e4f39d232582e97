// The flows that are running or retained, newest first.

import { go, href } from "../address.js";
import { get } from "../api.js";
import { h } from "../dom.js";
import { duration, relative, text } from "../format.js";
import { badge, count, cursorPager, empty, heading, panel, progress, submitted, table, tabs } from "../parts.js";
import { session } from "../session.js";
import { flowLink, stateBadge } from "../states.js";

const states = [["All"], ["Running", "running"], ["Done", "done"], ["Failed", "failed"], ["Cancelled", "cancelled"]];

const mostRequests = 4; // for one page, while they find nothing

const attentions = new Map([
  ["compensation", ["not undone", "error"]], ["replay", ["needs a replay", "error"]], ["retry", ["can be retried", "warning"]],
  ["no_consumer", ["no consumer", "error"]],
]);

// isHeld says whether a flow cannot end until a dead step is replayed.
export const isHeld = (flow) => flow.attention === "replay";

function attentionBadge(flow) {
  const words = attentions.get(isHeld(flow) ? "replay" : flow.attention);
  return words && badge(...words);
}

export const flowBadges = (flow) => [
  stateBadge(flow.state), attentionBadge(flow), flow.open && badge("open"),
  flow.stopping && flow.state === "running" && badge("stopping", "warning"),
];

// took is how long a flow has run.
export const took = (flow) => duration(Math.max(0, new Date(flow.ended ?? session.overview.now) - new Date(flow.started)));

export function flowsView({ state, name, attention, after }, signal) {
  let page;

  function nothing() {
    if (page.next) return empty("No match so far", "Older flows have not been searched yet. Next continues the search.");
    if (attention && !name && !after) return empty("No flow needs attention", "None waits for a replay, a retry or a consumer.");
    if (state || name || after) return empty("No flow matches", "A flow that has ended is forgotten after its retention.");
    return empty("No flows", "A flow is a set of jobs that wait for each other. To start one:", [
      "flow.Start(ctx, b, flow.Flow{Steps: []flow.Step{\n",
      '  flow.NewStep("fetch", Fetch, url),\n  flow.NewStep("resize", Resize, 800, "fetch"),\n}})',
    ]);
  }

  return {
    title: "Flows",

    async load() {
      let found = { next: after };
      for (let requests = 0; requests < mostRequests; requests++) {
        found = await get("flows", { state, name, attention, after: found.next }, signal);
        if (found.flows.length > 0 || !found.next) break;
      }
      page = found;
    },

    draw() {
      const open = (form) => go("flow", { flow: form.elements.flow.value });
      const filter = (form) => go("flows", { state, attention, name: form.elements.name.value || null });
      const pills = states.map(([label, to]) => ({ label, link: href("flows", { state: to, name }), current: !attention && state === to }));
      pills.splice(1, 0, { label: "Needs attention", link: href("flows", { attention: "true", name }), current: Boolean(attention) });
      return [
        heading("Flows"),
        panel(null, [
          tabs("States", pills, "pills"),
          h("div.toolbars", null,
            h("form.toolbar", { key: `name ${name}`, role: "search", onsubmit: submitted(filter) },
              h("input", { type: "search", name: "name", value: name, placeholder: "Exact name", "aria-label": "Flow name" }),
              h("button", null, "Filter")),
            h("form.toolbar", { key: "id", role: "search", onsubmit: submitted(open) },
              h("input", { type: "search", name: "flow", required: true, placeholder: "Flow ID", "aria-label": "Flow ID" }),
              h("button", null, "Look up"))),
          page.flows.length > 0 ? flowTable(page.flows) : nothing(),
          cursorPager("flows", { state, name, attention }, { after, next: page.next, shown: page.flows.length }),
        ], { key: "flows" }),
      ];
    },
  };
}

function flowTable(flows) {
  const idAndReason = ({ id, reason }) => [h("span.clip", null, flowLink(id)), reason && h("small.clip", null, text(reason.text))];
  const nameLink = ({ name }) => name && h("a.clip", { href: href("flows", { name }), title: "Show only this name" }, text(name));
  return h("div.messages.flows", null, table(flows, (flow) => flow.id, [
    { label: "Flow", style: "main", cell: idAndReason },
    flows.some((flow) => flow.name) && { label: "Name", style: "kind", cell: nameLink },
    { label: "State", cell: (flow) => h("span.named", null, flowBadges(flow)) },
    { label: "Steps done", cell: ({ counts }) => progress(counts) },
    { label: "Dead", style: "number", cell: ({ counts }) => count(counts.dead) },
    { label: "Started", style: "number", cell: (flow) => relative(flow.started, session.overview.now) },
    { label: "Duration", style: "number", cell: took },
  ]));
}
