// The rows of a list of messages that the user has ticked, and the actions on them.

import { messagePath, send } from "./api.js";
import { inWords, verbs } from "./bulk.js";
import { ask } from "./dialog.js";
import { h } from "./dom.js";
import { number, plural, text, visible } from "./format.js";
import { findImpactOn, impactWarning } from "./impact.js";
import { notify } from "./notices.js";
import { confirmLabel, orphanFields, orphansAmong, orphanWarning, skipsOrphans } from "./orphans.js";
import { change, quiet } from "./parts.js";
import { session } from "./session.js";
import { awaitingNote, awaitsSignal, isSuspended, suspendedWarning } from "./timeline.js";

const mostNamed = 5; // ids in the dialog

// identity stays the same when a message changes its state. Its ref does not.
export const identity = (m) => JSON.stringify([m.shard, m.seq, m.message_id]);

export const nameOf = (m) => m.message_id || `number ${m.seq}`;

// replayable says whether a message waits in another queue than the one where it died.
export const replayable = (name, m) => (m.state === "ready" || m.state === "delayed") && m.deaths?.length > 0 && m.deaths[0].queue !== name;

// affected leaves out the messages that a verb does not change.
const affected = (verb, messages) => messages.filter((m) => verb !== "promote" || !awaitsSignal(m));

export class Ticks {
  #queue;
  #shown = [];
  #ticked = new Set();

  constructor(queue) {
    this.#queue = queue;
  }

  // show sets the rows. A row that leaves the page loses its tick, so that no action hits a message that the user cannot see.
  show(messages) {
    this.#shown = messages;
    this.#ticked = new Set(messages.map(identity).filter((key) => this.#ticked.has(key)));
  }

  get size() {
    return this.#ticked.size;
  }

  #set(messages, on) {
    for (const m of messages) this.#ticked[on ? "add" : "delete"](identity(m));
    session.redraw();
  }

  #box(label, messages, checked, indeterminate) {
    const onchange = ({ target }) => this.#set(messages, target.checked);
    return h("label.tick", null, h("input", { type: "checkbox", "aria-label": label, checked, indeterminate, onchange, onkeydown }));
  }

  box(m) {
    return this.#box(`Tick ${visible(nameOf(m))}`, [m], this.#ticked.has(identity(m)));
  }

  boxForAll() {
    const all = this.size === this.#shown.length;
    return this.#box("Tick all on this page", this.#shown, all, this.size > 0 && !all);
  }

  summary() {
    return h("span", null, h("strong", null, `${number(this.size)} ticked`), quiet(` of ${number(this.#shown.length)} on this page`));
  }

  buttons() {
    const ticked = this.#shown.filter((m) => this.#ticked.has(identity(m)));
    const button = (verb, messages, style) => {
      const { length } = affected(verb, messages);
      return length > 0 && change(`${verbs[verb].label} ${number(length)}`, () => this.#ask(verb, messages), style);
    };
    return [
      button("replay", ticked.filter((m) => replayable(this.#queue, m)), "primary"),
      button("promote", ticked.filter((m) => m.state === "delayed")),
      ticked.some((m) => m.state === "unacked") && button("abort", ticked, "danger"),
      button("cancel", ticked, "danger"),
    ];
  }

  async #ask(verb, ticked) {
    const messages = affected(verb, ticked);
    const awaiting = ticked.length - messages.length;
    const { label, effect, danger } = verbs[verb];
    const confirm = `${label} ${plural(messages.length, "message")}`;
    const orphans = verb === "replay" && orphansAmong(messages);
    const warning = orphans ? orphanWarning(orphans) : danger && impactWarning(await findImpactOn(this.#queue, messages));
    ask({
      title: `${confirm}?`,
      content: [
        h("ul.chosen", null, messages.slice(0, mostNamed).map((m) => h("li.clip", null, text(nameOf(m)))),
          messages.length > mostNamed && h("li", null, quiet(`and ${number(messages.length - mostNamed)} more`))),
        h("p", null, effect, verb === "cancel" && " Running handlers are not stopped."),
        awaitingNote(awaiting),
        danger && suspendedWarning(messages.filter(isSuspended).length),
        warning,
      ],
      confirm: confirmLabel(confirm, orphans),
      danger,
      fields: orphans ? orphanFields(orphans) : [],
      run: (values) => this.#carryOut(verb, messages, orphans ? { skip_orphans: skipsOrphans(values) } : {}, awaiting),
    });
  }

  // #carryOut takes one message after the other, which keeps their order in a replay. Those for which it fails stay ticked.
  // left is the number of ticked jobs that are not among the messages, because they await a signal.
  async #carryOut(verb, messages, params, left) {
    const result = { done: 0, skipped: 0, orphans: 0, suspended: 0, failed: 0, failures: [] };
    for (const m of messages) {
      try {
        const [method, action] = verb === "cancel" ? ["DELETE", ""] : ["POST", `/${verb}`];
        const answer = await send(method, messagePath(m.ref) + action, { name: this.#queue, ...params });
        result[answer?.orphans ? "orphans" : "done"]++;
        if (isSuspended(m)) result.suspended++;
      } catch (error) {
        const awaitsByNow = verb === "promote" && error.type === "precondition";
        if (!error.gone && error.type !== "not_waiting" && !awaitsByNow) {
          result.failures.push(error);
          if (error.type === "queue_full" || error.type === "unroutable") continue; // the next may go to another queue
          break;
        }
        result.skipped++;
      }
      this.#ticked.delete(identity(m));
    }
    result.failed = messages.length - result.done - result.skipped - result.orphans;
    notify(inWords(verb, { ...result, awaiting: left }), { tone: result.failed > 0 ? "error" : "good" });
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
