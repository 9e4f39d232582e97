// Run now, replay, cancel and abort for all jobs that match a filter, and the purge of a queue. Each counts the jobs first, asks, and then
// acts on the counted jobs and on no other.

import { get, send } from "./api.js";
import { ask, wholeNumber } from "./dialog.js";
import { h } from "./dom.js";
import { number, plural, text } from "./format.js";
import { findImpact, impactWarning, mergeImpacts } from "./impact.js";
import { conditions, queryOf } from "./jobfilter.js";
import { orMessages, queued, selectMessages } from "./messages.js";
import { notify } from "./notifications.js";
import { chosenOrphanParams, confirmLabel, mergeOrphans, orphanFields, orphanWarning } from "./orphans.js";
import { facts } from "./parts.js";
import { session } from "./session.js";
import { awaitingNote, suspendedWarning } from "./timeline.js";

const mostNamed = 5; // queues in a dialog

// A verb has its words, which take those for the jobs, and its route. "none" is the title of a dialog that has found nothing.
export const verbs = {
  replay: {
    label: (jobs) => `Replay ${jobs}`, doing: (jobs) => `Replaying ${jobs}`, done: (jobs) => `Replayed ${jobs}`, route: "replay",
    none: "No job can be replayed",
    effect: "Dead letters are moved back to their source queues and delivered again. Other jobs are not affected.",
    fields: [{ name: "rate", label: "Jobs per second", type: "number", min: 1, placeholder: "No limit" }],
  },
  promote: {
    label: (jobs) => `Run ${jobs} now`, doing: (jobs) => `Making ${jobs} due`, done: (jobs) => `Made ${jobs} due now`, route: "promote",
    none: "No job can be made due",
    effect: "They skip the rest of their delay, backoff or sleep, and run as soon as a worker is free.",
  },
  cancel: {
    label: (jobs) => `Cancel ${jobs}`, doing: (jobs) => `Cancelling ${jobs}`, done: (jobs) => `Cancelled ${jobs}`, route: "cancel",
    none: "No job can be cancelled", danger: true,
    effect: "They are permanently deleted, and are not dead-lettered. Running handlers are not stopped.",
  },
  abort: {
    label: (jobs) => `Abort ${jobs}`, doing: (jobs) => `Aborting ${jobs}`, done: (jobs) => `Aborted ${jobs}`, route: "abort",
    none: "No job can be aborted", danger: true,
    effect: "They are permanently deleted, and are not dead-lettered. Their running handlers are stopped.",
  },
  purge: {
    label: (jobs) => `Purge ${jobs}`, doing: (jobs) => `Purging ${jobs}`, done: (jobs) => `Purged ${jobs}`, route: "cancel",
    none: "No job is waiting", danger: true,
    effect: "All jobs in the queue that are not running are permanently deleted. Newer jobs are kept, unless you purge without counting.",
  },
};

// A count has the number of jobs, some facts about them, and in "parts" the selections that restrict an action to them.
const emptyCount = () => ({
  jobs: 0, suspended: 0, awaiting: 0, unreadable: 0, unavailable: new Set(), states: new Map(), parts: [],
  orphans: mergeOrphans([]), impact: mergeImpacts([]),
});

// countMatches counts the matches to which a verb applies, and tells progress how many it has so far.
async function countMatches(verb, filter, signal, progress) {
  const count = emptyCount();
  for (let page = {}; ;) {
    page = await get("job-records", { ...queryOf(filter), select: verb, after: page.next }, signal);
    const { selected } = page;
    for (const figure of ["jobs", "suspended", "awaiting"]) count[figure] += selected[figure] ?? 0;
    for (const [state, n] of Object.entries(selected.states ?? {})) count.states.set(state, (count.states.get(state) ?? 0) + n);
    count.parts.push(...selected.parts);
    if (selected.orphans) count.orphans = mergeOrphans([count.orphans, selected.orphans]);
    if (selected.impact) count.impact = mergeImpacts([count.impact, selected.impact]);
    count.unreadable += page.unreadable ?? 0;
    page.unavailable?.forEach((queue) => count.unavailable.add(queue));
    if (!page.next) return count;
    progress(count.jobs);
  }
}

export function askForAll(verb, filter) {
  return countAndAsk(verb, filter, (signal, progress) =>
    orMessages(filter, signal, () => countMatches(verb, filter, signal, progress), (source) => source.select(verb, progress)));
}

// askToPurge also offers Broker.Purge, which takes one step however long the backlog is.
export async function askToPurge(name) {
  const [impact, detail] = await Promise.all([
    findImpact(name, { scope: "messages" }), get("queues/-", { name }).catch(() => null), // the count reports a failure
  ]);
  // Unlike a search for jobs, this takes unreadable messages too, and leaves the dead letters in other queues alone.
  countAndAsk("purge", { queue: name }, (signal, progress) => selectMessages("purge", { name, state: queued }, signal, progress), {
    label: "Purge without counting",
    warning: [suspendedWarning(detail?.queue.suspended), impactWarning(impact)],
    async run() {
      const { purged, suspended } = await send("POST", "queues/-/purge", { name });
      return inWords("purge", { done: purged, suspended });
    },
  });
}

