// The list of queues. The server searches, sorts and paginates it, so ten thousand queues cost the browser no more than fifty.

import { href } from "../address.js";
import { get } from "../api.js";
import { DeadLetters } from "../deadletters.js";
import { h } from "../dom.js";
import { duration, number, rate } from "../format.js";
import { askForQueue } from "../forms.js";
import { change, count, empty, heading, options, pager, pageSize, panel, queueLink, quiet, searchForm, table } from "../parts.js";
import { readyJobs } from "../states.js";
import { kinds, problemBadges } from "./problems.js";

const lag = (q) => (readyJobs(q) > (q.paused_ready ?? 0) ? duration(q.lag_ms) : h("span.quiet.zero", null, "–"));

const deadLetters = ({ name, dead }) => (dead.count === 0 && !dead.more ? count(0)
  : h("a", { href: href("queue", { name, state: "dead" }) }, dead.count > 0 ? [number(dead.count), dead.more && "+"] : "not counted"));

// An optional column is shown if its function holds for some queue.
const columns = [
  { sort: "name", label: "Queue", style: "main", brief: true, cell: (q) => h("span.named", null, queueLink(q.name), problemBadges(q)) },
  { sort: "ready", label: "Waiting", brief: true, cell: (q) => count(readyJobs(q)) },
  { sort: "unacked", label: "Running", brief: true, cell: (q) => count(q.unacked) },
  { sort: "delayed", label: "Delayed", brief: true, cell: (q) => count(q.delayed) },
  { sort: "retrying", label: "Retrying", optional: (q) => q.retrying, brief: true, cell: (q) => count(q.retrying) },
  { sort: "suspended", label: "Suspended", optional: (q) => q.suspended, cell: (q) => count(q.suspended) },
  { sort: "dead_letters", label: "Dead letters", optional: (q) => q.dead.count || q.dead.more, brief: true, cell: deadLetters },
  { sort: "lag", label: "Lag", brief: true, cell: lag },
  { sort: "consumers", label: "Consumers", cell: (q) => count(q.consumers) },
  { sort: "published", label: "In/s", cell: (q) => count(q.rates.published, rate) },
  { sort: "acked", label: "Acked/s", cell: (q) => count(q.rates.acked, rate) },
  { sort: "failed", label: "Failed/s", cell: (q) => count(q.rates.failed, rate) },
];
const nodesColumn = { label: "Nodes", style: "lines", cell: (q) => (q.node_names ?? q.nodes)?.join(", ") ?? "all" };

const problemChoices = [
  ["", "All queues"],
  ...[
    "dead_letters", "no_consumers", "at_prefetch", "paused", "paused_groups", "queue_full", "dying", "no_leader", "jobs_failing",
    "unknown_kind", "handler_stuck", "crash_suspect", "worker_failing", "group_blocked", "no_worker", "job_returning", "option_ignored",
  ].map((kind) => [kind, `Only: ${kinds[kind].label}`]),
];
const sortChoices = [
  ["", "By name"], ["problems", "By problems"], ["bytes", "By size"],
  ...columns.slice(1).map((c) => [c.sort, `By ${c.label.toLowerCase()}`]),
];

export function queuesView(params, signal) {
  const { search, problem, sort, order, offset } = params;
  const dead = new DeadLetters();
  let list;

  return {
    title: "Queues",

    async load() {
      list = await get("queues", { search, problem, sort, order, offset, limit: pageSize }, signal);
      await dead.load(signal);
    },

    draw() {
      const unused = !search && !problem && list.total <= 1 && list.queues.every((queue) => queue.name === "bourse.parked");
      return [
        heading("Queues", { actions: change("New queue", askForQueue, "primary") }),
        panel(null, [
          searchForm("queues", { ...params, order: null }, "Search queues", [
            h("select", { name: "problem", "aria-label": "Problem" }, options(problemChoices, problem)),
            h("select", { name: "sort", "aria-label": "Order" }, options(sortChoices, sort)),
          ]),
          list.queues.length > 0 && queueTable(list.queues, dead, { params }),
          list.total === 0 && empty("No queue matches", h("a", { href: href("queues") }, "Show all queues")),
          unused && firstQueue(),
          pager("queues", params, list),
        ]),
      ];
    },
  };
}

// queueTable lists queues with their DeadLetters. With the params of the view its heads are links that sort.
export function queueTable(listed, dead, { brief, params }) {
  const queues = listed.map((queue) => ({ ...queue, dead: dead.of(queue) }));
  // The server can only estimate this order.
  if (params?.sort === "dead_letters") queues.sort((a, b) => (b.dead.count - a.dead.count) * (params.order === "asc" ? -1 : 1));
  const used = columns.filter((c) => !c.optional || c.sort === params?.sort || queues.some(c.optional));
  const shown = queues.some((queue) => queue.nodes) ? [...used, nodesColumn] : used;
  return table(queues, (queue) => queue.name, shown.filter((c) => !brief || c.brief).map((c) => {
    const column = { style: "number", ...c };
    if (!params || !c.sort) return column;
    const descending = params.order ? params.order === "desc" : c.sort !== "name";
    const chosen = c.sort === (params.sort || "name");
    const order = chosen ? (descending ? "asc" : "desc") : null;
    const head = h("a", { href: href("queues", { ...params, sort: c.sort, order, offset: null }) }, c.label);
    return { ...column, head, sorted: chosen && (descending ? "descending" : "ascending") };
  }));
}

export function firstQueue() {
  return empty("Declare your first queue",
    ["A queue holds messages until a consumer acks them. ", quiet("The broker's own queue, bourse.parked, keeps dead letters.")],
    'b.Declare(ctx, bourse.JobQueue("mail"))\n' +
    'b.Enqueue(ctx, "mail", bourse.Message{Body: []byte("hello")})\n' +
    'b.Work(ctx, "mail", send, bourse.WorkOptions{})',
    change("Declare a queue here", askForQueue));
}
