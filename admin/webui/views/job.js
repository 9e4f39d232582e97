// One job, by its id: its state and timeline, or how it ended and its result.

import { activityBadges, activityInBrief } from "../activity.js";
import { href } from "../address.js";
import { get, messagePath, send } from "../api.js";
import { Body, preview } from "../body.js";
import { h } from "../dom.js";
import { decoded, lastError, moment, number, reason, text, visibleLines } from "../format.js";
import { askToAbort, askToReschedule } from "../forms.js";
import { change, empty, facts, heading, panel, progress, queueLink, quiet, shardLink } from "../parts.js";
import { Search } from "../search.js";
import { skipButton } from "../recovery.js";
import { session } from "../session.js";
import { flowLink, stateBadge } from "../states.js";
import { isSuspended, suspendedBadge, suspensionBanner, timelinePanel, wakeButtons } from "../timeline.js";

const since = { waiting: "Arrived", running: "Started" };

// With flow and step, the job is a step of a flow.
export function jobView({ name = "", job: id = "", flow, step: stepName }, signal) {
  let job, step, ofFlow, result, untracked, deadLetters = "bourse.parked";
  let shownResult;
  const deadLetter = new Search(findDeadLetter);

  async function load() {
    [step, job, ofFlow] = await Promise.all([flow && loadStep(), loadJob(), flow && get("flows/-", { flow }, signal)]);
    const source = job ?? step ?? {};
    const fresh = source.result ?? source.result_base64;
    if (fresh !== shownResult) result = Body.of(source, "result", id, "Result");
    shownResult = fresh;
    if (job?.where) await deadLetter.update(job.since);
  }

  // findDeadLetter fetches the timeline of a dead job, which has left the queue with its message.
  async function findDeadLetter() {
    const [queue] = job.where;
    const { messages, scanned } = await get("queues/-/messages", { name: queue, id, died_in: name, preview: 0 }, signal);
    const newest = messages.at(-1);
    return { scanned, message: newest?.last_entry && await get(messagePath(newest.ref), { name: queue, preview: 0 }, signal) };
  }

  async function loadStep() {
    return (await get("flows/-/steps", { flow, step: stepName }, signal)).steps.find((found) => found.name === stepName);
  }

  async function loadJob() {
    if (flow && !name) return null; // the queue of the step was deleted
    try {
      return await get("queues/-/jobs/-", { name, job: id }, signal);
    } catch (error) {
      untracked = error.field === "status";
      if (!untracked && !error.gone) throw error;
    }
    const { settings } = await get("queues/-", { name }, signal); // fails if it is the queue that is gone
    if (!settings.dead_letter_exchange) deadLetters = settings.dead_letter_routing_key ?? deadLetters;
    return null;
  }

  const abort = () => askToAbort(name, id, () => send("POST", "queues/-/jobs/-/abort", { name, job: id }));
  const promote = () => send("POST", "queues/-/jobs/-/promote", { name, job: id });
  const reschedule = () => askToReschedule(id, "queues/-/jobs/-", { name, job: id });
  const messageIn = (queue, label) => h("a.button", { key: label, href: href("queue", { name: queue, id }) }, label);

  function unknown() {
    const why = untracked ? "The queue keeps no status of jobs, since it is declared without Queue.Status."
      : "The queue has no job with this ID, or no longer remembers how it ended.";
    return panel(null, empty("No status", why, null,
      h("div.buttons", null, messageIn(name, "Search the queue"), messageIn(deadLetters, "Search the dead letters"))));
  }

  function draw() {
    const known = job ?? step;
    const queued = job ? job.state === "waiting" || job.state === "running" : step?.state === "active";
    const where = job ? job.where?.[0] : step?.state === "dead" && deadLetters;
    const timeline = job?.where ? timelinePanel(deadLetter.result?.message, { dead: true }) : job && timelinePanel(job);
    return [
      heading(text(step?.name ?? id), {
        above: flow ? [h("a", { href: href("flows") }, "Flows"), " / ", flowLink(flow)] : [
          h("a", { href: href("queues") }, "Queues"), " / ", queueLink(name), " / ",
          h("a", { href: href("queue", { name, tab: "jobs" }) }, "Jobs"),
        ],
        badges: known && [job && isSuspended(job) ? suspendedBadge() : stateBadge(known.state), step && activityBadges(step)],
        actions: [
          job?.state === "waiting" && !isSuspended(job) && change("Reschedule", reschedule),
          queued && [job && wakeButtons(name, job, promote), messageIn(name, "Show the message"), change("Abort", abort, "danger")],
          where && messageIn(where, "Show the dead letter"),
          step && skipButton(ofFlow, step),
        ],
      }),
      job && suspensionBanner(job),
      !known ? unknown() : h("div.columns", null, h("div.stack", null, timeline, outcome(known, result, !job)),
        panel("Details", facts([...(step ? stepDetails(step) : []), ...(job ? details(job) : [])]))),
    ];
  }

  return { title: flow ? `Step of ${flow}` : `Job in ${name}`, load, draw };
}

