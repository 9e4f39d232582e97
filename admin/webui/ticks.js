// The rows of the list of jobs that the user has ticked, and the actions on them.

import { messagePath, send } from "./api.js";
import { preview } from "./body.js";
import { emptyResult, inWords, verbs } from "./bulk.js";
import { ask } from "./dialog.js";
import { h } from "./dom.js";
import { number, plural, text, visible } from "./format.js";
import { findImpactOn, impactWarning, mergeImpacts } from "./impact.js";
import { notify } from "./notifications.js";
import { chosenOrphanParams, confirmLabel, orphanFields, orphansAmong, orphanWarning } from "./orphans.js";
import { change, quiet } from "./parts.js";
import { session } from "./session.js";
import { awaitingNote, awaitsSignal, isSuspended, suspendedWarning } from "./timeline.js";

const mostNamed = 5; // jobs in the dialog

// identity stays the same when a job changes its state. Its ref does not.
export const identity = (job) => JSON.stringify([job.queue, job.shard, job.seq, job.message_id]);

const nameOf = (job) => job.message_id || `number ${job.seq}`;

// jobLines names a job by its kind and its arguments, since generated IDs all look alike. With an address, the first line is a link.
export function jobLines(job, address) {
  const args = preview(job);
  const what = [job.kind && [text(job.kind), " "], args && h("code", null, text(args))].filter(Boolean);
  const first = (name, content) => h(address ? `a.${name}` : `span.${name}`, { href: address }, content);
  if (what.length === 0) return first("clip.id", text(nameOf(job)));
  return [first("clip", what), h("small.clip.id", null, text(nameOf(job)))];
}

const affected = (verb, jobs) => jobs.filter((job) => job.actions.includes(verb));

export class Ticks {
  #shown = []; // the rows that can be ticked
  #ticked = new Set();

  // show sets the rows. A row that leaves the page loses its tick, so that no action hits a job that the user cannot see.
  show(jobs) {
    this.#shown = jobs.filter((job) => session.writable && job.actions);
    this.#ticked = new Set(this.#shown.map(identity).filter((key) => this.#ticked.has(key)));
  }

  get possible() {
    return this.#shown.length > 0;
  }

  get size() {
    return this.#ticked.size;
  }

  #set(jobs, on) {
    for (const job of jobs) this.#ticked[on ? "add" : "delete"](identity(job));
    session.redraw();
  }

  #box(label, jobs, checked, indeterminate) {
    const onchange = ({ target }) => this.#set(jobs, target.checked);
    return h("label.tick", null, h("input", { type: "checkbox", "aria-label": label, checked, indeterminate, onchange, onkeydown }));
  }

  box(job) {
    return job.actions && this.#box(`Tick ${visible(nameOf(job))}`, [job], this.#ticked.has(identity(job)));
  }

  boxForAll() {
    const all = this.size === this.#shown.length;
    return this.possible && this.#box("Tick all on this page", this.#shown, all, this.size > 0 && !all);
  }

  summary() {
    return h("span", null, h("strong", null, `${number(this.size)} ticked`), quiet(` of ${number(this.#shown.length)} on this page`));
  }

  buttons() {
    const ticked = this.#shown.filter((job) => this.#ticked.has(identity(job)));
    const button = (verb, style) => {
      const { length } = affected(verb, ticked);
      return length > 0 && change(verbs[verb].label(number(length)), () => this.#ask(verb, ticked), style);
    };
    return [
      button("replay", "primary"), button("promote"), ticked.some((job) => job.state === "running") && button("abort", "danger"),
      button("cancel", "danger"),
    ];
  }

  async #ask(verb, ticked) {
    const jobs = affected(verb, ticked);
    const awaiting = verb === "promote" ? ticked.filter((job) => job.state !== "dead" && awaitsSignal(job)).length : 0;
    const { label, effect, danger } = verbs[verb];
    const confirm = label(plural(jobs.length, "job"));
    const orphans = orphansAmong(verb === "replay" ? jobs : []);
    const byQueue = [...Map.groupBy(danger ? jobs : [], (job) => job.queue)];
    const impact = mergeImpacts(await Promise.all(byQueue.map(([queue, of]) => findImpactOn(queue, of))));
    ask({
      title: `${confirm}?`,
      content: [
        h("ul.chosen", null, jobs.slice(0, mostNamed).map((job) => h("li", null, jobLines(job))),
          jobs.length > mostNamed && h("li", null, quiet(`and ${number(jobs.length - mostNamed)} more`))),
        h("p", null, effect),
        awaitingNote(awaiting),
        danger && suspendedWarning(jobs.filter(isSuspended).length),
        orphanWarning(orphans),
        impactWarning(impact),
      ],
      confirm: confirmLabel(confirm, orphans),
      danger,
      fields: orphanFields(orphans),
      run: (values) => this.#carryOut(verb, jobs, verb === "replay" ? chosenOrphanParams(values) : {}, awaiting),
    });
  }

  // #carryOut takes one job after the other, which keeps their order in a replay. Those for which it fails stay ticked.
  // awaiting is the number of ticked jobs that are left out, because they await a signal.
  async #carryOut(verb, jobs, params, awaiting) {
    const result = { ...emptyResult(), awaiting };
    for (const job of jobs) {
      try {
        const [method, action] = verb === "cancel" ? ["DELETE", ""] : ["POST", `/${verb}`];
        const answer = await send(method, messagePath(job.ref) + action, { name: job.queue, ...params });
        result[answer?.orphans ? "orphans" : "done"]++;
        if (isSuspended(job)) result.suspended++;
      } catch (error) {
        const awaitsByNow = verb === "promote" && error.type === "precondition";
        if (!error.gone && error.type !== "not_waiting" && !awaitsByNow) {
          result.failures.push(error);
          if (error.type === "queue_full" || error.type === "unroutable") continue; // the next may go to another queue
          break;
        }
        result.skipped++;
      }
      this.#ticked.delete(identity(job));
    }
    result.failed = jobs.length - result.done - result.skipped - result.orphans;
    notify(inWords(verb, result), { tone: result.failed > 0 ? "error" : "good" });
  }
}

// onkeydown saves tabbing through all links: the arrow keys move between the checkboxes, and Enter moves to the actions.
function onkeydown(event) {
  const list = event.target.closest(".panel");
  const boxes = [...list.querySelectorAll(".tick input")];
  const step = { ArrowDown: 1, ArrowUp: -1 }[event.key];
  const next = event.key === "Enter" ? list.querySelector(".matches.ticked button") : step && boxes[boxes.indexOf(event.target) + step];
  if (!next) return;
  event.preventDefault();
  next.focus();
}
