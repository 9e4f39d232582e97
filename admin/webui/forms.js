// The dialogs that publish, reschedule, declare, bind and delete.

import { go } from "./address.js";
import { get, send } from "./api.js";
import { dependentsOfExchange, dependentsOfQueue } from "./dependents.js";
import { ask, durationOf, invalid, warnUnlessJSON, wholeNumber, withHeaders } from "./dialog.js";
import { h } from "./dom.js";
import { moment, plural, text } from "./format.js";
import { findImpact, impactWarning } from "./impact.js";
import { notifyFailure } from "./notifications.js";
import { jobLink } from "./parts.js";
import { session } from "./session.js";
import { suspendedWarning } from "./timeline.js";

const parked = "bourse.parked";
const nameField = { name: "name", label: "Name", required: true };
const headersField = { name: "headers", label: "Headers, as JSON", lines: 2, placeholder: '{"tenant": "acme"}' };
const numberField = (name, label, placeholder, min = 0) => ({ name, label, placeholder, type: "number", min, half: true });
const durationField = (name, label, placeholder) => ({ name, label, placeholder, hint: "Seconds, or e.g. 15m, 2h, 7d.", half: true });

// Spaces around a name cannot be seen, and no program would use them.
function refuseSpaces(field, name) {
  if (name !== name.trim()) throw invalid(field, "A name cannot begin or end with a space.");
}

export const replicaChoices = [["1", "1: the loss of a disk loses messages"], ["3", "3"], ["5", "5"]];

// askToPublish publishes to a queue, or else to an exchange.
export function askToPublish({ queue, exchange }) {
  ask({
    title: ["Publish to ", text(queue ?? exchange)],
    confirm: "Publish",
    fields: [
      ...(queue ? [] : [{ name: "routing_key", label: "Routing key" }]),
      { name: "body", label: "Body", lines: 6, hint: "Sent as UTF-8, with LF as the line break." },
      headersField,
      { name: "kind", label: "Kind", placeholder: "None", hint: "A Mux finds the handler by this name. The body has the arguments." },
      { name: "message_id", label: "Message ID", placeholder: "Generated", half: true },
      numberField("max_retries", "Retries", "As in the queue"),
      durationField("delay_ms", "Delay", "None"),
      numberField("priority", "Priority", "0"),
    ],
    async run({ routing_key, kind, body, headers, message_id, max_retries, delay_ms, priority }, warn) {
      if (kind) warnUnlessJSON(body, warn);
      const message = {
        body, message_id, max_retries: wholeNumber("max_retries", max_retries), delay_ms: durationOf(delay_ms),
        priority: wholeNumber("priority", priority),
      };
      const answer = queue
        ? await send("POST", "queues/-/messages", { name: queue }, withHeaders(message, headers, kind))
        : await send("POST", "publish", {}, withHeaders({ ...message, exchange, routing_key, mandatory: true }, headers, kind));
      const id = jobLink(queue, answer.message_id);
      return answer.duplicate ? [id, " is a duplicate, so no message was added."] : ["Published ", id, "."];
    },
  });
}

export function askForQueue() {
  ask({
    title: "New queue",
    confirm: "Declare",
    fields: [
      nameField,
      numberField("max_retries", "Retries", "Default"),
      numberField("max_length", "Max messages", "No limit", 1),
      durationField("message_ttl_ms", "Message TTL", "No limit"),
      {
        name: "dead_letter_routing_key", label: "Dead-letter queue", placeholder: parked, half: true,
        hint: "Also keeps what outlives this TTL.",
      },
      durationField("status", "Keep job statuses for", "Not kept"),
      numberField("concurrency", "Concurrency limit", "No limit", 1),
      session.overview?.cluster?.replicas > 0 && { name: "replicas", label: "Replicas", choices: [["", "Default"], ...replicaChoices] },
    ].filter(Boolean),
    async run({ name, max_retries, max_length, message_ttl_ms, dead_letter_routing_key, status, concurrency, replicas }) {
      refuseSpaces("name", name);
      refuseSpaces("dead_letter_routing_key", dead_letter_routing_key);
      await send("PUT", "queues/-", { name }, {
        max_retries: wholeNumber("max_retries", max_retries),
        max_length: wholeNumber("max_length", max_length),
        message_ttl_ms: durationOf(message_ttl_ms),
        // A queue keeps expired messages only if it names its target. Without a TTL it names none, and so matches a plain declaration.
        dead_letter_routing_key: dead_letter_routing_key || (durationOf(message_ttl_ms) && parked),
        status: durationOf(status) && { window_ms: durationOf(status), list: true },
        concurrency: wholeNumber("concurrency", concurrency),
        replicas: wholeNumber("replicas", replicas),
      });
      go("queue", { name });
      return ["Declared ", text(name), "."];
    },
  });
}

export function askForExchange() {
  const choices = ["direct", "topic", "fanout", "headers", "consistent-hash"].map((type) => [type, type]);
  ask({
    title: "New exchange",
    confirm: "Declare",
    fields: [nameField, { name: "type", label: "Type", choices }],
    async run({ name, type }) {
      refuseSpaces("name", name);
      await send("PUT", "exchanges/-", { name }, { type });
      go("exchange", { name });
      return ["Declared ", text(name), "."];
    },
  });
}

