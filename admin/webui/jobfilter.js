// The filter of the list of jobs: how an address expresses it, how the API takes it, and how it reads.

import { isGiven } from "./address.js";
import { duration, reason, text } from "./format.js";

const age = (value) => (Number.isNaN(Number(value)) ? text(value) : duration(Number(value)));
const time = (value) => (Number.isNaN(Date.parse(value)) ? text(value) : new Date(value).toLocaleString("en-GB"));

// Each condition has its parameter, its label, and how its value is shown. With ofMessages, a summary of messages takes it too.
const known = [
  { name: "queue", label: "Queue" },
  { name: "shard", label: "Shard" },
  { name: "state", label: "State", show: (state) => text(statesOf({ state }).join(" or ")) },
  { name: "q", label: "Search" },
  { name: "arg", label: "Arguments" },
  { name: "error", label: "Error contains" },
  { name: "text", label: "Text", ofMessages: true },
  { name: "id", label: "Job ID", ofMessages: true },
  { name: "kind", label: "Kind", ofMessages: true },
  { name: "group_id", label: "Tenant", ofMessages: true },
  { name: "header", label: "Header", ofMessages: true },
  { name: "routing_key", label: "Routing key", ofMessages: true },
  { name: "waiting", label: "Wait reason", ofMessages: true },
  { name: "min_age_ms", label: "Older than", show: age, ofMessages: true },
  { name: "max_age_ms", label: "Newer than", show: age, ofMessages: true },
  { name: "since", label: "From", show: time },
  { name: "until", label: "Until", show: time },
  { name: "dying", label: "Only", show: () => "dying" },
  { name: "died_in", label: "Source queue", ofMessages: true },
  { name: "reason", label: "Reason", show: reason, ofMessages: true },
  { name: "note", label: "Error", show: (note) => (note ? text(note) : "(none given)"), ofMessages: true },
];

const givenIn = (params) => known.filter(({ name }) => isGiven(name, params[name]));

// filterOf picks the parameters that say which jobs match. Bookmarks may have the state of a message, which it translates. In a queue of
// dead letters, the ready messages are dead jobs.
export function filterOf(params, { deadLetters } = {}) {
  const translated = new Map([
    ["ready", { state: deadLetters ? "dead" : "waiting" }], ["unacked", { state: "running" }], ["dying", { state: "dead", dying: "true" }],
  ]);
  return { ...Object.fromEntries(givenIn(params).map(({ name }) => [name, params[name]])), ...translated.get(params.state) };
}

const severalStates = new Map([["delayed", ["scheduled", "retrying"]], ["failed", ["retrying", "dead"]]]);

// statesOf returns the states that a filter asks for. It is empty if any will do.
export const statesOf = ({ state }) => severalStates.get(state) ?? (state ? [state] : []);

// scopeOf is the filter for the page of a queue or of a shard.
export function scopeOf(name) {
  const [, whole] = name.match(/^bourse\.shard\.(.*)\.\d+$/s) ?? [];
  return whole ? { queue: whole, shard: name } : { queue: name };
}

// argumentsOf splits `Customer=42 Name=Ann Lee` before each field, but not within double quotes.
const argumentsOf = (typed) => typed?.trim().split(/\s+(?=[^\s="]+=(?:[^"]*"[^"]*")*[^"]*$)/);

// queryOf returns the parameters of job-records.
export const queryOf = (filter) => ({ ...filter, state: statesOf(filter), arg: argumentsOf(filter.arg), preferMessages: null });

export const appliesToMessages = (filter) => givenIn(filter).every(({ ofMessages }) => ofMessages);

// conditions puts a filter into words, as triples of parameter, label and value.
export const conditions = (filter) => givenIn(filter).map(({ name, label, show = text }) => [name, label, show(filter[name])]);
