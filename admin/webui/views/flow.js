// One flow: its counts, its graph if it is small enough, and its steps.

import { activityBadges, activityInBrief, stalledQueues } from "../activity.js";
import { href } from "../address.js";
import { get, send } from "../api.js";
import { ask } from "../dialog.js";
import { h } from "../dom.js";
import { moment, number, plural, text } from "../format.js";
import { Graph } from "../graph.js";
import { change, cursorPager, empty, facts, heading, panel, queueLink, quiet, table, tabs, tiles } from "../parts.js";
import { session } from "../session.js";
import { deadLettersOf, stateBadge, stepAddress } from "../states.js";
import { flowBadges, isHeld, took } from "./flows.js";
import { outcomeInBrief } from "./job.js";

const mostDrawn = 500; // steps
const mostNameBytes = 4000; // in the address of one request
const mostNamed = 3; // of the steps that one waits for

const states = { waiting: "Waiting", active: "Active", done: "Done", dead: "Dead", cancelled: "Cancelled" };
const policies = { wait: "wait for its replay", cancel: "cancel the rest", continue: "continue" };

export function flowView({ flow: id = "", state, after }, signal) {
  const graph = new Graph(id);
  const steps = (params) => get("flows/-/steps", { flow: id, ...params }, signal);
  let flow, page, callbacks, version, all;

  // Steps are read again only when the flow has moved: a search by state among a million takes the broker a while.
  async function load() {
    const fresh = await get("flows/-", { flow: id }, signal);
    const called = (await steps({ step: ["OnSuccess", "OnEnd"] })).steps;
    const now = JSON.stringify([fresh, called]);
    if (now !== version) {
      all = fresh.counts.total <= mostDrawn ? await allSteps() : null;
      graph.update(all ?? []);
      page = all && !after ? { steps: all.filter((step) => !state || step.state === state) } : await pageOfSteps(fresh);
    } else {
      await updateActivities();
    }
    [flow, callbacks, version] = [fresh, called, now];
  }

  // A retry, or the loss of a consumer, changes no count of the flow. So the active steps are read again, by name, which needs no search.
  async function updateActivities() {
    const active = [...(all ?? []), ...page.steps].filter((step) => step.state === "active");
    const names = [...new Set(active.map((step) => step.name))];
    const activities = new Map();
    while (names.length > 0) {
      const some = [];
      for (let bytes = 0; names.length > 0 && some.length < 256 && bytes < mostNameBytes;) {
        some.push(names.pop());
        bytes += "&step=".length + encodeURIComponent(some.at(-1)).length;
      }
      for (const step of (await steps({ step: some })).steps) activities.set(step.name, step.activity);
    }
    for (const step of active) step.activity = activities.get(step.name);
  }

  const pageOfSteps = ({ counts }) => (counts[state] === 0 ? { steps: [] } : steps({ state, after }));

  // allSteps returns null if the flow has outgrown the graph meanwhile.
  async function allSteps() {
    const found = [];
    for (let part = {}; found.length <= mostDrawn + 2;) {
      part = await steps({ after: part.next });
      found.push(...part.steps);
      if (!part.next) return found.sort((a, b) => (a.callback ?? 0) - (b.callback ?? 0) || (a.order ?? 0) - (b.order ?? 0));
    }
    return null;
  }

  const cancel = () => ask({
    title: ["Cancel the flow ", text(id), "?"],
    content: h("p", null, "Its steps that have not ended are permanently removed, and their running handlers are stopped.",
      callbacks.some((step) => step.name === "OnEnd") && " Then OnEnd runs."),
    confirm: "Cancel flow",
    danger: true,
    async run() {
      await send("POST", "flows/-/cancel", { flow: id });
      return ["Cancelled the flow ", text(id), "."];
    },
  });

  function draw() {
    const { counts } = flow;
    const only = (to) => href("flow", { flow: id, state: to });
    return [
      heading(text(id), {
        above: [h("a", { href: href("flows") }, "Flows"), flow.name && [" / ", text(flow.name)]],
        badges: flowBadges(flow),
        actions: flow.state === "running" && change("Cancel flow", cancel, "danger"),
      }),
      isHeld(flow) && heldBanner(flow),
      stalledQueues([...(all ?? page.steps), ...callbacks]),
      flow.forgotten > 0 && h("p.banner", null, `To save memory, the flow has forgotten ${plural(flow.forgotten, "done step")}.`),
      tiles([
        { label: "Steps", value: number(counts.total), link: only(), note: flow.open && "more are expected" },
        ...Object.entries(states).map(([to, label]) =>
          ({ label, value: number(counts[to]), link: only(to), tone: to === "dead" && counts.dead > 0 && "error" })),
      ]),
      graph.drawable && graph.draw(),
      h("div.columns.flow", null,
        panel("Steps", [
          tabs("States", [[undefined, "All"], ...Object.entries(states)].map(([to, label]) =>
            ({ label, link: only(to), current: state === to })), "pills"),
          page.steps.length > 0 ? stepTable(id, page.steps) : empty(after ? "No more steps" : ["No step is ", text(state ?? "stored")]),
          cursorPager("flow", { flow: id, state }, { after, next: page.next, shown: page.steps.length }),
        ], { actions: !graph.drawable && counts.total > 0 && quiet("Too large for a graph") }),
        panel("Details", details(flow, callbacks))),
    ];
  }

  return { title: `Flow ${id}`, load, draw };
}

