// The problems that the API reports: their words, and where to look.

import { href } from "../address.js";
import { askForAll } from "../bulk.js";
import { h } from "../dom.js";
import { duration, number, plural, reason, text } from "../format.js";
import { scopeOf } from "../jobfilter.js";
import { badge, change, jobLink, outdated, queueLink, quiet, table } from "../parts.js";
import { runButton } from "./schedules.js";

const waiting = (p) => `${plural(p.count, "message")} waiting${p.age_ms ? `, the oldest for ${duration(p.age_ms)}` : ""}.`;
const nodeOf = (p) => p.node_name ?? p.node;
const about = (p) => (p.node ? ` (node ${nodeOf(p)})` : "");
const ofKind = (p) => p.job_kind && [" of the kind ", text(p.job_kind)];
const theJob = (p) => ({ id: p.job, kind: p.job_kind });

// A kind has a label for badges and filters, and a title that takes the problem and the link to its queue. Its advice replaces the text
// of the API, which names the queue again. With tab it is explained on that tab of the queue. With jobs, that filter of the
// queue's list shows the jobs concerned.
export const kinds = {
  no_majority: {
    label: "no majority", title: (p) => (p.node ? `Node ${nodeOf(p)} has no quorum` : "Some queues have lost their majority"),
  },
  at_risk: {
    label: "at risk", title: () => "One more failure stops the cluster",
    advice: (p) => text(p.text.replace(/^one more failure[^:]*: /, "")),
  },
  single_copy: { label: "single copy", title: (p) => `Messages are confirmed on one disk only${about(p)}` },
  under_replicated: { label: "under-replicated", title: (p) => `One more failure stops some queues${about(p)}` },
  too_few_nodes: { label: "too few nodes", title: () => "Queues want more replicas than there are nodes" },
  too_few_groups: { label: "too few groups", title: () => "Queues share too few Raft groups to use all nodes" },
  newcomer_waits: { label: "not ready", title: (p) => `A new node has yet to take over a vote or replicas${about(p)}` },
  unreachable: { label: "unreachable", title: (p) => `Node ${nodeOf(p)} is unreachable` },
  broken_link: { label: "broken link", title: (p) => `The link from node ${p.reporter_name ?? p.reporter} to node ${nodeOf(p)} is broken` },
  certificate: { label: "certificate", title: (p) => `A certificate or secret does not work${about(p)}` },
  other_cluster: { label: "other cluster", title: (p) => `A node belongs to another cluster${about(p)}` },
  other_members: { label: "other members", title: (p) => `A node has a different member list${about(p)}` },
  duplicate_node: { label: "duplicate node", title: (p) => `Two processes share a node ID or name${about(p)}` },
  stale_data: { label: "stale data", title: (p) => `A node has stale or corrupt data${about(p)}` },
  removed: { label: "removed", title: (p) => `A node was removed from the cluster${about(p)}` },
  joining: { label: "joining", title: (p) => `A node is waiting to form or join a cluster${about(p)}` },
  rejoining: { label: "rejoining", title: (p) => `A node is rejoining${about(p)}` },
  old_release: { label: "old release", title: (p) => `A node runs an older release, or holds new features back${about(p)}` },
  other_definitions: { label: "other definitions", title: () => "The nodes have different definitions files" },
  other: { label: "other", title: (p) => `Node ${p.reporter_name ?? p.reporter} reports a problem` },
  disk_full: { label: "disk full", title: (p) => (p.node ? `The disk of node ${nodeOf(p)} is full` : "The disk is full") },
  out_of_files: { label: "out of files", title: (p) => `Node ${nodeOf(p)} cannot open or create files` },
  disk_hung: { label: "disk hangs", title: (p) => (p.node ? `The disk of node ${nodeOf(p)} hangs` : "The disk hangs") },
  disk_errors: { label: "read errors", title: (p) => (p.node ? `Node ${nodeOf(p)} cannot read its disk` : "The disk has read errors") },
  disk_slow: { label: "slow disk", title: (p) => `The disk of node ${nodeOf(p)} is slow` },
  clock_skew: { label: "wrong clock", title: (p) => `The clock of node ${nodeOf(p)} is wrong` },
  memory_full: { label: "memory full", title: () => "The memory limit is reached" },
  memory_pinned: { label: "memory pinned", title: () => "Memory is taken that consumers cannot free" },
  no_leader: {
    label: "no leader", tone: "error", title: (p, queue) => (queue ? [queue, " has no leader"] : "The cluster has no leader"),
    advice: () => "Electing a leader needs a majority of the nodes. Until then, the data shown here may be stale.",
  },
  offsite_behind: { label: "bucket behind", title: () => "The bucket lacks recent changes" },
  offsite_replaced: { label: "replaced", title: () => "Another instance has taken over the bucket" },
  no_login: { label: "no login", title: () => "No client can log in" },
  outbox_stalled: { label: "outbox stalled", title: (p) => `${plural(p.count, "job")} waiting in an outbox` },
  jobs_failing: {
    label: "jobs failing", tone: "error", title: (p, queue) => ["Most jobs", ofKind(p), " fail in ", queue],
    jobs: (p) => ({ state: "failed", kind: p.job_kind }),
  },
  unknown_kind: {
    label: "unknown kind", tone: "error", title: (p, queue) => ["Nobody handles jobs", ofKind(p), " in ", queue],
    jobs: (p) => ({ kind: p.job_kind }),
  },
  handler_stuck: {
    label: "handler stuck", tone: "error", title: (p, queue) => [plural(p.count, "stuck handler"), " in ", queue], jobs: theJob,
  },
  crash_suspect: {
    label: "repeated crashes", tone: "error", title: (p, queue) => [plural(p.count, "job"), " hit by repeated crashes in ", queue],
    jobs: theJob,
  },
  worker_failing: { label: "worker failing", tone: "error", title: (p, queue) => ["A worker of ", queue, " fails"], tab: "consumers" },
  group_blocked: {
    label: "group blocked", tone: "error", title: (p, queue) => [plural(p.count, "blocked group"), " in ", queue],
    jobs: (p) => ({ group_id: p.group_id }),
  },
  no_worker: {
    label: "no worker", tone: "error", title: (p, queue) => [plural(p.count, "due job"), " without a worker in ", queue],
    jobs: () => ({ state: "waiting" }),
  },
  job_returning: {
    label: "job returning", title: (p, queue) => [plural(p.count, "job"), " coming back again and again in ", queue], jobs: theJob,
  },
  option_ignored: {
    label: "option ignored", title: (p, queue) => ["An option of jobs", ofKind(p), " has no effect in ", queue],
    jobs: (p) => ({ kind: p.job_kind }),
  },
  dead_letters: {
    label: "dead letters", tone: "error", title: (p, queue) => [plural(p.count, "dead letter"), " in ", queue],
    advice: () => "Dead letters stay until they are replayed or cancelled.",
  },
  dying: {
    label: "dying", tone: "error", title: (p, queue) => [plural(p.count, "dead letter"), " stuck in ", queue],
    advice: () => "If this persists, the dead-letter queue is full or a message is corrupt.",
  },
  queue_full: {
    label: "full", tone: "error", title: (p, queue) => [queue, " is full"],
    advice: (p) => `It has reached its length limit with ${plural(p.count, "message")}.`,
  },
  schedule_waiting: { label: "schedule blocked", title: (p) => ["The schedule ", text(p.schedule), " cannot run"] },
  schedule_unroutable: { label: "schedule unroutable", title: (p) => ["The schedule ", text(p.schedule), " reaches no queue"] },
  schedule_missed: { label: "run missed", title: (p) => ["The schedule ", text(p.schedule), " has missed a run"] },
  flow_compensation: { label: "flow not undone", title: (p) => `${plural(p.count, "flow")} not undone` },
  flow_waiting: { label: "flow waits", title: (p) => `${plural(p.count, "flow")} waiting for a replay` },
  flow_failed: { label: "flow failed", title: (p) => plural(p.count, "failed flow") },
  flow_no_consumer: { label: "flow stalled", title: (p, queue) => [plural(p.count, "step"), " without a consumer in ", queue] },
  no_consumers: { label: "no consumer", title: (p, queue) => [queue, " has no consumer"], advice: waiting },
  queue_awaited: { label: "queue awaited", title: (p) => ["A worker waits for the queue ", text(p.queue)] },
  at_prefetch: {
    label: "at prefetch", title: (p, queue) => ["The consumers of ", queue, " are at their prefetch limit"],
    advice: waiting, tab: "consumers",
  },
  paused: { label: "paused", title: (p, queue) => [queue, " is paused"], advice: waiting },
  paused_groups: {
    label: "paused groups", title: (p, queue) => [plural(p.count, "paused group"), " in ", queue],
    advice: () => "The messages of a paused group are not delivered until it is resumed.", tab: "groups",
  },
  unroutable: { label: "unroutable", title: (p) => `${plural(p.count, "message")} reached no queue` },
};

