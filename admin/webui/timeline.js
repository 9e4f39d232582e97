// Durable jobs: the timeline of their steps, what they wait for, and the actions that wake them. A "job" here is a job or a message as
// the API returns it.

import { send } from "./api.js";
import { ask } from "./dialog.js";
import { h } from "./dom.js";
import { download } from "./export.js";
import { bytes, moment, number, plural, readableJSON, relative, text } from "./format.js";
import { attempt, perform } from "./notifications.js";
import { badge, change, jobLink, panel, quiet } from "./parts.js";
import { session } from "./session.js";

const kinds = new Map([
  ["step", { label: "step", tone: "good" }],
  ["failed", { label: "step failed", tone: "warning", note: "The handler has gone on from this error." }],
  ["version", { label: "version", tone: "good" }],
  ["sleeping", { label: "sleeping", tone: "active", until: "Wakes up " }],
  ["slept", { label: "slept", tone: "good" }],
  ["awaiting", { label: "awaiting signal", tone: "active", until: "Times out " }],
  ["received", { label: "signal received", tone: "good" }],
  ["timed_out", { label: "timed out", tone: "warning" }],
  ["signal", { label: "signal stored", note: "The job has not awaited this signal yet." }],
]);

export const awaitsSignal = (job) => job.last_entry?.kind === "awaiting";
export const sleeps = (job) => job.last_entry?.kind === "sleeping";
export const isSuspended = (job) => awaitsSignal(job) || sleeps(job);

// namesOf returns the signals that an entry is about, or else its own name.
const namesOf = ({ name, signals }) => signals ?? [name];

export const suspendedBadge = () => badge("suspended", "active");

// suspensionBanner says what a suspended job waits for, and until when.
export function suspensionBanner(job) {
  if (!isSuspended(job)) return null;
  const { until } = job.last_entry;
  const name = namesOf(job.last_entry).join(" or ");
  const [doing, end] = sleeps(job) ? ["This job sleeps in ", ". It wakes up "] : ["This job awaits the signal ", ". The wait times out "];
  return h("p.banner", { key: "suspended" },
    h("span", null, doing, h("strong", null, text(name)), end, relative(until, session.overview.now), "."));
}

// lastEntryInBrief says how far a job has come, for a list.
export function lastEntryInBrief(job, now) {
  const entry = job.last_entry;
  if (!entry) return null;
  if (!isSuspended(job)) return h("small.clip", null, "after ", text(entry.name));
  const [doing, end] = sleeps(job) ? ["sleeps in ", "wakes up "] : ["awaits ", "times out "];
  const name = namesOf(entry).join(" or ");
  return [h("small.clip", null, doing, text(name)), h("small.clip", null, end, relative(entry.until, now))];
}

// timelinePanel shows the journal of a job. With dead it ends with the place where the job has stopped. valueOf fetches the
// value of an entry.
export function timelinePanel({ journal } = {}, { dead, valueOf } = {}) {
  if (!journal) return null;
  const { now } = session.overview;
  const row = (entry, index) => {
    const { kind, name, at, until, signals } = entry;
    const looks = kinds.get(kind) ?? { label: text(kind) };
    return h("li", { key: `${kind} ${name} ${kind === "failed" ? index : ""}`, class: looks.tone ?? "stored" },
      h("div.event", null, h("span.named", null, h("strong", null, text(name)), badge(looks.label, looks.tone)), quiet(moment(at, now))),
      signals && h("p", null, signals.length > 1 ? "Signals: " : "Signal: ", text(signals.join(", "))),
      until && h("p", null, looks.until, moment(until, now)),
      looks.note && h("p", null, quiet(looks.note)),
      entryValue(entry, valueOf));
  };
  const stopped = dead && h("li.error", { key: "stopped" },
    h("div.event", null, h("span.named", null, h("strong", null, "Stopped here"), badge("dead-lettered", "error"))),
    h("p", null, quiet("A replay does not repeat the steps above.")));
  const stored = (entry) => entry.kind === "signal";
  return panel("Timeline", h("ol.timeline", null, journal.filter((e) => !stored(e)).map(row), stopped, journal.filter(stored).map(row)));
}

const mostShown = 4096; // characters of a value

function entryValue(entry, valueOf) {
  const { name, value = "", omitted_bytes } = entry;
  if (!omitted_bytes && value.length <= mostShown) return value && h("pre", null, text(readableJSON(value)));
  const save = () => attempt(async () => {
    download(value || await valueOf(entry), name, "json");
    return ["Downloaded the value of ", text(name), "."];
  });
  return h("div.named", null, quiet(`A value of ${bytes(omitted_bytes ?? new Blob([value]).size)}`),
    h("button", { onclick: save }, "Download value"));
}

// wakeButtons are the actions for a durable job that is in its own queue. promote sends the request that ends a sleep.
export function wakeButtons(queue, job, promote) {
  const runNow = () => perform(async () => {
    await promote();
    return "The sleep has ended. The job is due now.";
  });
  return [
    sleeps(job) && change("Run now", runNow),
    job.journal && change("Send signal", () => askToSignal(queue, job), awaitsSignal(job) && "primary"),
  ];
}

function askToSignal(queue, job) {
  const awaited = awaitsSignal(job) ? namesOf(job.last_entry)[0] : "";
  ask({
    title: ["Send a signal to ", text(job.message_id)],
    content: h("p", null, "The first value wins, unless the job cannot decode it. A signal that the job does not await yet is kept. ",
      "If several jobs have this ID, the newest gets the signal."),
    confirm: "Send",
    fields: [
      { name: "signal", label: "Name", value: awaited, required: true },
      {
        name: "value", label: "Value, as JSON", lines: 4, autofocus: Boolean(awaited),
        hint: 'Of the type that the handler awaits, such as true, 42, "text" or {"approved": true}.',
      },
    ],
    async run({ signal, value }) {
      // The value is sent as it was typed, and the server checks it. JSON.parse would round integers beyond 2^53.
      await send("POST", "queues/-/jobs/-/signals/-", { name: queue, job: job.message_id, signal }, value);
      return ["Sent the signal ", text(signal), " to ", jobLink(queue, job.message_id), "."];
    },
  });
}

// suspendedWarning is for a dialog that removes jobs, of which n are suspended jobs.
export const suspendedWarning = (n) => n > 0 && h("p.banner.error", null,
  `This removes ${plural(n, "suspended job")}. ${n === 1 ? "Its" : "Their"} remaining steps never run.`);

// awaitingNote is for a dialog that makes jobs due, of which n await a signal.
export const awaitingNote = (n) => n > 0 && h("p.banner", null,
  n === 1 ? "1 job awaits a signal, and is left as it is." : `${number(n)} jobs await a signal, and are left as they are.`);
