// One flow: its counts, its graph if it is small enough, and its steps.

import { activityBadges, activityInBrief, stalledQueues } from "../activity.js";
import { href } from "../address.js";
import { get, send } from "../api.js";
import { ask } from "../dialog.js";
import { h } from "../dom.js";
import { duration, moment, number, plural, text } from "../format.js";
import { Graph } from "../graph.js";
import { badge, change, cursorPager, empty, facts, heading, panel, queueLink, quiet, table, tabs, tiles } from "../parts.js";
import { giveUpButton, isSkippable, retryButton, skipButton, whyNotRecoverable } from "../recovery.js";
import { session } from "../session.js";
import { deadLettersOf, flowLink, stateBadge, stepLink } from "../states.js";
import { flowBadges, isHeld, took } from "./flows.js";
import { outcomeInBrief } from "./job.js";

const mostDrawn = 500; // steps
const mostNameBytes = 4000; // in the address of one request
const mostNamed = 3; // of the steps that one waits for

const states = { waiting: "Waiting", active: "Active", done: "Done", dead: "Dead", cancelled: "Cancelled", skipped: "Skipped" };
const policies = { wait: "wait for its replay", cancel: "cancel the rest", continue: "continue" };

export function flowView({ flow: id = "", state, after }, signal) {
  const graph = new Graph(id);
  const steps = (params) => get("flows/-/steps", { flow: id, ...params }, signal);
  let flow, page, callbacks, version, all;

  // Steps are read again only when the flow has moved: a search by state among a million takes the broker a while.
  async function load() {
    const fresh = await get("flows/-", { flow: id }, signal);
    const called = (await steps({ step: ["OnSuccess", "OnFailure", "OnEnd"] })).steps.filter((step) => step.callback);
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
    for (let part = {}; found.length <= mostDrawn + 3;) {
      part = await steps({ after: part.next });
      found.push(...part.steps);
      if (!part.next) return found.sort((a, b) => (a.callback ?? 0) - (b.callback ?? 0) || (a.order ?? 0) - (b.order ?? 0));
    }
    return null;
  }

  const cancel = () => ask({
    title: ["Cancel the flow ", text(id), "?"],
    content: h("p", null, "Its steps that have not ended are permanently removed, and their running handlers are stopped.",
      " The flow cannot be retried afterwards.", flow.on_failure && !flow.outcome && " OnFailure then undoes its work.",
      callbacks.some((step) => step.name === "OnEnd") && " Then OnEnd runs."),
    confirm: "Cancel flow",
    danger: true,
    async run() {
      await send("POST", "flows/-/cancel", { flow: id });
      return ["Cancelled the flow ", flowLink(id), "."];
    },
  });

  function draw() {
    const { counts } = flow;
    const shown = Object.entries(states).filter(([to]) => to !== "skipped" || counts.skipped > 0 || state === to);
    const only = (to) => href("flow", { flow: id, state: to });
    return [
      heading(text(id), {
        above: [h("a", { href: href("flows") }, "Flows"), flow.name && [" / ", text(flow.name)]],
        badges: flowBadges(flow),
        actions: [retryButton(flow), giveUpButton(flow), flow.state === "running" && change("Cancel flow", cancel, "danger")],
      }),
      flow.reason && reasonBanner(flow),
      (isHeld(flow) || flow.attention === "compensation") && heldBanner(flow, callbacks),
      stalledQueues([...(all ?? page.steps), ...callbacks]),
      flow.forgotten > 0 && h("p.banner", null, `To save memory, the flow has forgotten ${plural(flow.forgotten, "done step")}.`),
      tiles([
        { label: "Steps", value: number(counts.total), link: only(), note: flow.open && "more are expected" },
        ...shown.map(([to, label]) =>
          ({ label, value: number(counts[to] ?? 0), link: only(to), tone: to === "dead" && counts.dead > 0 && "error" })),
      ]),
      graph.drawable && graph.draw(),
      h("div.columns.flow", null,
        panel("Steps", [
          tabs("States", [[undefined, "All"], ...shown].map(([to, label]) =>
            ({ label, link: only(to), current: state === to })), "pills"),
          page.steps.length > 0 ? stepTable(flow, page.steps) : empty(after ? "No more steps" : ["No step is ", text(state ?? "stored")]),
          cursorPager("flow", { flow: id, state }, { after, next: page.next, shown: page.steps.length }),
        ], { actions: !graph.drawable && counts.total > 0 && quiet("Too large for a graph") }),
        panel("Details", details(flow, callbacks))),
    ];
  }

  return { title: `Flow ${id}`, load, draw };
}

