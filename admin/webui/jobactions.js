// The buttons on the page of a job or a message. "job" is a JobTracker.

import { go } from "./address.js";
import { messagePath, send } from "./api.js";
import { ask } from "./dialog.js";
import { h } from "./dom.js";
import { askToEdit } from "./edit.js";
import { text } from "./format.js";
import { askToAbort, askToReschedule } from "./forms.js";
import { findImpactOn, impactWarning } from "./impact.js";
import { replayable } from "./messages.js";
import { perform } from "./notifications.js";
import { orphanParams, orphansAmong, orphanWarning } from "./orphans.js";
import { change, jobLink, queueLink } from "./parts.js";
import { isSuspended, suspendedWarning, wakeButtons } from "./timeline.js";

// jobButtons calls left after an action has taken the message out of its queue.
export function jobButtons(job, left) {
  if (job.live) return messageButtons(job, left);
  if (job.finished) {
    return [change("Enqueue again", () => askToEnqueue(job.finished), "primary"), change("Erase", () => askToErase(job), "danger")];
  }
  const queued = job.status ? ["waiting", "running"].includes(job.status.state) : job.step?.state === "active";
  return queued && buttonsByID(job);
}

// buttonsByID work before the search has found the message in a long backlog.
function buttonsByID({ queue: name, id, status }) {
  const post = (action) => () => send("POST", `queues/-/jobs/-/${action}`, { name, job: id });
  const reschedule = () => askToReschedule(id, "queues/-/jobs/-", { name, job: id });
  return [
    status && wakeButtons(name, status, post("promote")),
    status?.state === "waiting" && !isSuspended(status) && change("Reschedule", reschedule),
    change("Abort", () => askToAbort(name, id, post("abort")), "danger"),
  ];
}

function messageButtons({ queue: name, live: message, body, dead }, left) {
  const path = messagePath(message.ref);

  // The broker checks too, since the flow may have ended after the message was read.
  async function sendReplay(runOrphan) {
    const { orphans } = await send("POST", `${path}/replay`, { name, ...orphanParams(runOrphan) });
    if (orphans) return "The job was not replayed, since its flow has just stopped waiting for it.";
    left();
    const [{ queue }] = message.deaths;
    return ["Replayed ", jobLink(queue, message.message_id), " to ", queueLink(queue), "."];
  }

  const askToReplayOrphan = () => ask({
    title: ["Replay ", text(message.message_id), "?"],
    content: orphanWarning(orphansAmong([message])),
    confirm: "Replay as a plain job",
    danger: true,
    run: () => sendReplay(true),
  });

  const replay = () => (message.orphan ? askToReplayOrphan() : perform(() => sendReplay(false)));

  const sendPromote = () => send("POST", `${path}/promote`, { name });

  const promote = () => perform(async () => {
    await sendPromote();
    return "The job is due now.";
  });

  const cancel = async () => ask({
    title: "Cancel 1 job?",
    content: [
      h("p", null, text(message.message_id), " is permanently removed from its queue, and is not dead-lettered.",
        message.state === "unacked" && " Its running handler is not stopped."),
      isSuspended(message) && suspendedWarning(1),
      impactWarning(await findImpactOn(name, [message])),
    ],
    confirm: "Cancel 1 job",
    danger: true,
    async run() {
      await send("DELETE", path, { name });
      left();
      return "Cancelled 1 job.";
    },
  });

  const abort = () => askToAbort(name, message.message_id, async () => {
    await send("POST", `${path}/abort`, { name });
    left();
  });

  const waiting = message.state === "ready" || message.state === "delayed";
  return [
    replayable(name, message) && change("Replay", replay, "primary"),
    !dead && wakeButtons(name, message, sendPromote),
    message.state === "delayed" && !dead && !isSuspended(message) && change("Run now", promote),
    waiting && !dead && !isSuspended(message) && change("Reschedule", () => askToReschedule(message.message_id, path, { name })),
    waiting && !message.error && change("Edit", () => askToEdit(path, name, message, body)),
    message.state === "unacked" && change("Abort", abort, "danger"),
    change("Cancel job", cancel, "danger"),
  ];
}

function askToEnqueue({ message_id: job, queue, seq, flow, journal }) {
  ask({
    title: ["Enqueue ", text(job), " again?"],
    content: h("p", null, "A copy with the same arguments goes to ", text(queue), ". It has a new ID, so no deduplication stops it.",
      journal && " It repeats all steps.", flow && " It is not a step of the flow."),
    confirm: "Enqueue",
    async run() {
      const { message_id } = await send("POST", "job-records/-/enqueue", { job, queue, seq });
      return ["Enqueued the copy ", jobLink(queue, message_id), "."];
    },
  });
}

function askToErase({ id, queue }) {
  ask({
    title: ["Erase ", text(id), "?"],
    content: h("p", null, "The history of ", text(queue), " permanently forgets each job with this ID, with its arguments and attempts."),
    confirm: "Erase",
    danger: true,
    async run() {
      await send("DELETE", "job-records/-", { job: id, queue });
      go("jobs", { queue });
      return "Erased the job.";
    },
  });
}
