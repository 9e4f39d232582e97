// What an operator can do with a flow after a failure: retry it, skip a step, or give it up.

import { send } from "./api.js";
import { ask } from "./dialog.js";
import { h } from "./dom.js";
import { text } from "./format.js";
import { change } from "./parts.js";
import { flowLink, stepLink } from "./states.js";

// retryButton is there for a flow that has failed or waits for a replay. If the job of a step is gone, the dialog shows the refusal.
export function retryButton({ id, recoverable, attention, reason, timeout_ms }) {
  return recoverable && (attention || reason) && change("Retry", () => ask({
    title: ["Retry the flow ", text(id), "?"],
    content: h("p", null, "Its dead steps leave their dead-letter queues and run again, and then the steps that wait for them or were ",
      "cancelled. Done steps and optional dead ones do not run again.", reason && timeout_ms && " The timeout starts again."),
    confirm: "Retry flow",
    async run() {
      await send("POST", "flows/-/retry", { flow: id });
      return ["Retrying the flow ", flowLink(id), "."];
    },
  }), "primary");
}

export function giveUpButton({ id, attention }) {
  return attention === "retry" && change("Give up", () => ask({
    title: ["Give up the flow ", text(id), "?"],
    content: h("p", null, "It stays failed, and no longer needs attention. The jobs of its cancelled steps are permanently removed, ",
      "so it can never be retried. Its dead letters stay."),
    confirm: "Give up flow",
    danger: true,
    async run() {
      await send("POST", "flows/-/cancel", { flow: id });
      return ["Gave up the flow ", flowLink(id), "."];
    },
  }), "danger");
}

// The attempts include one that is running.
const isRetried = (activity) => activity?.attempts > (activity?.state === "running" ? 1 : 0);

export const isSkippable = (flow, { state, callback, activity }) => Boolean(flow.recoverable) && flow.state !== "done" &&
  (state === "dead" || state === "cancelled" || (state === "waiting" && !callback) || isRetried(activity));

export function skipButton(flow, step) {
  return isSkippable(flow, step) && change("Skip", () => ask({
    title: ["Skip the step ", text(step.name), "?"],
    content: h("p", null, "Its job and its dead letters are permanently removed. The steps behind it run without its result, ",
      "and the flow can end as done.", flow.reason && " The flow goes on once no dead step is left."),
    confirm: "Skip step",
    danger: true,
    async run() {
      await send("POST", "flows/-/skip", { flow: flow.id, step: step.name });
      return ["Skipped the step ", stepLink(flow.id, step), "."];
    },
  }));
}

// whyNotRecoverable says why a flow that has not succeeded has no such buttons.
export function whyNotRecoverable({ recoverable, on_failure, outcome }) {
  if (recoverable) return null;
  if (outcome === "cancelled") return "A cancelled flow cannot be retried.";
  if (on_failure) return "It cannot be retried, since OnFailure has been released.";
  return "It cannot be retried: it was given up, has dropped its jobs at the limit, or is stored in a format that keeps no jobs.";
}
