// The attempts in the record of a job: when, how long, which worker, and how each has ended.

import { h } from "./dom.js";
import { decoded, duration, moment, number, plural, relative, text, visibleLines } from "./format.js";
import { badge, panel, quiet } from "./parts.js";

const outcomes = new Map([
  ["running", { tone: "active" }],
  ["done", { tone: "good" }],
  ["failed", { tone: "error" }],
  ["rejected", { tone: "error" }],
  ["timed_out", { tone: "error", note: "It missed its ack deadline." }],
  ["lost", { tone: "error", note: "Its worker died, or lost its connection." }],
  ["interrupted", { tone: "warning", note: "Its worker was shut down while the handler ran. That does not count as a failure." }],
  ["cancelled", { tone: "warning" }],
]);

// A record lacks the attempts in the middle of a long series, so these two go by their numbers.
export const attemptsOf = ({ attempts }) => attempts?.at(-1).number ?? 0;
export const failuresOf = ({ attempts }) => attempts?.findLast((a) => outcomes.get(a.outcome)?.tone === "error")?.number ?? 0;

// attemptsInQueue takes a message or a row of the list. Its deliveries would also count those that no handler ran, as of an unknown kind.
export const attemptsInQueue = ({ state, failures = 0 }) => failures + (state === "running" || state === "unacked" ? 1 : 0);

// attemptsInList takes a row of the list. A queue without a history has no attempts, but counts the failures. A dead letter does so anew.
export const attemptsInList = (job) => attemptsOf(job) || attemptsInQueue(job) || (job.died_in && job.deaths[0].failures) || 0;

// attemptInBrief says how far the job of a JobTracker has come with its retries, such as "attempt 7 of 21 is due in 1 min".
export function attemptInBrief({ live, record, status, settings, dead }, now) {
  if (!live || dead) {
    const n = attemptsOf(record ?? {}) || (live ? live.failures || live.deaths?.[0].failures : status?.attempt);
    return n > 0 && h("strong", null, plural(n, "attempt"));
  }
  const retries = live.max_retries ?? settings.max_retries;
  const of = retries >= live.failures && ` of ${number(retries + 1)}`; // the limit may be -1, or may have been lowered
  const when = { ready: " is next", delayed: [" is due ", live.ready_at && relative(live.ready_at, now)] }[live.state];
  return [h("strong", null, `attempt ${number(live.failures + 1)}`, of), live.waiting !== "suspended" && when];
}

// attemptsPanel begins with the latest attempt.
export function attemptsPanel(attempts, now) {
  const row = (a, i) => {
    const { tone, note } = outcomes.get(a.outcome) ?? {};
    const error = decoded(a, "error");
    const missing = a.number - 1 - (attempts[i - 1]?.number ?? 0);
    return [
      h("li", { key: a.number, class: tone },
        h("div.event", null,
          h("span.named", null, h("strong", null, `Attempt ${number(a.number)}`), badge(text(a.outcome.replace("_", " ")), tone),
            a.ran_ms !== undefined && quiet(`after ${duration(a.ran_ms)}`)),
          quiet(moment(a.began, now))),
        a.worker && h("p", null, quiet(text(a.worker))),
        error ? h("pre", null, visibleLines(error)) : note && h("p", null, note),
        a.stack && h("details", null, h("summary", null, "Stack"), h("pre", null, visibleLines(a.stack)))),
      missing > 0 && h("li.stored", { key: `before ${a.number}` }, quiet(`${plural(missing, "attempt")} not kept`)),
    ];
  };
  return panel("Attempts", h("ol.timeline.attempts", null, attempts.map(row).reverse()));
}
