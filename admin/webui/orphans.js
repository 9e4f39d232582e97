// Orphans are the dead letters that their flow no longer waits for. They would run as plain jobs, such as a charge after its refund.
// So lists mark them, and each replay leaves them out unless the user has seen a warning and has chosen otherwise.

import { get } from "./api.js";
import { h } from "./dom.js";
import { plural, text } from "./format.js";
import { badge } from "./parts.js";

const mostNamed = 5; // flows in a dialog

const reasons = new Map([
  ["cancelled", "flow cancelled"], ["failed", "flow failed"], ["done", "flow done"], ["forgotten", "flow forgotten"],
  ["given_up", "step given up"], ["unknown", "flow unreadable"], ["retryable", "flow can be retried"],
]);

const inWords = (reason) => reasons.get(reason) ?? text(reason);

export const orphanBadge = (reason) => badge(inWords(reason), "warning");

// countOrphans counts the orphans among the messages of a queue that match a filter.
export async function countOrphans(name, filter, signal) {
  const parts = [];
  do {
    const { next, mark } = parts.at(-1) ?? {};
    parts.push(await get("queues/-/orphans", { name, ...filter, after: next, until: mark }, signal));
  } while (parts.at(-1).next);
  return mergeOrphans(parts);
}

// mergeOrphans adds up several counts of orphans.
export const mergeOrphans = (counts) => ({
  orphans: counts.reduce((n, count) => n + count.orphans, 0),
  unknown: counts.reduce((n, count) => n + count.unknown, 0),
  flows: counts.flatMap((count) => count.flows),
});

// orphansAmong counts the orphans among jobs or messages as the API lists them.
export function orphansAmong(messages) {
  const unknown = messages.filter((m) => m.orphan === "unknown").length;
  const flows = messages.filter((m) => m.orphan && m.orphan !== "unknown").map((m) => ({ id: m.flow, reason: m.orphan }));
  return { orphans: flows.length, unknown, flows };
}

export function orphanWarning({ orphans, unknown, flows }) {
  const distinct = [...new Map(flows.map((flow) => [flow.id, flow])).values()];
  const named = distinct.slice(0, mostNamed).map(({ id, reason }, i) => [i > 0 && ", ", text(id), " (", inWords(reason), ")"]);
  return [
    orphans > 0 && [`No flow waits for ${plural(orphans, "dead letter")} any more: `, named, distinct.length > mostNamed && " and more",
      ". A replay runs such a step as a plain job, even if its flow has been undone."],
    distinct.some(({ reason }) => reason === "retryable") &&
      "A replay does not continue a failed flow. Retry the flow instead, which replays its dead letters.",
    unknown > 0 && `${plural(unknown, "dead letter")} may belong to a flow that has ended. The flow cannot be read now.`,
  ].filter(Boolean).map((line) => h("p.banner.error", null, h("span", null, line)));
}

// orphanFields returns the choice that goes with orphanWarning. Pass the values of the dialog to chosenOrphanParams.
export const orphanFields = ({ orphans, unknown }) => (orphans + unknown === 0 ? [] : [
  { name: "orphans", label: "Dead letters that no flow waits for", choices: [["", "Leave them out"], ["replay", "Replay them too"]] },
]);

export const orphanParams = (run) => (run ? { run_orphans: true } : { skip_orphans: true });

export const chosenOrphanParams = (values) => orphanParams(values.orphans === "replay");

// confirmLabel drops the count from the button of a replay if the count depends on that choice.
export const confirmLabel = (label, found) => (orphanFields(found).length > 0 ? "Replay" : label);
