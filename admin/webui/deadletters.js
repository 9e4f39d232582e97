// The statistics count a dead letter for the queue that holds it. Where it has died, and why, takes a summary of that queue.

import { Search, summarise } from "./search.js";
import { session } from "./session.js";

// holdersIn returns the largest dead-letter queues of an overview, each {queue, count}.
export const holdersIn = ({ problems }) => problems.filter(({ kind }) => kind === "dead_letters");

// diedIn adds up the dead letters of a queue in some summaries. A queue may be named "constructor".
export const diedIn = (name, summaries) => summaries.reduce((n, { died_in }) => n + (Object.hasOwn(died_in, name) ? died_in[name] : 0), 0);

export class DeadLetters {
  searches = new Map(); // dead-letter queue -> the Search for its summary

  async load(signal) {
    const holders = session.overview.restricted ? [] : holdersIn(session.overview);
    const searchOf = (queue) => this.searches.get(queue) ?? new Search(() => summarise(queue, {}, signal));
    this.searches = new Map(holders.map(({ queue }) => [queue, searchOf(queue)]));
    await Promise.all(holders.map(({ queue, count }) => this.searches.get(queue).update(count)));
  }

  // of counts the dead letters that a queue holds, and its own in other queues. With "more", some may not be counted yet.
  of({ name, dead_letters, dying, totals }) {
    const searches = [...this.searches].filter(([holder]) => holder !== name).map(([, search]) => search);
    const complete = this.searches.size === (session.overview.problem_counts.dead_letters ?? 0) &&
      searches.every(({ result, outdated }) => result && !result.next && !outdated);
    const elsewhere = diedIn(name, searches.map(({ result }) => result).filter(Boolean));
    const own = this.searches.get(name);
    const held = Math.max(dead_letters, own?.result && !own.outdated ? own.result.matched : 0); // its summary is read a moment later
    return { count: held + dying + elsewhere, more: !complete && totals.dead > totals.discarded };
  }
}