// alternative is a second action for the dialog, which need not wait for the count.
async function countAndAsk(verb, filter, countJobs, alternative) {
  const { label, none, effect, danger, fields = [] } = verbs[verb];
  const scope = [!filter.queue && ["Queue", "all queues"], ...conditions(filter).map(([, ...pair]) => pair)].filter(Boolean);
  const { signal, update } = ask({ title: "Counting the jobs…", content: [facts(scope), alternative?.warning], danger, alternative });
  try {
    const progress = (soFar) => update({ title: `Counting the jobs… ${number(soFar)} so far` });
    const count = { ...emptyCount(), ...await countJobs(signal, progress) };
    const { jobs, awaiting, suspended, orphans, impact } = count;
    if (jobs === 0) {
      update({ title: none, content: [facts(scope), awaitingNote(awaiting), omissions(count)] });
      return;
    }
    const confirm = label(plural(jobs, "job"));
    const run = (values) => {
      carryOut(verb, count, { rate: wholeNumber("rate", values.rate), ...(verb === "replay" ? chosenOrphanParams(values) : {}) });
    };
    update({
      title: `${confirm}?`,
      content: [
        facts([...scope, ...breakdown(count, filter)]), h("p", null, effect), verb === "promote" && scheduledNote(count),
        awaitingNote(awaiting), omissions(count), danger && suspendedWarning(suspended), orphanWarning(orphans), impactWarning(impact),
      ],
      confirm: confirmLabel(confirm, orphans), run, fields: [...orphanFields(orphans), ...fields],
    });
  } catch (failure) {
    update({ title: "The jobs cannot be counted", failure });
  }
}

// breakdown returns the facts that a filter does not show: a search can match more states and queues than the user has in mind.
function breakdown({ states, parts }, filter) {
  const queues = [...Map.groupBy(parts, (part) => part.queue)].map(([queue, of]) => [queue, of.reduce((n, part) => n + part.jobs, 0)]);
  const named = queues.slice(0, mostNamed).map(([queue, n], i) => [i > 0 && ", ", `${number(n)} in `, text(queue)]);
  return [
    ["Jobs", [...states].map(([state, n]) => `${number(n)} ${state}`).join(", ")],
    ["Where", queues.some(([queue]) => queue !== filter.queue) && [named, queues.length > mostNamed && " and more"]],
  ];
}

// After an outage it is easy to overlook that a search also matches the reminders of next week.
const scheduledNote = ({ states }) => states.has("scheduled") && states.has("retrying") && h("p.banner", null,
  `This includes ${plural(states.get("scheduled"), "scheduled job")}. To run only those that have failed, go back and choose Retrying.`);

const omissions = ({ unreadable, unavailable }) => [
  unreadable > 0 && h("p.banner.error", null, `This leaves out ${plural(unreadable, "job")} that cannot be read.`),
  unavailable.size > 0 && h("p.banner.error", null, `This leaves out ${plural(unavailable.size, "queue")} without a majority.`),
];

const including = (suspended) => (suspended > 0 ? `, including ${plural(suspended, "suspended job")}` : "");

export const emptyResult = () => ({ done: 0, skipped: 0, awaiting: 0, orphans: 0, suspended: 0, failed: 0, failures: [] });

// inWords says what an action has done.
export const inWords = (verb, result) => [
  `${verbs[verb].done(plural(result.done, "job"))}${including(result.suspended)}.`,
  result.awaiting > 0 && ` Left ${number(result.awaiting)} that ${result.awaiting === 1 ? "awaits" : "await"} a signal.`,
  result.skipped > 0 && ` Skipped ${number(result.skipped)} that had left the queue or changed state.`,
  result.orphans > 0 && ` Left out ${number(result.orphans)} that no flow waits for.`,
  result.failed > 0 && [` Failed for ${number(result.failed)}`, result.failures[0] ? [": ", text(result.failures[0].message)] : "."],
];

// carryOut does not block the web UI, so that the counts can be watched meanwhile. It does not apply the filter again, since a counted job
// may have aged or become due by now. A queue that fails does not keep the others from their turn.
async function carryOut(verb, { jobs, awaiting, parts }, params) {
  const { doing, route } = verbs[verb];
  const stopped = new AbortController();
  const dismiss = notify(`${doing(plural(jobs, "job"))}…`, { stop: () => stopped.abort() });
  const total = emptyResult();
  const add = (result) => {
    for (const figure of ["done", "skipped", "awaiting", "orphans", "suspended", "failed"]) total[figure] += result?.[figure] ?? 0;
    total.failures.push(...result?.failures ?? []);
  };
  const errors = [];
  for (const alike of Map.groupBy(parts, ({ queue, state }) => JSON.stringify([queue, state])).values()) {
    const [{ queue: name, state }] = alike;
    const selections = alike.map((part) => part.selection);
    try {
      add(await send("POST", `queues/-/${route}`, { name, state, ...params }, { selections }, stopped.signal));
    } catch (error) {
      if (stopped.signal.aborted) break;
      add(error.result);
      errors.push(["In ", text(name), ": ", text(error.message), " "]);
    }
  }
  if (stopped.signal.aborted) notify("Stopped. Changes made so far are not undone.");
  else {
    const others = errors.length > 1 && `${plural(errors.length - 1, "more queue")} failed too. `;
    total.awaiting = Math.max(total.awaiting, awaiting); // a selection may or may not include those that the count has found
    notify([errors[0], others, inWords(verb, total)], { tone: errors.length + total.failed > 0 ? "error" : "good" });
  }
  dismiss();
  session.changed();
}
