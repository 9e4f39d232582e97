// One job, by its id: its state, or how it ended and its result.

import { href } from "../address.js";
import { get, send } from "../api.js";
import { Body } from "../body.js";
import { h } from "../dom.js";
import { decoded, lastError, moment, number, reason, text, visibleLines } from "../format.js";
import { askToAbort } from "../forms.js";
import { badge, change, empty, facts, heading, panel, queueLink, quiet } from "../parts.js";
import { session } from "../session.js";

const tones = { running: "active", done: "good", dead: "error", cancelled: "warning" };
const since = { waiting: "Arrived", running: "Started" };

export const jobBadge = (state) => badge(state, tones[state]);

export function jobView({ name = "", job: id = "" }, signal) {
  let job, result, untracked;

  async function load() {
    try {
      const fresh = await get("queues/-/jobs/-", { name, job: id }, signal);
      if (fresh.result !== job?.result || fresh.result_base64 !== job?.result_base64) result = Body.of(fresh, "result", id, "Result");
      job = fresh;
    } catch (error) {
      untracked = error.field === "status";
      if (!untracked && !error.gone) throw error;
      if (error.gone) await get("queues/-", { name }, signal); // fails if it is the queue that is gone
      job = result = null;
    }
  }

  const abort = () => askToAbort(id, () => send("POST", "queues/-/jobs/-/abort", { name, job: id }));
  const messageIn = (queue, label) => h("a.button", { key: queue, href: href("queue", { name: queue, id }) }, label);

  function unknown() {
    const why = untracked ? "The queue keeps no status of jobs, since it is declared without Queue.Status."
      : "The queue has no job with this ID, or no longer remembers how it ended.";
    return panel(null, empty("No status", why, null,
      h("div.buttons", null, messageIn(name, "Search the queue"), messageIn("bourse.parked", "Search the dead letters"))));
  }

  function draw() {
    const queued = job?.state === "waiting" || job?.state === "running";
    return [
      heading(text(id), {
        above: [h("a", { href: href("queues") }, "Queues"), " / ", queueLink(name), " / ",
          h("a", { href: href("queue", { name, tab: "jobs" }) }, "Jobs")],
        badges: job && jobBadge(job.state),
        actions: [
          queued && [messageIn(name, "Show the message"), change("Abort", abort, "danger")],
          job?.where && messageIn(job.where[0], "Show the dead letter"),
        ],
      }),
      job ? h("div.columns", null, h("div.stack", null, outcome(job, result)), panel("Details", details(job))) : unknown(),
    ];
  }

  return { title: `Job in ${name}`, load, draw };
}

function outcome(job, result) {
  const error = (title, ...content) => panel(title, h("ol.history", null, h("li", null, content)));
  const note = (words) => panel("Result", h("p.note", null, quiet(words)));
  const pre = (words) => words && h("pre", null, visibleLines(words));
  switch (job.state) {
    case "done": return result?.draw() ?? note("The job is done. Its handler stored no result.");
    case "dead": return error("Dead-lettered", h("p", null, reason(job.reason)), pre(decoded(job, "note")));
    case "cancelled": return note("The job was cancelled or aborted.");
    default: return [lastError(job) && error("Last error", pre(lastError(job))), note("The job has not finished yet.")];
  }
}

function details(job) {
  const { now } = session.overview;
  return facts([
    [since[job.state] ?? "Finished", moment(job.since, now)],
    ["Attempts", number(job.attempt)],
    ["Place in the queue", job.place > 0 && number(job.place)],
    ["Due", job.due && moment(job.due, now)],
    ["Dead letter in", job.where?.map((queue, i) => [i > 0 && ", ", queueLink(queue, { id: job.message_id })])],
  ]);
}
