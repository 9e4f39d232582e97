// The schedules, with their next and last times, and their controls.

import { href } from "../address.js";
import { get, send } from "../api.js";
import { ask } from "../dialog.js";
import { h } from "../dom.js";
import { duration, moment, text } from "../format.js";
import { perform } from "../notifications.js";
import { badge, change, count, empty, exchangeLink, heading, jobLink, pager, pageSize, panel, queueLink, quiet, table } from "../parts.js";
import { session } from "../session.js";

export function schedulesView(params, signal) {
  const offset = Math.max(0, Number(params.offset) || 0);
  let list;
  return {
    title: "Schedules",
    async load() {
      list = await get("schedules", {}, signal);
    },
    draw() {
      const total = list.schedules.length;
      const page = [scheduleTable(list.schedules.slice(offset, offset + pageSize), list.now), pager("schedules", {}, { total, offset })];
      return [heading("Schedules"), panel(null, total > 0 ? page : firstSchedule())];
    },
  };
}

// The button asks first, since a run cannot be undone.
export function runButton(name) {
  return change("Run now", () => ask({
    title: ["Run ", text(name), " now?"],
    content: h("p", null, "Its message is published once more. The next scheduled run keeps its time."),
    confirm: "Run now",
    async run() {
      const { message_id } = await send("POST", "schedules/-/run", { name });
      return ["Published ", jobLink(null, message_id), "."];
    },
  }));
}

function pauseButton({ name, paused }) {
  return change(paused ? "Resume" : "Pause", () => perform(async () => {
    await send("POST", `schedules/-/${paused ? "resume" : "pause"}`, { name });
    return [paused ? "Resumed " : "Paused ", text(name), "."];
  }));
}

function scheduleTable(schedules, now) {
  const when = ({ cron, every_ms, time_zone }) =>
    (cron ? [h("code", null, text(cron)), " ", h("small", null, text(time_zone || "UTC"))] : `every ${duration(every_ms)}`);
  const target = ({ exchange, routing_key = "" }) =>
    (exchange ? [exchangeLink(exchange), " ", h("small", null, text(routing_key))] : queueLink(routing_key));
  return table(schedules, (s) => s.name, [
    { label: "Schedule", style: "main", cell: (s) => [
      h("span.named", null, text(s.name), s.waiting && badge("cannot run", "error"), s.no_route && badge("reaches no queue", "error"),
        s.held && badge("waits to be declared", "warning"), s.paused && badge("paused", "warning"),
        s.missed && badge("missed a run", "warning")),
      (s.waiting || s.no_route) && h("div", null, h("small", null, text(s.waiting || s.no_route))),
      // The broker counts no manual runs, but their jobs have such IDs.
      h("small", null, h("a", { href: href("jobs", { text: `${s.name}@manual-` }) }, "Manual runs")),
    ] },
    { label: "When", style: "lines", cell: (s) =>
      [when(s.settings), s.settings.skip_if_unfinished && h("small", null, "unless its last job is unfinished")] },
    { label: "To", style: "lines", cell: (s) => target(s.settings.message) },
    { label: "Next", style: "lines", cell: (s) => (s.next ? moment(s.next, now) : quiet("none")) },
    { label: "Last scheduled", style: "lines", cell: (s) => (s.last ? moment(s.last, now) : quiet("not yet")) },
    { label: "Scheduled runs", style: "number", cell: (s) => count(s.fired) },
    { label: "Skipped", style: "number", cell: (s) => count(s.skipped) },
    { label: "Unroutable", style: "number", cell: (s) => count(s.unroutable) },
    session.writable && { label: "Actions", head: h("span.unseen", null, "Actions"), style: "action", cell: (s) =>
      h("div.buttons", null, runButton(s.name), pauseButton(s)) },
  ]);
}

function firstSchedule() {
  return empty("There are no schedules yet", "A schedule publishes a message at the times of a cron expression, or at a fixed rate:",
    'm, err := report.Message(args) // report is a bourse.Kind\n' +
    'err = b.Declare(ctx, bourse.Schedule{\n  Name:    "nightly",\n  Cron:    "0 3 * * *",\n' +
    '  Message: m,\n})');
}
