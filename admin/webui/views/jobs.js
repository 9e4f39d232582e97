// The list of jobs, waiting or finished: their states, the search, and the actions on all that match or are ticked. The view "Jobs" shows
// it for all queues, and the page of a queue for that queue.

import { go, href } from "../address.js";
import { get } from "../api.js";
import { askForAll } from "../bulk.js";
import { h } from "../dom.js";
import { exportJobs } from "../export.js";
import { number, plural, text } from "../format.js";
import { askToPublish } from "../forms.js";
import { appliesToMessages, filterOf, queryOf, scopeOf, statesOf } from "../jobfilter.js";
import { orMessages, worksOnDeadLetters } from "../messages.js";
import { attempt } from "../notifications.js";
import { change, cursorPager, empty, goString, heading, outdated, pageSize, panel, tabs } from "../parts.js";
import { findJobs, Search, summarise } from "../search.js";
import { session } from "../session.js";
import { capital } from "../states.js";
import { Ticks } from "../ticks.js";
import { acrossStates, figureOf, jobsByStatistics, kindsPanel, sum } from "./jobfigures.js";
import { searchBox } from "./jobsearch.js";
import { jobTable, unreadableBanner } from "./jobtable.js";
import { deathsTable } from "./problems.js";

const meanings = new Map([
  ["scheduled", "A job is scheduled while it is due later, or is suspended."],
  ["waiting", "A job is waiting while it is due and no worker has taken it."],
  ["running", "A job is running while a worker has it."],
  ["retrying", "A job is retrying while it waits for its backoff after a failed attempt."],
  ["dead", "A job is dead when it was rejected, has expired or has run out of retries."],
  ["done", null],
  ["cancelled", null],
]);
const states = [...meanings.keys()];
const mostRequests = 4; // for one page; each examines about 250,000 jobs, and may find none
const mostRepeated = 2000; // a filter that may have to read more jobs is applied again only on request
const mostCauses = 10;

// versionOf returns a value that changes when a job moves. It takes the answers of GET overview and, for one queue, of GET queues/-.
function versionOf({ published, delivered, messages, dead_letters }, detail) {
  const { totals, ready, delayed, suspended, dying, bytes } = detail?.queue ?? {};
  return JSON.stringify([dead_letters, detail ? [totals, ready, delayed, suspended, dying, bytes] : [published, delivered, messages]]);
}

export function jobsView(params, signal) {
  const list = jobList("jobs", params, signal);
  return { title: "Jobs", load: () => list.load(), draw: () => [heading("Jobs"), list.draw()], behind: list.behind };
}

