// The messages of one queue, as a second source for the list of jobs. A broker cannot search jobs while a member of its cluster or its
// server is too old, or if its engine lacks the feature. A queue must stay readable then, and its jobs must stay within reach of actions.

import { get } from "./api.js";
import { findImpact } from "./impact.js";
import { appliesToMessages, statesOf } from "./jobfilter.js";
import { countOrphans } from "./orphans.js";

export const queued = ["ready", "delayed"];

// replayable says whether a message waits in another queue than the one where it died.
export const replayable = (name, m) => queued.includes(m.state) && m.deaths?.length > 0 && m.deaths[0].queue !== name;

// asJob gives a message the state of a job. With dead it is a dead letter.
export function asJob(m, dead) {
  const alive = { ready: "waiting", unacked: "running", dying: "dead" }[m.state] ?? (m.failures > 0 ? "retrying" : "scheduled");
  return { ...m, state: dead ? "dead" : alive, died_in: dead && m.state !== "dying" ? m.deaths?.[0].queue : undefined };
}

// isRef tells the cursor of a list of messages from that of a search for jobs.
export const isRef = (after) => Boolean(after?.startsWith("m"));

// worksOnDeadLetters takes the answer of GET queues/-. Other queues dead-letter to such a queue in order to delay messages. A search for
// jobs would call all of them dead, also while they run.
export const worksOnDeadLetters = ({ queue, settings, dead_letters_from }) =>
  dead_letters_from.length > 0 && queue.consumers > 0 && queue.name !== "bourse.parked" && !(settings.history?.window_ms > 0);

// orMessages returns what ofJobs does. If the broker cannot search jobs, or the filter has preferMessages, it calls ofMessages with the
// MessageSource of the filter instead.
export async function orMessages(filter, signal, ofJobs, ofMessages) {
  const preferred = filter.preferMessages && await MessageSource.of(filter, signal);
  if (preferred) return ofMessages(preferred);
  try {
    return await ofJobs();
  } catch (error) {
    const cannotSearch = error.type === "unsupported" || error.field === "broker.jobs";
    const source = cannotSearch && await MessageSource.of(filter, signal);
    if (!source) throw error;
    return ofMessages(source);
  }
}

export class MessageSource {
  #name;
  #conditions;
  #states;
  #dying;
  #holdsDeadLetters;
  #signal;

  // of returns null if the messages of one queue cannot answer the filter.
  static async of({ queue, shard, state, dying, q, ...conditions }, signal) {
    if (!queue || !appliesToMessages(conditions) || (q && conditions.text)) return null;
    const source = new MessageSource();
    source.#name = shard ?? queue;
    source.#conditions = { text: q, ...conditions, preferMessages: null };
    source.#states = statesOf({ state });
    source.#dying = dying;
    source.#holdsDeadLetters = (await get("queues/-", { name: queue }, signal)).queue.dead_letters > 0;
    source.#signal = signal;
    return source;
  }

  // #params returns the filter for the messages of jobs in these states, or null if there are no such messages.
  #params(states) {
    const params = { name: this.#name, ...this.#conditions };
    if (states.length === 0) return params;
    const died = this.#holdsDeadLetters ? false : null;
    const delayed = (...waits) => {
      const waiting = waits.filter((wait) => (params.waiting ?? wait) === wait);
      return waiting.length > 0 && { state: ["delayed"], waiting, died };
    };
    const narrowing = new Map([
      ["scheduled", delayed("scheduled", "released", "suspended")], ["retrying", delayed("retrying")],
      ["retrying,dead", delayed("retrying")], // its dead letters are in another queue
      ["scheduled,retrying", { state: ["delayed"], died }], ["waiting", { state: ["ready"], died }], ["running", { state: ["unacked"] }],
      ["dead", this.#holdsDeadLetters && !this.#dying ? { state: queued, died: true } : { state: ["dying"] }],
    ]).get(states.join());
    return narrowing ? { ...params, ...narrowing } : null;
  }

  // page is a page of GET job-records.
  async page({ after, limit, preview }) {
    const params = this.#params(this.#states);
    if (!params) return { jobs: [] };
    const { messages, next } = await get("queues/-/messages", { ...params, after, limit, preview }, this.#signal);
    return { jobs: messages.map((m) => this.#row(m)), next };
  }

  #row(m) {
    const dead = this.#holdsDeadLetters && replayable(this.#name, m);
    const promotable = !dead && m.state === "delayed" && m.last_entry?.kind !== "awaiting";
    const death = dead ? m.deaths[0] : m;
    return {
      ...asJob(m, dead), queue: this.#name, at: m.enqueued_at, reason: death.reason, last_error: m.error ?? death.note ?? m.last_error,
      actions: [dead && "replay", promotable && "promote", "cancel", "abort"].filter(Boolean),
    };
  }

  // count is the answer of GET job-records?count=true, without the kinds.
  async count(states) {
    const counted = { figures: [], partial: [] };
    for (const state of states) {
      const params = this.#params([state]);
      if (!params) continue;
      const { matched, next } = await get("queues/-/summary", params, this.#signal);
      counted.figures.push({ kind: "", state, jobs: matched, failures: 0, ran_ms: 0 });
      if (next) counted.partial.push(state);
    }
    return counted;
  }

  // select is selectMessages for the matches to which a verb applies.
  async select(verb, progress) {
    const applicable = { promote: ["scheduled", "retrying"], replay: this.#holdsDeadLetters && !this.#dying ? ["dead"] : [] }[verb];
    const states = applicable?.filter((state) => this.#states.length === 0 || this.#states.includes(state)) ?? this.#states;
    const params = states.length > 0 || !applicable ? this.#params(states) : null;
    return params ? selectMessages(verb, params, this.#signal, progress) : {};
  }
}

// selectMessages counts the messages that match the parameters now, and tells progress how many it has so far. It returns the fields of a
// count in bulk.js that it knows.
export async function selectMessages(verb, { name, ...filter }, signal, progress) {
  const count = { jobs: 0, suspended: 0, awaiting: 0, parts: [] };
  // A job that starts before the user has confirmed is not cancelled, since its handler would run on regardless.
  const state = verb !== "promote" && filter.state?.every((wanted) => queued.includes(wanted)) ? queued : null;
  let page = {};
  do {
    page = await get("queues/-/summary", { name, ...filter, select: true, after: page.next, until: page.mark }, signal);
    const awaiting = verb === "promote" ? page.awaiting ?? 0 : 0;
    count.jobs += page.matched - awaiting;
    count.awaiting += awaiting;
    count.suspended += page.suspended ?? 0;
    if (page.matched > 0) count.parts.push({ queue: name, jobs: page.matched - awaiting, state, selection: page.selection });
    progress(count.jobs);
  } while (page.next);
  if (verb === "replay") count.orphans = await countOrphans(name, filter, signal);
  else if (verb !== "promote") count.impact = await findImpact(name, filter, signal);
  return count;
}
