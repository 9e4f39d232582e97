// The figures of the list of jobs. A figure counts the jobs of one kind and state, as GET job-records?count=true returns it.

import { failuresOf } from "../attempts.js";
import { h } from "../dom.js";
import { duration, number, text } from "../format.js";
import { count, panel, quiet, table } from "../parts.js";
import { session } from "../session.js";
import { capital, readyJobs } from "../states.js";

const mostKinds = 5; // until the user asks for all

export const sum = (figures, field) => figures.reduce((total, figure) => total + figure[field], 0);

// acrossStates adds up counts of several states. These are taken one after another, so if jobs have moved meanwhile, a job may be in two of
// them. Then the result is a lower bound: the largest count, or least.
export function acrossStates(counts, moved, least = 0) {
  const all = counts.reduce((a, b) => a + b, 0);
  const count = moved ? Math.max(least, ...counts) : all;
  return { count, more: count < all };
}

export const figureOf = (job) => ({
  kind: job.kind ?? "", state: job.state, jobs: 1, failures: failuresOf(job),
  ran_ms: job.attempts?.find((a) => a.outcome === "done")?.ran_ms ?? 0,
});

// jobsByStatistics converts the figures of messages. Those of one queue do not tell how many of its dead letters are in another.
export function jobsByStatistics(statistics, { allQueues }) {
  const { delayed, retrying, unacked, dying, dead_letters } = statistics;
  const dead = allQueues || dead_letters > 0 ? dead_letters + dying : undefined;
  return { scheduled: delayed - retrying, waiting: readyJobs(statistics), running: unacked, retrying, dead };
}

// kindsPanel returns a function that draws the figures of each kind in some states. link takes changes of the list's filter.
export function kindsPanel(link) {
  let allKinds = false;

  function showAll() {
    allKinds = true;
    session.redraw();
  }

  return ({ figures, partial, moved }, states) => {
    if (!figures.some((f) => f.kind || f.failures > 0 || f.ran_ms > 0)) return null; // it would only repeat the counts of the states
    const kinds = [...Map.groupBy(figures, (f) => f.kind)].map(([kind, of]) => ({ kind, of, jobs: sum(of, "jobs") }))
      .sort((a, b) => b.jobs - a.jobs || a.kind.localeCompare(b.kind));
    const total = ({ of }, state, field = "jobs") => sum(of.filter((f) => f.state === state), field);
    const failures = (row) => {
      const all = acrossStates(states.map((state) => total(row, state, "failures")), moved);
      return [count(all.count), all.more && "+"];
    };
    const isKind = ({ kind }) => kind && kind !== "(other kinds)";
    const jobs = (row, state) => count(total(row, state), (n) =>
      h(isKind(row) ? "a" : "span", { href: isKind(row) ? link({ kind: row.kind, state }) : null },
        number(n), partial.includes(state) && "+"));
    const cut = !allKinds && kinds.length > mostKinds;
    return panel(null, [
      h("div.kinds", null, table(cut ? kinds.slice(0, mostKinds) : kinds, (row) => row.kind, [
        { label: "Kind", style: "main", cell: (row) =>
          (isKind(row) ? h("a", { href: link({ kind: row.kind }) }, text(row.kind)) : quiet(row.kind || "(no kind)")) },
        ...states.map((state) => ({ label: capital(state), style: "number", cell: (row) => jobs(row, state) })),
        { label: "Failed attempts", style: "number", cell: failures },
        { label: "Mean run time", style: "number", cell: (row) =>
          total(row, "done") > 0 && duration(sum(row.of, "ran_ms") / total(row, "done")) },
      ])),
      (cut || partial.length > 0) && h("footer", null,
        quiet(partial.length > 0 && "+ means at least: the figures cover about 10,000 jobs of each state. Actions cover all."),
        cut && h("button", { onclick: showAll }, `Show all ${number(kinds.length)} kinds`)),
    ], { key: "kinds", style: "beside" });
  };
}