// jobList is a part of the view "jobs" or "queue". In the latter, load takes the answer of GET queues/-.
export function jobList(view, params, signal) {
  const name = view === "queue" ? params.name ?? "" : undefined;
  const scope = view === "queue" ? scopeOf(name) : {};
  const { after } = params;
  const narrowing = filterOf(params);
  delete narrowing.state;
  const narrowed = Object.keys(narrowing).some((condition) => condition !== "queue");
  let filter; // as the address has it, which is without the scope
  let detail;

  const whole = () => ({ ...filter, ...scope });
  const link = (changes) => href(view, { name, ...filter, ...changes });
  const page = new Search(find, 2);
  const causes = new Search(() => summarise(name, narrowing, signal));
  const ticks = new Ticks();
  const drawSearch = searchBox({ link, search, anyQueue: view === "jobs" });
  const drawKinds = kindsPanel(link);

  // statistics has the figures of the messages in the scope, unless they are unknown.
  function statistics() {
    const { messages, dead_letters, restricted } = session.overview;
    return detail?.queue ?? (filter.queue || restricted ? null : { ...messages, dead_letters });
  }

  // The broker does not say how many jobs it has read. A filter may have read all that there are.
  function jobsInScope() {
    if (!detail) return Infinity;
    const { queue: { messages, totals }, settings } = detail;
    const finished = settings.history?.window_ms > 0 ? totals.acked + totals.cancelled + totals.dead : 0;
    return messages + finished + session.overview.dead_letters;
  }

  // find takes the rows, the counts and the statistics together. The statistics afterwards tell whether jobs have moved meanwhile.
  async function find() {
    const before = versionOf(session.overview, detail);
    const known = !narrowed && statistics();
    const long = narrowed && jobsInScope() > mostRepeated;
    const ofJobs = () => get("job-records", { ...queryOf(whole()), state: null, count: true }, signal);
    const [found, counted] = await Promise.all([
      findJobs(whole(), { after, limit: pageSize, mostRequests }, signal),
      orMessages(whole(), signal, ofJobs, (source) => source.count(states)).catch((failure) => ({ failure })),
    ]);
    // Without a backoff, jobs that keep failing are waiting or running.
    if (filter.state === "failed" && found.jobs.length === 0 && !signal.aborted) {
      go(view, { name, ...filter, state: null }, { replace: true });
    }
    const moved = await Promise.all([get("overview", {}, signal), detail && get("queues/-", { name }, signal)])
      .then((answers) => versionOf(...answers) !== before, () => true);
    return { ...found, known, long, totals: !counted.failure && { ...totalsOf(found, counted), moved }, countFailure: counted.failure };
  }

  // A search reads further than a count, and at another instant. So the rows are the figures of a state if they are all its matches, or
  // more than the count has found.
  function totalsOf({ jobs, next }, { figures, partial = [] }) {
    const isExact = (state) => isListed(state) && !next && !after;
    const rows = jobs.map(figureOf);
    const best = (state) => {
      const [listed, counted] = [rows, figures].map((all) => all.filter((f) => f.state === state));
      return isExact(state) || listed.length > sum(counted, "jobs") ? listed : counted;
    };
    return { figures: states.flatMap(best), partial: partial.filter((state) => !isExact(state)) };
  }

  const showsCauses = () => detail?.queue.dead_letters > 0 && (filter.state ?? "dead") === "dead" && appliesToMessages(narrowing) &&
    !(filter.died_in && filter.reason);

  async function load(ofQueue) {
    detail = ofQueue;
    if (detail) {
      session.list = params;
      scope.preferMessages ??= worksOnDeadLetters(detail);
    }
    filter ??= filterOf(params, { deadLetters: detail?.queue.dead_letters > 0 });
    const version = versionOf(session.overview, detail);
    // Neither progress nor the end of a dead letter's flow changes a figure of the queue.
    const volatile = page.result?.jobs.some((job) => job.state === "running" || (job.flow && job.died_in));
    // A failure, such as a timeout, may have cost as much as a whole search. So it waits for "Search again".
    await Promise.all([
      !page.failure && !page.result?.countFailure && page.update(version, volatile),
      showsCauses() && !causes.failure && causes.update(version),
    ]);
  }

  function searchAgain() {
    for (const search of [page, causes]) search.failure = null;
    if (page.result) page.result.countFailure = null;
    session.changed();
  }

  function search(changes) {
    if (link(changes) === location.hash) searchAgain();
    else go(view, { name, ...filter, ...changes });
  }

  const isListed = (state) => !filter.state || statesOf(filter).includes(state);

  // tally returns how many jobs have one of the states. With "more" that is a lower bound. A count stops early in a long backlog, so the
  // statistics complete it where they can.
  function tally(wanted) {
    const { jobs, totals, known } = page.result ?? {};
    if (!totals) return {};
    const byStatistics = known ? jobsByStatistics(known, { allQueues: !detail }) : {};
    const each = wanted.map((state) => {
      const count = sum(totals.figures.filter((f) => f.state === state), "jobs");
      const more = totals.partial.includes(state);
      return more && byStatistics[state] !== undefined ? { count: Math.max(count, byStatistics[state]) } : { count, more };
    });
    const rows = jobs.filter((job) => wanted.includes(job.state)).length;
    const all = acrossStates(each.map(({ count }) => count), totals.moved, rows);
    return { count: all.count, more: all.more || each.some(({ more }) => more) };
  }

  function draw() {
    const all = page.result?.totals;
    const shown = states.filter((state) => state !== "cancelled" || state === filter.state || tally([state]).count > 0);
    const deaths = showsCauses() && deathsTable(name, causes, mostCauses, narrowing);
    return [
      panel(null, [drawSearch(filter), tabs("States", pills(shown), "pills")], { key: "search", style: "finding" }),
      deaths && panel("Dead letters by cause", deaths, { style: "beside" }),
      all && drawKinds(all, shown),
      panel(null, results(), { key: "jobs" }),
    ];
  }

  function pills(shown) {
    const { suspended, dying } = page.result?.known || {};
    const pill = (state) =>
      ({ label: capital(state), link: link({ state }), current: statesOf(filter).includes(state), ...tally([state]) });
    return [
      { label: "All", link: link({ state: null }), current: !filter.state, ...tally(states) },
      ...shown.map(pill),
      suspended > 0 && { label: "Suspended", link: link({ state: null, waiting: "suspended" }), count: suspended },
      dying > 0 && { label: "Dying", link: link({ state: "dead", dying: "true" }), count: dying },
    ].filter(Boolean);
  }

  function results() {
    const failed = (failure) =>
      failure && h("p.banner.error", { role: "alert" }, text(failure.message), h("button", { onclick: searchAgain }, "Search again"));
    if (page.failure) return failed(page.failure);
    if (!page.result) return empty("Searching…", "Only the ID has an index, so other searches read the jobs.");
    const { jobs, next, unreadable, unavailable, countFailure } = page.result;
    ticks.show(jobs);
    return [
      failed(countFailure),
      unreadableBanner(unreadable, name ?? filter.queue),
      unavailable.size > 0 && h("p.banner.error", null, `This leaves out ${plural(unavailable.size, "queue")} without a majority.`),
      (jobs.length > 0 || next) && h("div.matches", { key: "matches", class: ticks.size > 0 && "ticked" },
        h("div.named", null, ticks.boxForAll(), ticks.size > 0 ? ticks.summary() : h("span", null, matches(), staleness())),
        h("div.buttons", null, ticks.size > 0 ? ticks.buttons() : buttonsForAll(jobs)),
        ticks.size === 0 && h("button", { onclick: () => attempt(() => exportJobs(whole())) }, "Export CSV")),
      jobs.length > 0 ? jobTable(jobs, { ticks, link, queue: name })
        : next ? empty("No match so far", "Click Next to continue the search.")
        : nothing(),
      cursorPager(view, { name, ...filter }, { after, next, shown: jobs.length }),
    ];
  }

  const staleness = () => page.outdated && outdated("this search");

  function matches() {
    const { count, more } = tally(states.filter(isListed));
    const match = narrowed && (count === 1 ? " matches" : " match");
    return count !== undefined && h("strong", null, more && "At least ", plural(count, "job"), match);
  }

  // A button is there if it may apply to a match, also to one on a later page. Its dialog has the exact count.
  function buttonsForAll(jobs) {
    const mayHave = (...wanted) => {
      const { count, more } = tally(wanted.filter(isListed));
      return jobs.some((job) => wanted.includes(job.state)) || count > 0 || more;
    };
    const button = (verb, label, style) => change(label, () => askForAll(verb, whole()), style);
    return [
      mayHave("scheduled", "retrying") && button("promote", "Run all now", filter.state === "retrying" && "primary"),
      mayHave("dead") && button("replay", "Replay all", (filter.state === "dead" || detail?.queue.dead_letters > 0) && "primary"),
      filter.state === "running" && button("abort", "Abort all", "danger"),
      mayHave("scheduled", "waiting", "running", "retrying", "dead") && button("cancel", "Cancel all", "danger"),
    ];
  }

  function nothing() {
    const { state, q } = filter;
    const restriction = session.overview.restricted && " Only the queues that your user may read are searched.";
    const notes = (...words) => [words, restriction, staleness()];
    const kept = "A finished job is kept only by a queue with Queue.History, which a new bourse.JobQueue has.";
    if (after) return empty("No more jobs", "Click First to go back to the beginning.");
    if (narrowed) {
      const instead = (label, condition) => h("a.button", { href: link({ q: null, [condition]: q }) }, label);
      return empty("No job matches", notes(kept), null, h("div.buttons", null,
        q?.includes("=") && instead("Search as an argument", "arg"), q && instead("Search in headers and parts of IDs", "text"),
        h("a.button", { href: href(view, { name, state }) }, "Remove the filters")));
    }
    if (name === "bourse.parked" && (state ?? "dead") === "dead") {
      return empty("No dead letters", notes("A job that is rejected, or runs out of retries, is kept here until you replay or cancel it."));
    }
    if (state) return empty(["No job is ", text(statesOf(filter).join(" or "))], notes(meanings.get(statesOf(filter)[0]) ?? kept));
    if (!detail) return empty("No jobs", notes(kept));
    const { acked } = detail.queue.totals;
    return empty("The queue is empty", notes(acked > 0 && `Workers have finished ${number(acked)}. `, "To enqueue a job:"),
      ["b.Enqueue(ctx, ", goString(name), ', bourse.Message{Body: []byte("hello")})'],
      change("Publish a message", () => askToPublish({ queue: name })));
  }

  // After a failure the list is not searched again, so it may be behind too.
  const behind = () => page.behind || Boolean(page.failure || page.result?.countFailure) || (showsCauses() && causes.behind);

  return { load, draw, behind };
}
