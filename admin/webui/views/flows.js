// The flows that are running or retained, newest first.

import { go, href } from "../address.js";
import { get } from "../api.js";
import { h } from "../dom.js";
import { duration, relative, text } from "../format.js";
import { badge, count, cursorPager, empty, heading, panel, progress, submitted, table, tabs } from "../parts.js";
import { session } from "../session.js";
import { flowLink, stateBadge } from "../states.js";

const states = [["All"], ["Running", "running"], ["Done", "done"], ["Failed", "failed"], ["Cancelled", "cancelled"]];

// isHeld says whether a flow cannot end until a dead step is replayed.
export const isHeld = (flow) => flow.state === "running" && flow.on_dead === "wait" && flow.counts.dead > 0 && !flow.stopping;

export const flowBadges = (flow) => [
  stateBadge(flow.state), isHeld(flow) && badge("needs a replay", "error"), flow.open && badge("open"),
  flow.stopping && flow.state === "running" && badge("stopping", "warning"),
];

// took is how long a flow has run.
export const took = (flow) => duration(Math.max(0, new Date(flow.ended ?? session.overview.now) - new Date(flow.started)));

export function flowsView({ state, after }, signal) {
  let page;

  function nothing() {
    if (state || after) return empty("No flow matches", "A flow that has ended is forgotten after its retention.");
    return empty("No flows", "A flow is a set of jobs that wait for each other. To start one:", [
      "flow.Start(ctx, b, flow.Flow{Steps: []flow.Step{\n",
      '  flow.NewStep("fetch", Fetch, url),\n  flow.NewStep("resize", Resize, 800, "fetch"),\n}})',
    ]);
  }

  return {
    title: "Flows",

    async load() {
      page = await get("flows", { state, after }, signal);
    },

    draw() {
      const open = (form) => go("flow", { flow: form.elements.flow.value });
      return [
        heading("Flows"),
        panel(null, [
          tabs("States", states.map(([label, to]) => ({ label, link: href("flows", { state: to }), current: state === to })), "pills"),
          h("form.toolbar", { role: "search", onsubmit: submitted(open) },
            h("input", { type: "search", name: "flow", required: true, placeholder: "Flow ID", "aria-label": "Flow ID" }),
            h("button", null, "Look up")),
          page.flows.length > 0 ? flowTable(page.flows) : nothing(),
          cursorPager("flows", { state }, { after, next: page.next, shown: page.flows.length }),
        ], { key: "flows" }),
      ];
    },
  };
}

function flowTable(flows) {
  return h("div.messages.flows", null, table(flows, (flow) => flow.id, [
    { label: "Flow", style: "main", cell: (flow) => h("span.clip", null, flowLink(flow.id)) },
    flows.some((flow) => flow.name) && { label: "Name", style: "kind", cell: ({ name }) => name && h("span.clip", null, text(name)) },
    { label: "State", cell: (flow) => h("span.named", null, flowBadges(flow)) },
    { label: "Steps done", cell: ({ counts }) => progress(counts) },
    { label: "Dead", style: "number", cell: ({ counts }) => count(counts.dead) },
    { label: "Started", style: "number", cell: (flow) => relative(flow.started, session.overview.now) },
    { label: "Duration", style: "number", cell: took },
  ]));
}