export const problemBadges = (queue) => [
  queue.problems.map((kind) => badge(kinds[kind]?.label ?? kind, kinds[kind]?.tone ?? "warning")),
  queue.stale && badge("stale figures", "warning"),
];

function placeOf(problem) {
  const { kind, queue, flow, reporter, count } = problem;
  if (kinds[kind]?.jobs) return href("queue", { name: queue, ...kinds[kind].jobs(problem) });
  if (reporter) return href("cluster");
  if (kind === "queue_awaited") return href("clients");
  if (kind.startsWith("flow_") && (count > 1 || !flow)) return href("flows", { attention: "true" });
  if (flow) return href("flow", { flow });
  if (queue) return href("queue", { name: queue, tab: kinds[kind]?.tab, dying: kind === "dying" || null });
  if (kind.startsWith("schedule_")) return href("schedules");
  const view = { no_leader: "cluster", unroutable: "exchanges" }[kind];
  return view ? href(view) : href("queues", { sort: "bytes" });
}

// problemRow shows one problem, and details below it. In the view that explains it, it has no link.
export function problemRow(reported, details, { linked = true } = {}) {
  const problem = { count: 0, ...reported }; // the API omits a zero
  const { kind, severity, queue, schedule, node, use, job_kind, worker } = problem;
  const title = kinds[kind]?.title(problem, queue && queueLink(queue)) ?? kind;
  const differsInText = ["other", "option_ignored", "outbox_stalled"].includes(kind);
  const key = JSON.stringify([kind, queue, schedule, node, use, job_kind, worker, differsInText && problem.text]);
  const hasPlace = !["outbox_stalled", "no_login", "offsite_behind", "offsite_replaced"].includes(kind);
  const inspect = linked && hasPlace && h("a.button", { href: placeOf(problem) }, "Inspect");
  return h("li.problem", { key, class: severity },
    h("span.mark", { role: "img", "aria-label": severity }, "!"),
    h("div", null, h("h3", null, title), h("p", null, kinds[kind]?.advice?.(problem) || text(problem.text),
      problem.job && [" ", jobLink(queue, problem.job, "Open the job")])),
    (kind === "schedule_missed" && runButton(schedule)) || inspect,
    details && h("div.details", null, details));
}

