// How the states of jobs, flows and steps look, and the links between them.

import { href } from "./address.js";
import { h } from "./dom.js";
import { text } from "./format.js";
import { orphanBadge } from "./orphans.js";
import { badge } from "./parts.js";

export const tones = {
  running: "active", active: "active", done: "good", dead: "error", failed: "error", cancelled: "warning", retrying: "warning",
};

export const stateBadge = (state) => badge(state, tones[state]);

export const capital = (state) => state[0].toUpperCase() + state.slice(1);

// jobBadges shows the state of a job, and what the state alone does not tell. A dead job that is still in its own queue is dying.
export const jobBadges = ({ state, waiting, orphan, finished, died_in, unknown_kind }) => [
  waiting === "suspended" && state !== "dead" ? badge("suspended", "active") : stateBadge(state),
  waiting === "released" && !unknown_kind && [" ", badge(waiting)],
  state === "dead" && !finished && !died_in && [" ", badge("dying", "error")],
  unknown_kind && [" ", badge("unknown kind", "error")],
  orphan && [" ", orphanBadge(orphan)],
];

// readyJobs takes the figures of a queue. Its dead letters are ready messages too, but no worker is going to take them.
export const readyJobs = ({ ready, dead_letters }) => Math.max(0, ready - dead_letters);

export const flowLink = (flow) => h("a", { href: href("flow", { flow }) }, text(flow));

// stepAddress is the view of a step's job. That also asks the flow, which knows the step before and after its time in the queue.
export const stepAddress = (flow, { name, queue, message_id }) => href("job", { name: queue, job: message_id, flow, step: name });
export const stepLink = (flow, step, label = text(step.name)) => h("a", { href: stepAddress(flow, step) }, label);

// homeOf is the queue to which a job belongs, also while it is a dead letter.
export const homeOf = (job) => job.died_in ?? job.queue;

// recordAddress is the page of a job. Its queue and its ID are its address in all states. The rest tells it from other jobs with that ID.
export const recordAddress = (job, ref) =>
  href("job", { name: homeOf(job), job: job.message_id, seq: job.seq, in: job.died_in && job.queue, ref });

// deadLettersOf is the list of a flow's dead letters in a queue.
export const deadLettersOf = (flow, queue) => href("queue", { name: queue, header: `bourse.flow=${flow}` });
