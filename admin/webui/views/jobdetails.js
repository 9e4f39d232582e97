// The panel "Details" on the page of a job or a message.

import { activityInBrief } from "../activity.js";
import { href } from "../address.js";
import { attemptsInQueue, attemptsOf, failuresOf } from "../attempts.js";
import { h } from "../dom.js";
import { bytes, duration, limit, moment, number, retryPause, text } from "../format.js";
import { exchangeLink, facts, panel, queueLink, shardLink } from "../parts.js";
import { flowLink } from "../states.js";
import { isSuspended } from "../timeline.js";

// detailsPanel takes a JobTracker, and the message or record that the page shows. If two sources have a fact, the first counts.
export function detailsPanel(job, shown, now) {
  const { step, status, finished } = job;
  const pairs = [step && stepDetails(step), shown && messageDetails(job, shown, now), status && !finished && statusDetails(status, now)]
    .filter(Boolean).flat().filter(([, value]) => value || value === 0);
  return panel("Details", facts(pairs.filter(([label], i) => pairs.findIndex(([first]) => first === label) === i)));
}

// A dead letter counts its failures anew, so without a record its attempts are those before its death.
function attemptsInBrief({ record, dead }, m) {
  if (record?.attempts) return `${number(attemptsOf(record))}, ${number(failuresOf(record))} failed`;
  if (attemptsInQueue(m) > 0) return `${number(attemptsInQueue(m))}, ${number(m.failures ?? 0)} failed`;
  if (dead) return m.deaths?.[0].failures > 0 ? `${number(m.deaths[0].failures)} failed` : null;
  return m.finished ? null : "none";
}

function messageDetails(job, m, now) {
  const at = (time) => time && moment(time, now);
  const alike = (name) => m[name] && h("a", { href: href("jobs", { [name]: m[name] }) }, text(m[name]));
  const diedIn = job.dead && job.live && m.state !== "dying" && m.deaths?.[0].queue;
  const ownAttempts = !job.record?.attempts && (!job.dead || attemptsInQueue(m) > 0);
  return [
    ["Kind", alike("kind")],
    ["Queue", queueLink(diedIn || job.queue)],
    ["Dead letter in", diedIn && queueLink(job.queue, { id: job.id })],
    ["Flow", m.flow && flowLink(m.flow)],
    ["Step", m.step && text(m.step)],
    ["Attempts", attemptsInBrief(job, m)],
    ["Deliveries", m.deliveries > attemptsInQueue(m) && number(m.deliveries)],
    ["Retries", m.max_retries !== undefined && limit(m.max_retries)],
    ["Retry backoff", m.retry && retryPause(m.retry)],
    ["Earlier attempts", ownAttempts && m.deaths?.[0].failures > 0 && `${number(m.deaths[0].failures)} failed`],
    [diedIn ? "Died" : "Arrived", at(m.enqueued_at)],
    ["Finished", m.finished && at(m.at)],
    ["Due", !isSuspended(m) && at(m.ready_at)],
    ["Expires", at(m.expires_at)],
    ["Consumer", m.consumer && text(m.consumer)],
    ["Ack deadline", at(m.deadline)],
    ["Exchange", exchangeLink(m.exchange)],
    ["Routing key", m.routing_key && text(m.routing_key)],
    ["More routing keys", m.more_keys?.map((key, i) => [i > 0 && ", ", text(key)])],
    ["Properties", m.properties_base64 && bytes(atob(m.properties_base64).length)],
    ["Group", alike("group_id")],
    ["Priority", m.finished || m.level === m.priority ? m.priority : `${m.priority}, at level ${m.level}`],
    ["TTL", m.expiration_ms !== undefined && duration(m.expiration_ms)],
    ["Timeout", m.timeout_ms !== undefined && duration(m.timeout_ms)],
    ["Timestamp", at(m.timestamp)],
    ["Delivery mode", m.delivery_mode],
    ["Shard", m.shard && shardLink(m.shard)],
    ["Sequence number", m.seq],
  ];
}

const since = { waiting: "Arrived", running: "Started", dead: "Died" };

function statusDetails(job, now) {
  return [
    [since[job.state] ?? "Finished", moment(job.since, now)],
    ["Attempts", number(job.attempt)],
    ["Place in the queue", job.place > 0 && number(job.place)],
    ["Due", job.due && !isSuspended(job) && moment(job.due, now)],
    ["Shard", job.shard && shardLink(job.shard)],
    ["Dead letter in", job.where?.map((queue, i) => [i > 0 && ", ", queueLink(queue, { id: job.message_id })])],
  ];
}

const ownPolicies = {
  wait: "the flow waits for its replay", cancel: "the rest is cancelled", continue: "the flow goes on, since it is optional",
};

function stepDetails({ kind, queue, message_id, after, added_by, activity, on_dead }) {
  return [
    ["Now", activityInBrief({ activity })],
    ["Kind", kind && text(kind)],
    ["Queue", queue ? queueLink(queue) : "deleted"],
    ["Job ID", text(message_id)],
    ["Waits for", after?.map((name, i) => [i > 0 && ", ", text(name)])],
    ["Added by", added_by && text(added_by)],
    ["If it dies", ownPolicies[on_dead]],
  ];
}