// deathsTable shows why the messages of a queue died: the largest groups that a Search for a summary has found with filter.
export function deathsTable(name, search, most, filter) {
  const summary = search?.result;
  if (!summary?.deaths.length) return null;
  const only = (group) => ({ ...filter, died_in: group.queue, reason: group.reason, note: group.note });
  const others = summary.deaths.slice(most).reduce((sum, group) => sum + group.count, summary.other_deaths);
  return h("div.deaths", null,
    table(summary.deaths.slice(0, most), (group) => JSON.stringify(only(group)), [
      { label: "Error", style: "main", cell: (group) =>
        h("a.clip", { href: href("queue", { name, ...only(group) }) }, group.note ? text(group.note) : "(none given)") },
      { label: "Source queue", cell: (group) => h("span.clip", null, queueLink(group.queue)) },
      { label: "Reason", cell: (group) => reason(group.reason) },
      { label: "Jobs", style: "number", cell: (group) => number(group.count) },
      { label: "Action", head: h("span.unseen", null, "Action"), style: "action", cell: (group) =>
        change("Replay", () => askForAll("replay", { ...scopeOf(name), ...only(group) })) },
    ]),
    (others > 0 || summary.next || search.outdated) && h("p.note", null, quiet([
      others > 0 && `${number(others)} more with other causes. `,
      summary.next && `Counted among the first ${number(summary.scanned)} messages.`,
    ]), search.outdated && outdated("they were counted")));
}
