// What depends on a queue or an exchange, as warnings for the dialog that deletes it.

import { get } from "./api.js";
import { diedIn, holdersIn } from "./deadletters.js";
import { h } from "./dom.js";
import { number, plural, text } from "./format.js";
import { summarise } from "./search.js";

const mostNamed = 5;

const warning = (...words) => h("p.banner.error", null, h("span", null, words));

// An operator may have to delete a queue while the rest cannot be read.
const unknown = (failure) => warning("It is unknown what else depends on it: ", text(failure.message));

const listing = (before, names, after) => names.length > 0 && warning(before,
  names.slice(0, mostNamed).map((name, i) => [i > 0 && ", ", text(name)]),
  names.length > mostNamed && ` and ${number(names.length - mostNamed)} more`, after);

const publishing = (schedules, matches) => schedules.filter(({ settings }) => matches(settings.message)).map(({ name }) => name);

export async function dependentsOfQueue(name) {
  try {
    const [{ schedules }, { bindings }, { dead_letters_from }, overview] = await Promise.all([
      get("schedules"), get("bindings", { queue: name, limit: 10000 }), get("queues/-", { name }), get("overview"),
    ]);
    const holders = holdersIn(overview).filter(({ queue }) => queue !== name);
    const summaries = await Promise.all(holders.map(({ queue }) => summarise(queue, { died_in: name })));
    const dead = diedIn(name, summaries);
    const partial = summaries.some(({ next }) => next);
    return [
      listing("Schedules publish to it: ", publishing(schedules, (m) => !m.exchange && m.routing_key === name),
        ". Their runs will be dropped."),
      listing("Schedules publish to its exchanges: ", publishing(schedules, (m) => bindings.some((b) => b.exchange === m.exchange)),
        ". Their runs will be dropped if they reach no other queue."),
      listing("It is a dead-letter queue of ", dead_letters_from.filter((from) => from !== name),
        ". Dead letters that reach no queue go to bourse.parked, unless their queue discards them."),
      (dead > 0 || partial) && warning("It has ", dead > 0 ? [partial && "at least ", plural(dead, "dead letter")] : "perhaps dead letters",
        " in other queues. They stay, but cannot be replayed until it is declared again."),
    ];
  } catch (failure) {
    return unknown(failure);
  }
}

export function dependentsOfExchange(name) {
  const warn = ({ schedules }) =>
    listing("Schedules publish to it: ", publishing(schedules, (m) => m.exchange === name), ". Their runs will be dropped.");
  return get("schedules").then(warn, unknown);
}
