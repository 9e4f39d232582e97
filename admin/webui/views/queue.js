// One queue: its figures and actions, and tabs for jobs, groups, status, consumers, bindings and settings.

import { href } from "../address.js";
import { get, send } from "../api.js";
import { askToPurge } from "../bulk.js";
import { chartRange, charts } from "../chart.js";
import { h } from "../dom.js";
import { bytes, duration, limit, number, relative, retryPause, text } from "../format.js";
import { askToBind, askToDeleteQueue, askToPublish } from "../forms.js";
import { perform } from "../notifications.js";
import {
  badge, change, count, empty, exchangeLink, facts, goString, heading, pager, pageSize, panel, queueLink, quiet, table, tabs,
} from "../parts.js";
import { clientLink } from "./clients.js";
import { bindingTable } from "./exchanges.js";
import { groupList } from "./groups.js";
import { jobList } from "./jobs.js";
import { problemBadges, problemRow } from "./problems.js";
import { statusList } from "./status.js";

export function queueView(params, signal) {
  const { name = "", offset } = params;
  const tab = ["groups", "jobs", "consumers", "bindings", "settings"].includes(params.tab) ? params.tab : null;
  const jobs = jobList("queue", params, signal);
  const status = statusList(params, signal); // its tab is "jobs" in the address
  const groups = groupList(params, signal);
  let detail, bindings;

  return {
    title: name,
    behind: () => jobs.behind() || groups.behind(),

    async load() {
      detail = await get("queues/-", { name, range: chartRange() }, signal);
      if (tab === "bindings") bindings = await get("bindings", { queue: name, offset, limit: pageSize }, signal);
      if (detail.queue.stale) return; // the lists would wait for its nodes, and keep the view from saying so
      if (detail.messages_hidden) return;
      await Promise.all([groups.load(detail), tab === "jobs" && status.load(detail), !tab && jobs.load(detail)]);
    },

    draw() {
      const { queue, history, now } = detail;
      const listed = !queue.stale && !detail.messages_hidden;
      const backlog = { label: queue.dead_letters > 0 ? "Dead letters" : "Waiting", now: queue.ready, past: history.ready };
      const link = (label, to, count) => ({ label, count, link: href("queue", { name, tab: to }), current: tab === to });
      return [
        heading(text(name), {
          above: h("a", { href: href("queues") }, "Queues"),
          badges: [problemBadges(queue), queue.held_until && badge(["rate limit: next ", relative(queue.held_until, now)])],
          actions: actions(queue),
        }),
        queue.stale && h("p.banner", { key: "stale", role: "status" },
          "No node that stores this queue has answered, or this node is out of date. Its figures are the last known ones, or zero."),
        h("div.stack", { key: "figures", class: !tab && listed && "beside" },
          detail.job_problems && panel(null, h("ul.problems", null, detail.job_problems.map((p) => problemRow(p))), { key: "problems" }),
          charts(history, queue.rates, backlog)),
        tabs("Queue sections", [
          link("Jobs", null),
          ...(groups.exist() ? [link("Groups", "groups", queue.groups)] : []),
          ...(tab === "jobs" || (detail.settings.status && !detail.messages_hidden) ? [link("Status", "jobs")] : []),
          link("Consumers", "consumers", queue.consumers),
          link("Bindings", "bindings"), link("Settings", "settings"),
        ]),
        !tab && listed && [groups.brief(detail), jobs.draw()],
        tab === "groups" && listed && groups.draw(detail),
        tab === "jobs" && listed && status.draw(detail),
        detail.messages_hidden && (!tab || tab === "groups" || tab === "jobs") &&
          panel(null, empty("The messages are hidden", "Your user has no permission to read this queue."), { key: "hidden" }),
        tab === "consumers" && consumersPanel(detail),
        tab === "bindings" && bindingsPanel(params, bindings),
        tab === "settings" && h("div.columns", null, panel("Settings", settingsList(detail)), panel("Totals", totalsList(detail))),
      ];
    },
  };
}