function heldBanner({ id, counts, dead_letter_queues: queues = [] }) {
  return h("p.banner.error", null,
    h("span", null, `The flow waits for the replay of ${plural(counts.dead, "dead step")}. Independent steps continue.`),
    h("span.buttons", null, queues.map((queue) => h("a.button", { key: queue, href: deadLettersOf(id, queue) },
      queues.length > 1 ? text(queue) : "Show the dead letters"))));
}

const stepLink = (flow, step, label = text(step.name)) => h("a", { href: stepAddress(flow, step) }, label);

// waitsFor says in brief what comes before a step.
function waitsFor({ after = [], added_by, callback }) {
  if (callback) return "callback";
  const more = after.length > mostNamed && ` and ${number(after.length - mostNamed)} more`;
  const named = after.slice(0, mostNamed).map((name, i) => [i > 0 ? ", " : "after ", text(name)]);
  return named.length > 0 ? [named, more] : added_by && ["added by ", text(added_by)];
}

function stepTable(flow, steps) {
  const name = (step) => [h("span.clip", null, stepLink(flow, step)), h("small.clip", null, waitsFor(step))];
  const state = (step) => [stateBadge(step.state), activityBadges(step), step.activity && h("small.clip", null, activityInBrief(step))];
  const outcome = (step) => (step.result_dropped ? quiet("result dropped") : outcomeInBrief(step.activity ?? step));
  return h("div.messages.outcomes.steps", null, table(steps, (step) => step.name, [
    { label: "Step", style: "main", cell: name },
    steps.some((step) => step.kind) && { label: "Kind", style: "kind", cell: ({ kind }) => kind && h("span.clip", null, text(kind)) },
    { label: "State", style: "state", cell: state },
    { label: "Result or error", style: "wide", cell: outcome },
  ]));
}

function details(flow, callbacks) {
  const at = (time) => time && moment(time, session.overview.now);
  return facts([
    ["Started", at(flow.started)],
    ["Ended", at(flow.ended)],
    ["Duration", took(flow)],
    ["Kept until", at(flow.expires)],
    ["On a dead step", policies[flow.on_dead]],
    ...callbacks.map((step) => [step.name, stepLink(flow.id, step, stateBadge(step.state))]),
    ["Queues", flow.queues.length > 0 && flow.queues.map((queue, i) => [i > 0 && ", ", queueLink(queue)])],
  ]);
}
