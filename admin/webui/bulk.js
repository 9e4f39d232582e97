// Replay, promote, cancel, abort and purge of all messages that match a filter. Each counts them first, asks, and then acts on the counted
// messages and on no other.

import { get, send } from "./api.js";
import { ask, wholeNumber } from "./dialog.js";
import { h } from "./dom.js";
import { duration, number, plural, reason, text } from "./format.js";
import { findImpact, impactWarning } from "./impact.js";
import { notify } from "./notices.js";
import { confirmLabel, countOrphans, orphanFields, orphanWarning, skipsOrphans } from "./orphans.js";
import { facts } from "./parts.js";
import { selectAll } from "./search.js";
import { session } from "./session.js";
import { awaitingNote, suspendedWarning } from "./timeline.js";

const waiting = ["ready", "delayed"];

// A verb has its words and its route. "only" narrows a filter to the messages that the verb can act on.
export const verbs = {
  replay: {
    label: "Replay", doing: "Replaying", done: "Replayed", route: "replay",
    only: ({ state }) => ({ state: state ?? waiting, died: true }),
    effect: "Dead letters are moved back to their source queues and delivered again. Other messages are not affected.",
    fields: [{ name: "rate", label: "Messages per second", type: "number", min: 1, placeholder: "No limit" }],
  },
  promote: {
    label: "Promote", doing: "Promoting", done: "Promoted", route: "promote",
    effect: "They become ready immediately, skipping the rest of their delay or sleep.",
  },
  cancel: {
    label: "Cancel", doing: "Cancelling", done: "Cancelled", route: "cancel", danger: true,
    effect: "They are permanently deleted, and are not dead-lettered.",
  },
  abort: {
    label: "Abort", doing: "Aborting", done: "Aborted", route: "abort", danger: true,
    effect: "They are permanently deleted, and are not dead-lettered. Their running handlers are stopped.",
  },
  purge: {
    label: "Purge", doing: "Purging", done: "Purged", route: "cancel", danger: true,
    only: () => ({ state: waiting }),
    effect: "These ready and delayed messages are permanently deleted. Newer messages are kept, unless you purge without counting.",
  },
};

// conditions puts a filter into words, as triples of parameter, label and value.
export function conditions(filter) {
  const age = (value) => (Number.isNaN(Number(value)) ? text(value) : duration(Number(value)));
  const words = [
    ["state", "State", text], ["waiting", "Waiting", text], ["text", "Text", text], ["id", "ID", text], ["kind", "Kind", text],
    ["header", "Header", text], ["routing_key", "Routing key", text], ["group_id", "Group", text],
    ["min_age_ms", "Older than", age], ["max_age_ms", "Newer than", age],
    ["died_in", "Source queue", text], ["reason", "Reason", reason], ["note", "Error", (note) => (note ? text(note) : "(none given)")],
  ];
  return words.filter(([name]) => filter[name] !== undefined).map(([name, label, show]) => [name, label, show(filter[name])]);
}

// askForAll counts and asks. alternative is a second action for the dialog, which need not wait for the count.
export async function askForAll(verb, name, filter, alternative) {
  const { label, effect, danger, fields = [], only } = verbs[verb];
  const scope = facts([["Queue", text(name)], ...conditions(filter).map(([, ...pair]) => pair)]);
  const { signal, update } = ask({ title: "Counting the messages…", content: [scope, alternative?.warning], danger, alternative });
  const progress = (soFar) => update({ title: `Counting the messages… ${number(soFar)} so far` });
  const counted = { ...filter, ...only?.(filter) };
  try {
    const selected = await selectAll(name, counted, signal, progress);
    if (selected.matched === 0) {
      update({ title: "No message matches" });
      return;
    }
    const left = verb === "promote" ? selected.awaiting : 0;
    if (left === selected.matched) {
      update({ title: "No message can be promoted", content: [scope, awaitingNote(left)] });
      return;
    }
    // The filter is not applied again, since a counted message may have aged or become ready by now. But one that was waiting and
    // that a consumer has taken since is not cancelled: its handler would run on regardless.
    const wasWaiting = [counted.state].flat().every((state) => waiting.includes(state));
    const state = verb !== "promote" && wasWaiting ? waiting : null;
    const orphans = verb === "replay" && await countOrphans(name, counted, signal);
    const warning = orphans ? orphanWarning(orphans) : danger && impactWarning(await findImpact(name, counted, signal));
    const confirm = `${label} ${plural(selected.matched - left, "message")}`;
    const run = (values) => {
      const skip_orphans = orphans ? skipsOrphans(values) : null;
      carryOut(verb, { name, state, rate: wholeNumber("rate", values.rate), skip_orphans }, selected);
    };
    update({
      title: `${confirm}?`,
      content: [scope, h("p", null, effect), awaitingNote(left), danger && suspendedWarning(selected.suspended), warning],
      confirm: confirmLabel(confirm, orphans), run,
      fields: [...(orphans ? orphanFields(orphans) : []), ...fields],
    });
  } catch (failure) {
    update({ title: "The messages cannot be counted", failure });
  }
}

// askToPurge also offers Broker.Purge, which takes one step however long the backlog is.
export async function askToPurge(name) {
  const [impact, detail] = await Promise.all([
    findImpact(name, { scope: "messages" }), get("queues/-", { name }).catch(() => null), // the count reports a failure
  ]);
  askForAll("purge", name, {}, {
    label: "Purge without counting",
    warning: [suspendedWarning(detail?.queue.suspended), impactWarning(impact)],
    async run() {
      const { purged, suspended } = await send("POST", "queues/-/purge", { name });
      return `Purged ${plural(purged, "message")}${including(suspended)}.`;
    },
  });
}

const including = (suspended) => (suspended > 0 ? `, including ${plural(suspended, "suspended job")}` : "");

// inWords says what an action has done.
export const inWords = (verb, result) => [
  `${verbs[verb].done} ${plural(result.done, "message")}${including(result.suspended)}.`,
  result.awaiting > 0 && ` Left ${number(result.awaiting)} that ${result.awaiting === 1 ? "awaits" : "await"} a signal.`,
  result.skipped > 0 && ` Skipped ${number(result.skipped)} that had left the queue or changed state.`,
  result.orphans > 0 && ` Left out ${number(result.orphans)} that no flow waits for.`,
  result.failed > 0 && [` Failed for ${number(result.failed)}`, result.failures[0] ? [": ", text(result.failures[0].message)] : "."],
];

// carryOut does not block the web UI, so that the counts can be watched meanwhile.
async function carryOut(verb, params, { matched, selections }) {
  const { doing, route } = verbs[verb];
  const stopped = new AbortController();
  const dismiss = notify([`${doing} ${plural(matched, "message")} of `, text(params.name), "…"], { stop: () => stopped.abort() });
  try {
    const result = await send("POST", `queues/-/${route}`, params, { selections }, stopped.signal);
    notify(inWords(verb, result), { tone: result.failed > 0 ? "error" : "good" });
  } catch (error) {
    if (stopped.signal.aborted) notify("Stopped. Changes made so far are not undone.");
    else notify([text(error.message), " ", error.result && inWords(verb, error.result)], { tone: "error" });
  }
  dismiss();
  session.changed();
}