function actions({ name, paused }) {
  const toggle = () => perform(async () => {
    await send("POST", `queues/-/${paused ? "resume" : "pause"}`, { name });
    return paused ? ["Resumed ", text(name), "."] : ["Paused ", text(name), ". It still accepts messages, but delivers none."];
  });
  return [
    change("Publish", () => askToPublish({ queue: name })),
    change(paused ? "Resume" : "Pause", toggle, paused && "primary", "pause"),
    change("Purge", () => askToPurge(name), "danger"),
    name !== "bourse.parked" && change("Delete", () => askToDeleteQueue(name), "danger"),
  ];
}

function consumersPanel({ queue, consumers }) {
  if (consumers.length === 0) {
    return panel(null, empty("No consumer is attached", "Messages accumulate until the program starts a worker:",
      ["b.Work(ctx, ", goString(queue.name), ", handle, bourse.WorkOptions{Concurrency: 8})"]), { key: "consumers" });
  }
  return panel(null, [
    table(consumers, (c) => c.id, [
      { label: "Consumer", style: "main", cell: (c) => h("span.named", null, h("code", null, text(c.id)),
        c.at_prefetch && badge("at prefetch", "warning"), c.standby && badge("standby")) },
      consumers.some((c) => c.client) && { label: "Client", style: "lines", cell: (c) =>
        (c.client ? clientLink(c.client) : quiet("none")) },
      { label: "Running", style: "number", cell: (c) => count(c.unacked) },
      { label: "Prefetch", style: "number", cell: (c) => number(c.prefetch) },
      { label: "Priority", style: "number", cell: (c) => number(c.priority) },
    ]),
    consumers.some((c) => c.at_prefetch) && h("footer", null,
      "A consumer at its prefetch limit gets no message until it acks or nacks one. If the backlog grows, raise WorkOptions.Concurrency."),
  ], { key: "consumers" });
}

function bindingsPanel(params, list) {
  const bind = change("Bind to an exchange", () => askToBind({ queue: params.name }));
  if (list.total > 0) return panel("Bindings", [bindingTable(list.bindings), pager("queue", params, list)], { actions: bind });
  return panel(null, empty("No exchange is bound to this queue", "Enqueue reaches it by name. To route messages to it from an exchange:",
    ['b.Declare(ctx, bourse.Binding{Exchange: "orders", Queue: ', goString(params.name), ', Key: "order.*"})'], bind), { key: "unbound" });
}

// deadLetterTarget is null for a queue without a target. Such a queue keeps neither expired nor evicted messages.
function deadLetterTarget(s) {
  const { dead_letter_exchange: exchange, dead_letter_routing_key: key } = s;
  const withKey = s.dead_letter_empty_key ? " with an empty key" : key && [" with the key ", text(key)];
  if (s.dead_letter_default_exchange) return ["go to the default exchange", withKey];
  if (exchange) return ["go to the exchange ", exchangeLink(exchange), withKey];
  return key ? ["go to ", queueLink(key)] : null;
}

