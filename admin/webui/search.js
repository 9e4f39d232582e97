// Searches read jobs, which costs the broker more than its statistics do. So they run apart from the refresh, and are repeated
// sparingly.

import { get } from "./api.js";
import { queryOf } from "./jobfilter.js";
import { isRef, MessageSource, orMessages } from "./messages.js";
import { session } from "./session.js";

const restFactor = 20, longestRest = 30e3; // a search rests for twenty times as long as the broker took, up to half a minute

// Search keeps the result of find, an async function. If that result has "long", the search is repeated only on request. roundTrips
// is the number of requests that find makes one after another, at least.
export class Search {
  result = null;
  failure = null;
  running = false;
  #find;
  #roundTrips;
  #last = {}; // the version and the count of changes that the latest run is for
  #resultVersion;
  #version;
  #restUntil = 0;

  constructor(find, roundTrips = 1) {
    this.#find = find;
    this.#roundTrips = roundTrips;
  }

  // behind says that the queue has changed since the result was found.
  get behind() {
    return this.result !== null && this.#version !== this.#resultVersion;
  }

  // outdated says that the queue has changed, and that the search is not running again yet.
  get outdated() {
    return !this.running && this.#version !== this.#last.version;
  }

  // update runs the search if it is due. version is any value that differs when the queue has changed. With volatile, the result may have
  // changed although the version is the same. It waits for a quick search, so that the view appears whole. A slow one draws the view when
  // it ends.
  async update(version, volatile) {
    this.#version = version;
    const repeat = this.failure || ((this.outdated || volatile) && !this.result?.long);
    const due = this.#last.changes !== session.changes || (repeat && performance.now() >= this.#restUntil);
    if (due && !this.running) await Promise.race([this.run(), new Promise((resolve) => setTimeout(resolve, 300))]);
  }

  async run() {
    const start = performance.now();
    this.#last = { version: this.#version, changes: session.changes };
    this.running = true;
    try {
      this.result = await this.#find();
      this.#resultVersion = this.#last.version;
      this.failure = null;
    } catch (error) {
      this.failure = error;
    }
    this.running = false;
    const work = performance.now() - start - this.#roundTrips * session.roundTrip; // the time on the network costs the broker nothing
    this.#restUntil = performance.now() + Math.min(longestRest, restFactor * work);
    session.redraw();
  }
}

async function findPage(filter, bounds, signal) {
  const source = isRef(bounds.after) && await MessageSource.of(filter, signal);
  if (source) return source.page(bounds);
  return orMessages(filter, signal, () => get("job-records", { ...queryOf(filter), ...bounds }, signal), (other) => other.page(bounds));
}

// findJobs returns up to limit jobs that match. If there may be more, the result has "next".
export async function findJobs(filter, { after, limit, preview, mostRequests }, signal) {
  const found = { jobs: [], next: after, unreadable: 0, unavailable: new Set(), requests: 0 };
  do {
    const page = await findPage(filter, { after: found.next, limit: Math.min(1000, limit - found.jobs.length), preview }, signal);
    found.jobs.push(...page.jobs);
    found.unreadable += page.unreadable ?? 0;
    page.unavailable?.forEach((queue) => found.unavailable.add(queue));
    found.next = page.next;
    found.requests++;
  } while (found.next && found.requests < mostRequests && found.jobs.length < limit);
  return found;
}

// summarise counts the matches among the first 100,000 messages, and groups them by their deaths.
export const summarise = (name, filter, signal) => get("queues/-/summary", { name, ...filter }, signal);