// outcome takes a job, or a step whose job the queue does not know.
function outcome(job, result, isStep) {
  const error = (title, ...content) => panel(title, h("ol.history", null, h("li", null, content)));
  const note = (...words) => panel("Result", h("p.note", null, quiet(words)));
  const pre = (words) => words && h("pre", null, visibleLines(words));
  const failure = lastError(job.activity ?? job);
  if (job.result_dropped) return note("The step is done. Its result was dropped, since the results of the flow had reached their limit.");
  if (isStep && job.state === "waiting") return note("The step waits for other steps, so its job is not in the queue yet.");
  switch (job.state) {
    case "done": return result?.draw() ?? note("The job is done. Its handler stored no result.");
    case "dead": return error("Dead-lettered", job.reason && h("p", null, reason(job.reason)), pre(decoded(job, "note")));
    case "cancelled": return note("The job was cancelled or aborted", job.note ? [": ", text(job.note)] : ".");
    case "skipped": return note("The callback did not run, since not all steps have succeeded.");
    default: return [
      progressPanel(job), failure && error("Last error", pre(failure)), !job.journal && note("The job has not finished yet."),
    ];
  }
}

// progressPanel takes a job or a message.
export function progressPanel({ progress: saved }) {
  const checkpoint = saved?.checkpoint_base64 ? `Not UTF-8. As Base64: ${saved.checkpoint_base64}` : saved?.checkpoint;
  return saved && panel("Progress", h("ol.history.active", null, h("li", null,
    progress(saved), checkpoint && [h("span.label", null, "Checkpoint"), h("pre", null, visibleLines(checkpoint))])));
}

function details(job) {
  const { now } = session.overview;
  return [
    [since[job.state] ?? "Finished", moment(job.since, now)],
    ["Attempts", number(job.attempt)],
    ["Place in the queue", job.place > 0 && number(job.place)],
    ["Due", job.due && !isSuspended(job) && moment(job.due, now)],
    ["Shard", job.shard && shardLink(job.shard)],
    ["Dead letter in", job.where?.map((queue, i) => [i > 0 && ", ", queueLink(queue, { id: job.message_id })])],
  ];
}

const ownPolicies = {
  wait: "the flow waits for its replay", cancel: "the rest is cancelled", continue: "the flow goes on, since it is optional",
};

function stepDetails({ kind, queue, message_id, after, added_by, activity, on_dead }) {
  return [
    ["Now", activityInBrief({ activity })],
    ["Kind", kind && text(kind)],
    ["Queue", queue ? queueLink(queue) : "deleted"],
    ["Job ID", text(message_id)],
    ["Waits for", after?.map((name, i) => [i > 0 && ", ", text(name)])],
    ["Added by", added_by && text(added_by)],
    ["If it dies", ownPolicies[on_dead]],
  ];
}

// outcomeInBrief is the result or the error of a job, for a list.
export function outcomeInBrief(job) {
  const words = decoded(job, "note") ?? lastError(job) ?? preview({ body: job.result?.slice(0, 200), body_base64: job.result_base64 });
  return [job.reason && reason(job.reason), words && h("code.clip", null, text(words))];
}