function settingsList({ settings: s, queue, dead_letters_from }) {
  const target = deadLetterTarget(s);
  const parked = ["go to ", queueLink("bourse.parked")], discarded = "are discarded";
  const byDefault = s.dead_letter_discard ? discarded : parked;
  const optional = (value, format) => value !== undefined && format(value);
  const rate = (r) => `${number(r.deliveries)} in ${duration(r.per_ms)}`;
  const dedup = (d) => [
    d.window_ms > 0 && `for ${duration(d.window_ms)}`, d.until_done && "until done", d.until_started && "until started",
    d.on_duplicate !== "ignore" && `(${d.on_duplicate})`,
  ].filter(Boolean).join(" ");
  return facts([
    ["Durable", s.durable ? "yes" : "no, transient"],
    ["Retries", limit(s.max_retries)],
    ["Retry backoff", retryPause(s.retry)],
    ["Max crashes", optional(s.max_crashes, limit)],
    ["Ack deadline", duration(s.ack_deadline_ms)],
    ["Rejected messages and those out of retries", queue.name !== "bourse.parked" && (target ?? byDefault)],
    ["Expired messages", target ?? discarded],
    ["Evicted messages", ["drop-head", "dead-letter"].includes(s.overflow) ? target ?? discarded : "none, since the queue never evicts"],
    ["Dead letters that reach no queue", target && (s.dead_letter_discard_unroutable ? discarded : parked)],
    ["Dead letters come from", dead_letters_from.length > 0 && dead_letters_from.map((from, i) => [i > 0 && ", ", queueLink(from)])],
    ["Highest priority", !s.quorum_priorities && s.max_priority > 0 && number(s.max_priority)],
    ["Priorities", s.quorum_priorities && "high from 5 up, weighted 2:1"],
    ["Max messages", s.zero_messages ? "0" : optional(s.max_length, number)],
    ["Max messages per group", optional(s.group_max_length, number)],
    ["Max bytes", s.zero_bytes ? "0" : optional(s.max_length_bytes, bytes)],
    ["When full", Boolean(s.max_length || s.max_length_bytes || s.zero_messages || s.zero_bytes) && s.overflow],
    ["Refused messages", s.dead_letter_refused && target],
    ["Strict limits", s.strict_limits && "yes"],
    ["Message TTL", optional(s.message_ttl_ms, duration)],
    ["Deleted when unused for", optional(s.expires_ms, duration)],
    ["Rate limit", optional(s.rate, rate)],
    ["Rate limit per group", optional(s.group_rate, rate)],
    ["Concurrency limit", optional(s.concurrency, number)],
    ["Deduplication", optional(s.dedup, dedup)],
    ["Status by id", optional(s.status, (status) => [duration(status.window_ms), status.list && ", with a list of finished jobs"])],
    ["History", optional(s.history, ({ window_ms, max_bytes }) =>
      (window_ms > 0 ? [duration(window_ms), max_bytes > 0 && `, at most ${bytes(max_bytes)}`] : "off"))],
    ["Inbox", optional(s.inbox, (inbox) => duration(inbox.window_ms))],
    ["Share of lower priorities", s.fairness?.lower_one_in > 0 && `one in ${number(s.fairness.lower_one_in)}`],
    ["Aging", s.fairness?.aging_ms > 0 && duration(s.fairness.aging_ms)],
    ["Running per group", limit(s.group_concurrency)],
    ["Backoff frees the group", s.backoff_frees_group && "yes"],
    ["Bump on redelivery", s.bump_on_redelivery && "yes"],
    ["Single active consumer", s.single_active_consumer && (s.allow_get ? "yes, and Get is allowed" : "yes")],
    ["Auto-delete", s.delete_on_cancel ? "when the last consumer is cancelled" : s.auto_delete && "yes"],
    ["Exclusive", s.exclusive && "yes"],
    ["Atomic set", optional(s.atomic_set, text)],
    ["Shards", s.shards > 0 && number(s.shards)],
    ["Replicas", s.replicas > 0 ? number(s.replicas) : queue.nodes && "the cluster's default"],
    ["Stored on", queue.nodes && `${queue.nodes.length === 1 ? "node" : "nodes"} ${(queue.node_names ?? queue.nodes).join(", ")}`],
    ["Raft group", queue.nodes && queue.shard],
    ["Leader", queue.leader && `node ${queue.leader_name ?? queue.leader}`],
    ["Note", optional(s.note, text)],
  ]);
}

function totalsList({ queue, levels }) {
  const label = (name) => name[0].toUpperCase() + name.slice(1).replace("_", " ");
  return facts([
    ["Size now", bytes(queue.bytes)],
    ...levels.map((level, i) => [`Waiting at level ${i}`, levels.length > 1 && level.ready > 0 && number(level.ready)]),
    ...Object.entries(queue.totals).map(([name, n]) => [label(name), count(n)]),
  ]);
}