function reasonBanner(flow) {
  const cancelled = flow.outcome === "cancelled";
  const why = whyNotRecoverable(flow);
  return h("p.banner", { key: "reason", class: !cancelled && "error" },
    h("span", null, cancelled ? "Cancelled: " : "Failed: ", text(flow.reason.text), ".", why && ` ${why}`));
}

function whyHeld({ attention, counts, on_failure, deadline }, callbacks) {
  if (attention === "compensation") {
    return "OnFailure has not succeeded, so the work of the flow is not undone. Replay its dead letter, or undo the work by hand.";
  }
  if (callbacks.some((step) => step.state === "dead")) return "The flow waits for the replay of a dead callback.";
  const waits = `The flow has ${plural(counts.dead, "dead step")}, and waits for the replay. Independent steps continue.`;
  if (!on_failure) return waits;
  return `${waits} OnFailure runs only if you cancel the flow${deadline ? ", or when it times out" : ""}.`;
}

function heldBanner(flow, callbacks) {
  const { id, dead_letter_queues: queues = [] } = flow;
  return h("p.banner.error", { key: "held" },
    h("span", null, whyHeld(flow, callbacks)),
    h("span.buttons", null, queues.map((queue) => h("a.button", { key: queue, href: deadLettersOf(id, queue) },
      queues.length > 1 ? text(queue) : "Show the dead letters"))));
}

// waitsFor says in brief what comes before a step.
function waitsFor({ after = [], added_by, callback }) {
  if (callback) return "callback";
  const more = after.length > mostNamed && ` and ${number(after.length - mostNamed)} more`;
  const named = after.slice(0, mostNamed).map((name, i) => [i > 0 ? ", " : "after ", text(name)]);
  return named.length > 0 ? [named, more] : added_by && ["added by ", text(added_by)];
}

function stepTable(flow, steps) {
  const name = (step) => [h("span.clip", null, stepLink(flow.id, step)), h("small.clip", null, waitsFor(step))];
  const state = (step) => [
    stateBadge(step.state), step.optional && [" ", badge("optional")], activityBadges(step),
    step.activity && h("small.clip", null, activityInBrief(step)),
  ];
  const skips = session.writable && steps.some((step) => isSkippable(flow, step));
  const outcome = (step) => (step.result_dropped ? quiet("result dropped") : outcomeInBrief(step.activity ?? step));
  return h("div.messages.outcomes.steps", null, table(steps, (step) => step.name, [
    { label: "Step", style: "main", cell: name },
    steps.some((step) => step.kind) && { label: "Kind", style: "kind", cell: ({ kind }) => kind && h("span.clip", null, text(kind)) },
    { label: "State", style: "state", cell: state },
    { label: "Result or error", style: "wide", cell: outcome },
    skips && { label: "Action", head: h("span.unseen", null, "Action"), style: "action", cell: (step) => skipButton(flow, step) },
  ]));
}

function details(flow, callbacks) {
  const at = (time) => time && moment(time, session.overview.now);
  return facts([
    ["Started", at(flow.started)],
    ["Ended", at(flow.ended)],
    ["Duration", took(flow)],
    ["Timeout", flow.timeout_ms > 0 && duration(flow.timeout_ms)],
    ["Times out", at(flow.deadline)],
    ["Resumed", flow.resumed > 0 && plural(flow.resumed, "time")],
    ["Kept until", at(flow.expires)],
    ["On a dead step", policies[flow.on_dead]],
    ...callbacks.map((step) => [step.name, stepLink(flow.id, step, stateBadge(step.state))]),
    ["Queues", flow.queues.length > 0 && flow.queues.map((queue, i) => [i > 0 && ", ", queueLink(queue)])],
  ]);
}
