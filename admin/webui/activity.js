// Why an active step of a flow does not move.

import { h } from "./dom.js";
import { number, plural, relative } from "./format.js";
import { badge, queueLink } from "./parts.js";
import { session } from "./session.js";

const states = new Map([
  ["running", "running"], ["ready", "in the queue"], ["limited", "held by a limit"], ["backoff", "retry"], ["delayed", "delayed"],
  ["suspended", "suspended"], ["in_transit", "in transit"], ["unknown", "queue unreadable"],
]);

// activityBadges are the reasons that need an operator.
export const activityBadges = ({ activity: a }) => a && [
  a.paused && [" ", badge("paused", "warning")], a.group_paused && [" ", badge("group paused", "warning")],
  a.no_consumer && [" ", badge("no consumer", "error")],
];

// activityInBrief says what the job of a step is doing, until when, and after how many attempts.
export function activityInBrief({ activity: a }) {
  if (!a) return null;
  const attempts = a.state === "running" ? a.attempts > 1 && `attempt ${number(a.attempts)}`
    : a.attempts > 0 && plural(a.attempts, "failed attempt");
  const due = a.due && [a.state === "backoff" ? " " : ", due ", relative(a.due, session.overview.now)];
  return [states.get(a.state) ?? "active", due, attempts && ` · ${attempts}`];
}

// activityInAWord is for the graph, which has no room for more.
export function activityInAWord({ state, activity: a }) {
  if (a?.paused || a?.group_paused) return "paused";
  if (a?.no_consumer) return "no consumer";
  if (a?.state === "delayed" || a?.state === "suspended") return a.state;
  return a?.attempts > (a?.state === "running" ? 1 : 0) ? "retrying" : state;
}

// stalledQueues returns a banner for each queue that holds up some of the steps.
export function stalledQueues(steps) {
  const banners = (flag, words) => [...new Set(steps.filter((step) => step.activity?.[flag]).map((step) => step.queue))].map((queue) =>
    h("p.banner", { key: `${flag} ${queue}` }, h("span", null, "Steps wait in the queue ", queueLink(queue), words)));
  return [
    banners("paused", ", which is paused."), banners("group_paused", ", where their message group is paused."),
    banners("no_consumer", ", which has no consumer."),
  ];
}
