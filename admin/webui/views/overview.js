// The first screen: the problems, and then the backlog and the throughput.

import { href } from "../address.js";
import { get } from "../api.js";
import { charts } from "../chart.js";
import { DeadLetters } from "../deadletters.js";
import { h } from "../dom.js";
import { bytes, duration, number, text } from "../format.js";
import { heading, panel, tiles } from "../parts.js";
import { session } from "../session.js";
import { deathsTable, kinds, problemRow } from "./problems.js";
import { firstQueue, queueTable } from "./queues.js";

const mostOfKind = 3; // problems of one kind; a link leads to the rest
const mostCauses = 3; // of the dead letters in one queue

const ofKind = (problems, kind) => problems.filter((p) => p.kind === kind).slice(0, mostOfKind);

export function overviewView(params, signal) {
  const dead = new DeadLetters();
  let largest;

  return {
    title: "Overview",

    async load() {
      largest = await get("queues", { sort: "messages", limit: 8 }, signal);
      await dead.load(signal);
    },

    draw() {
      const o = session.overview;
      const unused = largest.queues.every((queue) => queue.name === "bourse.parked" && queue.messages === 0);
      return [
        heading("Overview"),
        o.problems.length > 0 ? problems(o, dead.searches) : unused ? panel(null, firstQueue(), { key: "first" }) : allWell(),
        figures(o),
        charts(o.history, o.rates, { label: "Waiting", now: o.messages.waiting, past: o.history.waiting }),
        h("div.columns", null,
          panel("Largest queues", queueTable(largest.queues, dead, { brief: true }), {
            actions: h("a", { href: href("queues") }, `All queues (${number(o.queues)})`),
          }),
          panel(o.cluster ? "Resources of this node" : "Resources", resources(o))),
      ];
    },
  };
}

const viewsOfProblems = { queue_awaited: "clients", flow_no_consumer: "flows" };

function problems({ problems, problem_counts, cluster }, causes) {
  const details = ({ kind, queue }) => kind === "dead_letters" && causes.has(queue) && deathsTable(queue, causes.get(queue), mostCauses);
  const rows = [...new Set(problems.map((p) => p.kind))].map((kind) => {
    // Without a leader of the cluster, the queues that have none are only its consequence.
    const shown = kind === "no_leader" && !cluster.leader ? [{ kind, severity: "error" }] : ofKind(problems, kind);
    const more = problem_counts[kind] - shown.length;
    const view = shown[0].reporter ? "cluster" : viewsOfProblems[kind] ?? (kind.startsWith("schedule_") && "schedules");
    const link = view ? href(view) : href("queues", { problem: kind });
    const label = `${number(more)} more: ${kinds[kind]?.label ?? kind}`;
    return [
      shown.map((problem) => problemRow(problem, details(problem))),
      more > 0 && h("li.more", { key: kind }, kind === "outbox_stalled" ? label : h("a", { href: link }, label)),
    ];
  });
  return panel("Needs attention", h("ul.problems", null, rows));
}

function allWell() {
  return panel(null, h("ul.problems", null, h("li.problem.good", null, h("span.mark", { "aria-hidden": "true" }, "✓"), h("div", null,
    h("h3", null, "Nothing needs attention"),
    h("p", null, "There are no dead letters or failing queues, consumers keep up, and disk and memory have room.")))), { key: "well" });
}

function figures({ messages, dead_letters, lag, consumers }) {
  const by = (sort) => href("queues", { sort });
  return tiles([
    { label: "Dead letters", value: number(dead_letters), link: by("dead_letters"), tone: dead_letters > 0 && "error" },
    lag
      ? { label: "Longest lag", value: duration(lag.age_ms), note: h("span.clip", null, "in ", text(lag.queue)),
        link: href("queue", { name: lag.queue, state: "waiting" }) }
      : { label: "Longest lag", value: "none", link: by("lag") },
    { label: "Waiting", value: number(messages.waiting), link: by("ready") },
    { label: "Running", value: number(messages.unacked), link: by("unacked") },
    { label: "Delayed", value: number(messages.delayed), link: by("delayed"),
      note: ["retrying", "suspended"].filter((why) => messages[why] > 0).map((why) => `${number(messages[why])} ${why}`).join(", ") },
    { label: "Consumers", value: number(consumers), link: by("consumers") },
  ]);
}

function resources({ memory, disk, pending, published, cluster }) {
  const gauge = (label, words, used, most, full) => h("div.gauge", { class: full && "error" },
    h("span.label", null, label), h("span", null, words),
    most > 0 && h("progress", { value: used, max: most, "aria-label": label }));
  const known = disk.free >= 0 && !cluster;
  return h("div.gauges", null,
    gauge("Memory", `${bytes(memory.used)} of ${bytes(memory.limit)}`, memory.used, memory.limit, memory.full),
    !cluster && gauge(known ? "Disk" : "Log", `${bytes(disk.bytes)}${known ? `, ${bytes(disk.free)} free` : ""}`,
      disk.bytes, known ? disk.bytes + disk.free : 0, disk.full || disk.low),
    gauge("Confirmed since startup", number(published)),
    gauge("Unconfirmed publishes", number(pending)));
}
