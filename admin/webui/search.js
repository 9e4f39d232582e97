// Searches read messages, which costs the broker more than its statistics do. So they run apart from the refresh, and are repeated
// sparingly.

import { isGiven } from "./address.js";
import { get } from "./api.js";
import { session } from "./session.js";

const mostRepeated = 2000; // a search that has read more messages is repeated only on request
const restFactor = 50, longestRest = 10e3; // one that has read fewer rests for fifty times as long as it took, up to ten seconds

const filterNames = [
  "state", "waiting", "text", "id", "kind", "header", "routing_key", "group_id", "min_age_ms", "max_age_ms", "died_in", "reason", "note",
];

// filterOf picks the parameters that say which messages match.
export function filterOf(params) {
  return Object.fromEntries(filterNames.filter((name) => isGiven(name, params[name])).map((name) => [name, params[name]]));
}

// Search keeps the result of find, an async function whose result has the number "scanned".
export class Search {
  result = null;
  failure = null;
  running = false;
  #find;
  #last = {}; // the version and the count of changes that the result is for
  #version;
  #restUntil = 0;

  constructor(find) {
    this.#find = find;
  }

  // outdated says that the queue has changed, and that the search will not run again by itself.
  get outdated() {
    return !this.running && this.#version !== this.#last.version && this.result?.scanned > mostRepeated;
  }

  // update runs the search if it is due. version is any value that differs when the queue has changed. It waits for a quick search, so
  // that the view appears whole. A slow one draws the view when it ends.
  async update(version) {
    this.#version = version;
    const changed = version !== this.#last.version && !this.outdated;
    const due = this.#last.changes !== session.changes || ((changed || this.failure) && performance.now() >= this.#restUntil);
    if (due && !this.running) await Promise.race([this.run(), new Promise((resolve) => setTimeout(resolve, 300))]);
  }

  // expire makes the next update repeat a small search, even if the version is the same.
  expire() {
    if (this.result?.scanned <= mostRepeated) this.#last.version = null;
  }

  async run() {
    const start = performance.now();
    this.#last = { version: this.#version, changes: session.changes };
    this.running = true;
    try {
      this.result = await this.#find();
      this.failure = null;
    } catch (error) {
      this.failure = error;
    }
    this.running = false;
    this.#restUntil = performance.now() + Math.min(longestRest, restFactor * (performance.now() - start));
    session.redraw();
  }
}

// findMessages returns up to limit messages that match. If there may be more, the result has "next". Each request reads at most 100,000
// messages or 64 MiB.
export async function findMessages(name, filter, { after, limit, preview, mostRequests }, signal) {
  const found = { messages: [], scanned: 0, next: after };
  for (let requests = 0; requests < mostRequests && found.messages.length < limit; requests++) {
    const params = { name, ...filter, after: found.next, limit: Math.min(1000, limit - found.messages.length), preview };
    const page = await get("queues/-/messages", params, signal);
    found.messages.push(...page.messages);
    found.scanned += page.scanned;
    found.next = page.next;
    if (!page.next) break;
  }
  return found;
}

// summarise counts the matches among the first 100,000 messages, and groups them by their deaths.
export const summarise = (name, filter, signal) => get("queues/-/summary", { name, ...filter }, signal);

// selectAll counts the matches that are in the queue now, and tells progress how many it has so far. It returns their number, how many
// of them are suspended and await a signal, and the selections that restrict an action to them.
export async function selectAll(name, filter, signal, progress) {
  const selected = { matched: 0, suspended: 0, awaiting: 0, selections: [] };
  for (let part = {}; ;) {
    part = await summarise(name, { ...filter, select: true, after: part.next, until: part.mark }, signal);
    selected.matched += part.matched;
    selected.suspended += part.suspended ?? 0;
    selected.awaiting += part.awaiting ?? 0;
    if (part.matched > 0) selected.selections.push(part.selection);
    if (!part.next) return selected;
    progress(selected.matched);
  }
}
