// The page of one job or message, wherever it is: its kind and arguments, attempts, timeline, outcome and headers.

import { activityBadges } from "../activity.js";
import { go, href } from "../address.js";
import { attemptInBrief, attemptsPanel } from "../attempts.js";
import { preview } from "../body.js";
import { h } from "../dom.js";
import { decoded, lastError, moment, number, plural, readableJSON, reason, text, visibleLines } from "../format.js";
import { jobButtons } from "../jobactions.js";
import { JobTracker } from "../jobtracker.js";
import { asJob } from "../messages.js";
import { empty, heading, panel, progress, queueLink, quiet } from "../parts.js";
import { skipButton } from "../recovery.js";
import { session } from "../session.js";
import { flowLink, jobBadges, stateBadge } from "../states.js";
import { isSuspended, suspendedBadge, suspensionBanner, timelinePanel } from "../timeline.js";
import { detailsPanel } from "./jobdetails.js";

// jobView takes the address of a JobTracker.
export function jobView(params, signal) {
  const { name = "", ref, flow } = params;
  const job = new JobTracker({ ...params, name }, signal);
  const list = params.in ?? name; // with a ref, the page of this queue has led here
  const left = () => ref && go("queue", session.list?.name === list ? session.list : { name: list });
  const opened = location.hash;
  let shortened = Boolean(flow) || Boolean(name && !ref && !params.seq);

  // shorten leaves the address that the job has in all its states, unless that would lead to another job with its ID.
  async function shorten() {
    shortened = true;
    if (!await job.isFoundByID() || signal.aborted || location.hash !== opened) return;
    history.replaceState(history.state, "", href("job", { name: job.home, job: job.id }));
  }

  async function load() {
    await job.load();
    if (job.record && !shortened) shorten();
  }

  function crumbs() {
    if (flow) return [h("a", { href: href("flows") }, "Flows"), " / ", flowLink(flow)];
    if (ref) return [h("a", { href: href("queues") }, "Queues"), " / ", queueLink(list)];
    return [h("a", { href: href("jobs") }, "Jobs"), job.home && [" / ", queueLink(job.home)]];
  }

  function unknown() {
    if (job.searching) return panel(null, empty("Searching…", "A long history, or the first lookup in a long queue, takes time."));
    const why = !job.home ? "No queue has a job with this ID, or remembers how it ended."
      : job.keepsHistory || job.settings?.status ? "The queue has no job with this ID, or no longer remembers how it ended."
      : "No such job is in the queue or among its dead letters. The queue keeps no status and no history of finished jobs.";
    return !job.failure && panel(null, empty("No such job", why, null,
      h("a.button", { href: href("jobs", { id: job.id }) }, "Search all queues")));
  }

  function draw() {
    const { live, finished, message, status, step, failure } = job;
    const known = live ?? finished ?? status ?? step;
    const shown = live ?? finished ?? (known ? null : message);
    const kind = (shown ?? known)?.kind;
    const id = text(step?.name ?? (job.id || `Job number ${message?.seq ?? ""}`));
    const attempt = known && attemptInBrief(job, session.overview.now);
    return [
      heading(kind ? text(kind) : id, {
        above: crumbs(),
        below: (kind || attempt) && [kind && id, kind && attempt && " · ", attempt],
        badges: known && [badges(job, known), step && activityBadges(step)],
        actions: [jobButtons(job, left), step && skipButton(job.flow, step)],
      }),
      !known && message && h("p.banner", { role: "status" }, "This job has left the queue. This is its last known state."),
      message?.error && h("p.banner.error", null, text(message.error)),
      failure && job.isJob && h("p.banner", { key: "record" }, h("span", null, "The record cannot be read: ", text(failure.message)),
        h("button", { onclick: () => session.changed() }, "Try again")),
      live && job.record?.unknown_kind && h("p.banner.error", { key: "kind" },
        "The last worker that got this job had no handler for its kind. Deploy one, or cancel the job."),
      known && !finished && suspensionBanner(known),
      !known && !shown ? unknown() : h("div.columns", null,
        h("div.stack", null, panels(job, shown)), detailsPanel(job, shown, session.overview.now)),
    ];
  }

  return { title: flow ? `Step of ${flow}` : name ? `Job in ${name}` : "Job", load, draw };
}

function badges({ live, record, finished, dead }, known) {
  if (!live) return !finished && isSuspended(known) ? suspendedBadge() : stateBadge(known.state);
  return jobBadges({ ...asJob(live, dead), unknown_kind: record?.unknown_kind });
}

