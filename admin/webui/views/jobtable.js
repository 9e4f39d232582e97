// The rows of the list of jobs.

import { href } from "../address.js";
import { get } from "../api.js";
import { attemptsInList } from "../attempts.js";
import { ask } from "../dialog.js";
import { h } from "../dom.js";
import { bytes, lastError, number, plural, reason, relative, text } from "../format.js";
import { count, progress, shardLink, table } from "../parts.js";
import { session } from "../session.js";
import { homeOf, jobBadges, recordAddress } from "../states.js";
import { identity, jobLines } from "../ticks.js";
import { lastEntryInBrief } from "../timeline.js";

const mostUnreadable = 50; // in the dialog

// jobTable takes the Ticks of the list, a link that changes its filter, and the name of the queue whose page it is on, if any.
export function jobTable(jobs, { ticks, link, queue }) {
  const { now } = session.overview;
  const narrow = (name, value) => value && h("a.clip", { href: link({ [name]: value }), title: "Show only these" }, text(value));
  // With a ref, the page of a job needs no record, and leads back to this queue when an action has taken the job out of it.
  const isMessage = (job) => job.ref && (job.queue === queue || job.finished === undefined);
  const address = (job) => recordAddress(job, isMessage(job) ? job.ref : null);
  const due = (job) => job.due && !job.last_entry?.until && h("small.clip", null, "due ", relative(job.due, now));
  const place = (job) => [
    !queue ? narrow("queue", homeOf(job)) : job.died_in ? narrow("died_in", job.died_in) : h("span.clip", null, text(job.queue)),
    job.shard && h("small.clip", null, "shard ", shardLink(job.shard)),
  ];
  const failure = (job) => [job.reason && reason(job.reason), lastError(job) && h("span.clip", null, text(lastError(job).slice(0, 200)))];
  const arrival = (job) => job.enqueued_at !== job.at && h("small.clip", null, "arrived ", relative(job.enqueued_at, now));
  return h("div.messages.records", null, table(jobs, identity, [
    ticks.possible && { label: "Tick", style: "box", head: h("span.unseen", null, "Tick"), cell: (job) => ticks.box(job) },
    { label: "Job", style: "main", cell: (job) => jobLines(job, address(job)) },
    jobs.some((job) => homeOf(job) !== queue || job.shard) && { label: "Queue", style: "kind", cell: place },
    jobs.some((job) => job.group_id) && { label: "Tenant", style: "kind", cell: (job) => narrow("group_id", job.group_id) },
    { label: "State", style: "state", cell: (job) => [
      jobBadges(job), !job.finished && lastEntryInBrief(job, now), due(job), job.progress && progress(job.progress)] },
    jobs.some((job) => job.reason || lastError(job)) && { label: "Last error", style: "wide", cell: failure },
    jobs.some(attemptsInList) && { label: "Attempts", style: "number", cell: (job) => count(attemptsInList(job)) },
    { label: "Size", style: "number", cell: (job) => bytes(job.body_size) },
    { label: "Latest event", style: "number", cell: (job) => [relative(job.at, now), arrival(job)] },
  ]));
}

// unreadableBanner tells of the n jobs that a search could not read. Those in a queue can still be opened and cancelled.
export const unreadableBanner = (n, queue) => n > 0 && h("p.banner.error", null,
  `${plural(n, "job")} cannot be read in full from the log.`, queue && h("button", { onclick: () => showUnreadable(queue, n) }, "Show"));

async function showUnreadable(name, expected) {
  const { signal, update } = ask({ title: "Searching the queue…" });
  const found = [];
  try {
    let page = {};
    do {
      page = await get("queues/-/messages", { name, after: page.next, limit: 1000, preview: 0 }, signal);
      found.push(...page.messages.filter((m) => m.error));
    } while (page.next && found.length < Math.min(expected, mostUnreadable));
    const row = (m) => h("li", null, h("a", { href: href("message", { name, ref: m.ref }) }, `Job number ${m.seq}`));
    update({
      title: `${number(found.length)} unreadable in the queue`,
      content: found.length > 0 ? h("ul.chosen", null, found.slice(0, mostUnreadable).map(row))
        : h("p", null, "The unreadable jobs have finished or are dead letters in another queue, or only a value of theirs is affected."),
    });
  } catch (failure) {
    update({ title: "The queue cannot be searched", failure });
  }
}