// askToBind binds a queue to an exchange. One of the two is given.
export function askToBind(given) {
  const other = given.queue ? { name: "exchange", label: "Exchange" } : { name: "queue", label: "Queue" };
  ask({
    title: given.queue ? ["Bind ", text(given.queue)] : ["Bind a queue to ", text(given.exchange)],
    confirm: "Bind",
    fields: [
      { ...other, required: true },
      { name: "routing_key", label: "Binding key", hint: "For a topic exchange * is one word, and # is any number of words." },
      { ...headersField, hint: "Only for a headers exchange." },
    ],
    async run({ headers, ...binding }) {
      await send("PUT", "bindings", {}, withHeaders({ ...binding, ...given }, headers));
      return "Bound.";
    },
  });
}

function askToDestroy(title, effect, confirm, run, warning) {
  return ask({ title, content: [h("p", null, effect), warning], confirm, danger: true, run });
}

export async function askToAbort(name, id, abort) {
  const warning = id.includes("/") && impactWarning(await findImpact(name, { step: id }));
  const effect = [text(id), " is permanently deleted, and is not dead-lettered. If it is running, its handler is stopped."];
  askToDestroy("Abort 1 job?", effect, "Abort 1 job", async () => {
    await abort();
    return "Aborted 1 job.";
  }, warning);
}

// path and params name a job or a message.
export function askToReschedule(id, path, params) {
  ask({
    title: ["Move ", text(id), " to another time"],
    fields: [
      durationField("delay_ms", "From now", "2h"),
      { name: "deliver_at", label: "Or at", type: "datetime-local", max: "2261-12-31T23:59", hint: "In your time zone.", half: true },
    ],
    confirm: "Reschedule",
    async run(typed, warn) {
      const delay_ms = durationOf(typed.delay_ms);
      if (!delay_ms === !typed.deliver_at) throw invalid("delay_ms", "Fill in one of the two fields.");
      const request = delay_ms ? { delay_ms } : { deliver_at: new Date(typed.deliver_at).toISOString() };
      if (!delay_ms && new Date(typed.deliver_at) < new Date((await get("overview")).now)) {
        warn("deliver_at", "That time is in the past, so the job would run at once.");
      }
      const { due } = await send("POST", `${path}/reschedule`, params, request);
      return [jobLink(params.name, id), " is due ", moment(due, session.overview.now)];
    },
  });
}

export function askToUnbind(binding) {
  const effect = [text(binding.queue ?? binding.destination), " will no longer get messages from ", text(binding.exchange), " this way."];
  askToDestroy("Remove 1 binding?", effect, "Unbind", async () => {
    await send("DELETE", "bindings", {}, binding);
    return "Removed the binding.";
  });
}

// askToDelete asks with figures that it fetches itself, since the view may be frozen. If more has arrived by the time of the
// confirmation, it deletes nothing and asks again. The second confirmation is final: a busy queue could never be deleted otherwise.
async function askToDelete({ title, confirm, look, effect, warning, hasGrown, run }) {
  let seen, warned = false;
  try {
    seen = await look();
  } catch (error) {
    notifyFailure(error);
    return;
  }
  const { update } = askToDestroy(title, effect(seen), confirm, async () => {
    const now = await look();
    if (warned || !hasGrown(seen, now)) return run(warned ? null : now);
    warned = true;
    update({ content: [h("p", null, effect(now)), warning(now)] });
    throw invalid("", "More was added while this dialog was open, so nothing was deleted. Confirm again to delete it anyway.");
  }, warning(seen));
}

export function askToDeleteQueue(name) {
  return askToDelete({
    title: ["Delete the queue ", text(name), "?"],
    confirm: "Delete queue",
    async look() {
      const [impact, dependents] = await Promise.all([findImpact(name, { scope: "queue" }), dependentsOfQueue(name)]);
      return { impact, dependents, ...(await get("queues/-", { name })).queue };
    },
    warning: ({ impact, dependents, suspended }) => [suspendedWarning(suspended), impactWarning(impact), dependents],
    effect: ({ messages, consumers, stale }) => (stale
      ? "It is permanently deleted, with its bindings and all its messages. Their number is unknown, since its figures are stale."
      : `It is permanently deleted, with ${plural(messages, "message")} and its bindings. It has ${plural(consumers, "consumer")}.`),
    hasGrown: (seen, now) => now.messages > seen.messages || (now.messages > 0 && now.totals.published !== seen.totals.published) ||
      now.impact.flows.some(({ id }) => !seen.impact.flows.some((flow) => flow.id === id)),
    async run(checked) {
      // A cluster refuses the condition until all its members are upgraded.
      const conditional = checked?.messages === 0 && !session.overview.cluster;
      await send("DELETE", "queues/-", { name, if_empty: conditional || null });
      go("queues");
      return ["Deleted ", text(name), "."];
    },
  });
}

export function askToDeleteExchange(name) {
  return askToDelete({
    title: ["Delete the exchange ", text(name), "?"],
    confirm: "Delete exchange",
    look: async () => ({ dependents: await dependentsOfExchange(name), ...await get("bindings", { exchange: name, limit: 10000 }) }),
    warning: ({ dependents }) => dependents,
    effect: ({ total }) => `It is removed with ${plural(total, "binding")}. Publishes to it will fail. Queues keep their messages.`,
    hasGrown(seen, now) {
      const known = new Set(seen.bindings.map((binding) => JSON.stringify(binding)));
      return now.total > seen.total || now.bindings.some((binding) => !known.has(JSON.stringify(binding)));
    },
    async run() {
      await send("DELETE", "exchanges/-", { name });
      go("exchanges");
      return ["Deleted ", text(name), "."];
    },
  });
}