// shown is the message or the record. Without either, only the status or the flow knows the job.
function panels(job, shown) {
  const { now } = session.overview;
  const { status, step, record, finished, result, dead } = job;
  const timeline = timelinePanel(shown ?? status ?? {}, { dead: dead && !finished, valueOf: (entry) => job.valueOf(entry) });
  if (!shown) return [timeline, outcome(status ?? step, result, !status)];
  return [
    !shown.error && job.body.draw(job.isJob ? "Arguments" : "Body"),
    record?.attempts ? attemptsPanel(record.attempts, now) : !finished && errorPanel(shown),
    timeline,
    finished ? outcome(finished, result) : progressPanel(shown),
    deathsPanel(job.queue, shown, now),
    !shown.error && headersPanel(shown),
  ];
}

// outcome takes a status, a finished record, or a step whose job the queue does not know.
function outcome(job, result, isStep) {
  const error = (title, ...content) => panel(title, h("ol.history", null, h("li", null, content)));
  const note = (...words) => panel("Result", h("p.note", null, quiet(words)));
  const pre = (words) => words && h("pre", null, visibleLines(words));
  const failure = lastError(job.activity ?? job);
  if (job.result_dropped) return note("The step is done. Its result was dropped, since the results of the flow had reached their limit.");
  if (isStep && job.state === "waiting") return note("The step waits for other steps, so its job is not in the queue yet.");
  switch (job.state) {
    case "done": return result?.draw() ?? note("The job is done. Its handler stored no result.");
    case "dead": return error("Dead-lettered", job.reason && h("p", null, reason(job.reason)), pre(decoded(job, "note") ?? failure));
    case "cancelled": return note("The job was cancelled or aborted", job.note ? [": ", text(job.note)] : ".");
    case "skipped": return note("The step was skipped: by an operator, or as a callback that the outcome of its flow did not need.");
    default: return [
      progressPanel(job), failure && error("Last error", pre(failure)), !job.journal && note("The job has not finished yet."),
    ];
  }
}

// progressPanel takes a job or a message.
function progressPanel({ progress: saved }) {
  const checkpoint = saved?.checkpoint_base64 ? `Not UTF-8. As Base64: ${saved.checkpoint_base64}` : saved?.checkpoint;
  return saved && panel("Progress", h("ol.history.active", null, h("li", null,
    progress(saved), checkpoint && [h("span.label", null, "Checkpoint"), h("pre", null, visibleLines(readableJSON(checkpoint)))])));
}

function errorPanel(message) {
  const error = lastError(message);
  return error && panel("Last error", h("ol.history", null, h("li", null,
    h("pre", null, visibleLines(error)), h("p", null, quiet(`${plural(message.failures, "failed attempt")} so far`)))));
}

function deathsPanel(name, message, now) {
  const dying = message.state === "dying" && { ...message, queue: name, count: 1, last: message.died_at };
  const deaths = [dying, ...(message.deaths ?? [])].filter(Boolean);
  return deaths.length > 0 && panel("Dead-letter history", h("ol.history", null, deaths.map((d) => h("li", null,
    h("p", null, reason(d.reason), " in ", queueLink(d.queue), d.failures > 0 && ` after ${plural(d.failures, "failed attempt")}`),
    d.note && h("pre", null, visibleLines(d.note)),
    d.note_base64 && h("pre", null, `Not UTF-8. As Base64: ${d.note_base64}`),
    h("p", null, quiet([moment(d.last, now), d.count > 1 && [` · ${number(d.count)} times, first `, moment(d.first, now)]]))))));
}

function headersPanel({ headers = {}, header_types = {} }) {
  const types = new Map(Object.entries(header_types));
  const typeOf = (name, value) => {
    const type = types.get(name) ?? (typeof value === "number" ? "integer" : typeof value);
    return ["bytes", "string"].includes(types.get(name)) ? `${type}, as Base64` : type;
  };
  const rows = Object.entries(headers);
  if (rows.length === 0) return panel("Headers", h("p.note", null, quiet("This message has no headers.")));
  return panel("Headers", h("dl.facts.headers", null, rows.map(([name, value]) => h("div", { key: name },
    h("dt", null, h("code", null, text(name))),
    h("dd", null, h("code", null, text(value)), " ", h("small", null, typeOf(name, value)))))));
}

// outcomeInBrief is the result or the error of a job, for a list.
export function outcomeInBrief(job) {
  const words = decoded(job, "note") ?? lastError(job) ?? preview({ body: job.result?.slice(0, 200), body_base64: job.result_base64 });
  return [job.reason && reason(job.reason), words && h("code.clip", null, text(words))];
}
