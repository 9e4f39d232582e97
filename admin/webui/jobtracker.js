// Follows one job for its page. Up to four sources know a part of it: its message while it is in a queue, its record, its status, and the
// step of its flow. Only the record may take a search, so that is read again only when one of the others has changed.

import { get, messagePath } from "./api.js";
import { Body, bytesOf } from "./body.js";
import { replayable } from "./messages.js";
import { session } from "./session.js";
import { homeOf } from "./states.js";

const mostRefreshed = 64 << 10; // a larger body is read once, and again after a change by this page
const largestValue = 1 << 20; // of a result, a step or a signal
const quickSearch = 300; // milliseconds; the page does not wait for a slower search

async function unlessGone(request) {
  try {
    return await request;
  } catch (error) {
    if (!error.gone) throw error;
    return null;
  }
}

export class JobTracker {
  message = null; // as it was last seen
  record = null;
  status = null;
  step = null;
  flow = null;
  settings = null; // of the queue in the address
  body = null;
  result = null;
  searching = false;
  failure = null; // of the search for the record
  queue; // where the job is, or was last
  #address;
  #signal;
  #ref; // of the message, until it has left its queue
  #version; // of the other sources when the record was read
  #bodyChanges;
  #shownResult;

  // The address has the queue "name", and the ID "job" or the "ref" of a message. "seq" tells apart the jobs of one ID, in the queue "in"
  // for a dead letter. "flow" and "step" name a step. With only an ID, all queues are searched.
  constructor(address, signal) {
    this.#address = address;
    this.#signal = signal;
    this.#ref = address.ref;
    this.queue = address.in ?? address.name;
  }

  get id() {
    return this.message?.message_id ?? this.#address.job ?? "";
  }

  get home() {
    return this.record ? homeOf(this.record) : this.#address.name;
  }

  // live is the message while it is in its queue.
  get live() {
    return this.#ref ? this.message : null;
  }

  get finished() {
    return !this.live && this.record?.finished ? this.record : null;
  }

  get dead() {
    const { live, record } = this;
    if (!live) return (this.finished ?? this.status ?? this.step)?.state === "dead";
    return live.state === "dying" || (record ? record.state === "dead" : Boolean(replayable(this.queue, live)));
  }

  // isJob is false for a plain message, which has a body and no arguments.
  get isJob() {
    return Boolean(!this.message || this.message.kind || this.record?.attempts || this.keepsHistory || this.settings?.status);
  }

  get keepsHistory() {
    return this.settings?.history?.window_ms > 0;
  }

  // exactly has the parameters that find the record without a search.
  get exactly() {
    return { job: this.id, queue: this.queue, seq: (this.live ?? this.record ?? this.message ?? this.#address).seq };
  }

  // #pinned says that the address names one job, which a later job with its ID must not replace.
  get #pinned() {
    return Boolean(this.#address.ref || this.#address.seq);
  }

  async load() {
    if (this.#address.flow) await this.#readStep();
    else if (!this.#address.name) await this.#findQueue();
    if (!this.#address.name) return; // no queue has the job, or that of the step was deleted
    this.settings ??= await this.#readSettings();
    if (!this.searching) await this.#readMessage();
    await this.#readStatus();
    const { live, status, step } = this;
    const progress = live ? [live.state, live.deliveries, live.failures] : [status?.state, status?.since, step?.state];
    const version = JSON.stringify([session.changes, progress]);
    if (version === this.#version || this.searching || !this.id) return;
    this.#version = version;
    const search = this.#search();
    await (live ? search : Promise.race([search, new Promise((resolve) => setTimeout(resolve, quickSearch))]));
  }

  // isFoundByID says whether the queue and the ID alone lead to this job, and not to another one with its ID.
  async isFoundByID() {
    const { queue, seq } = this.record;
    const found = await this.#get("job-records/-", { job: this.id, queue: this.home, preview: 0 }).catch(() => null);
    return found?.queue === queue && found.seq === seq;
  }

  // valueOf returns a value of the journal that is too large for the timeline.
  async valueOf({ kind, name, at }) {
    const { journal } = await this.#get("job-records/-", { ...this.exactly, preview: largestValue });
    const value = journal?.find((e) => e.kind === kind && e.name === name && e.at === at)?.value;
    if (!value) throw new Error("The job no longer has this value, or it cannot be read.");
    return value;
  }

  #get(path, params) {
    return get(path, params, this.#signal);
  }

  async #findQueue() {
    const record = await unlessGone(this.#get("job-records/-", { job: this.id, preview: 0 }));
    if (!record) return;
    this.queue = homeOf(record);
    this.#address = { ...this.#address, name: this.queue };
  }

  // A dead letter outlives the queue in which it has died, and a user may read only one of the two queues.
  async #readSettings() {
    const request = this.#get("queues/-", { name: this.#address.name });
    const detail = await (this.#address.in ? unlessGone(request) : request);
    return detail && !detail.messages_hidden ? detail.settings : {};
  }

  async #readStep() {
    const { flow, step } = this.#address;
    const [{ steps }, whole] = await Promise.all([this.#get("flows/-/steps", { flow, step }), this.#get("flows/-", { flow })]);
    this.step = steps.find((found) => found.name === step);
    this.flow = whole;
    this.#showResult();
  }

  async #readStatus() {
    if (!this.settings.status || !this.id || (this.#pinned && (this.live || this.finished))) {
      this.status = null;
      return;
    }
    if (this.status && this.result?.data.length > mostRefreshed) return;
    const status = await unlessGone(this.#get("queues/-/jobs/-", { name: this.#address.name, job: this.id }));
    if (this.status && status?.state !== this.status.state) this.#bodyChanges = null; // a large message is worth reading again
    this.status = this.#pinned && ["waiting", "running"].includes(status?.state) ? null : status;
    this.#showResult();
  }

  async #readMessage() {
    const old = this.message;
    const { changes } = session;
    const keepsBody = old?.body_size > mostRefreshed && this.#bodyChanges === changes;
    // The broker reads the body for each request, which only a timeline or the attempts of a moderate job are worth.
    const worthReading = !keepsBody || old.journal || (this.isJob && old.body_size <= largestValue);
    if (!this.#ref || !worthReading) return;
    try {
      const fresh = await this.#get(messagePath(this.#ref), { name: this.queue, preview: keepsBody ? 0 : mostRefreshed });
      const same = old && !fresh.body_truncated && fresh.body === old.body && fresh.body_base64 === old.body_base64;
      if (!same && !keepsBody) this.body = await Body.load(this.queue, fresh);
      this.message = fresh;
      this.#bodyChanges = changes;
    } catch (error) {
      if (!error.gone || !this.id) throw error;
      this.#ref = null;
      this.#version = null;
    }
  }

  async #search() {
    this.searching = true;
    try {
      await this.#adopt(await this.#findRecord());
      this.failure = null;
    } catch (error) {
      this.failure = error;
    }
    this.searching = false;
    session.redraw();
  }

  async #findRecord() {
    const { live, status, step, exactly } = this;
    const find = (params) => unlessGone(this.#get("job-records/-", { ...params, preview: live ? 0 : mostRefreshed }));
    const superseded = this.finished && (status || step) && !this.#pinned;
    const same = exactly.seq && !superseded && await find(exactly);
    if (same || live) return same || this.record;
    const ended = ["done", "cancelled", "skipped"].includes((status ?? step)?.state);
    if (step?.state === "waiting" || (ended && !this.keepsHistory)) return null;
    const found = await find({ job: this.id, queue: this.record?.died_in ?? this.#address.name });
    return !this.#pinned || found?.deaths ? found : null; // only a death or a replay gives a job another seq
  }

  async #adopt(record) {
    if (record?.finished) {
      const { message_id: job, queue, seq, body_size } = record;
      if (record.body_truncated || record.result_truncated || this.live) {
        record = await this.#get("job-records/-", { job, queue, seq, preview: Math.max(body_size, largestValue) });
      }
      this.body = new Body(bytesOf(record), job);
      this.queue = queue;
      this.message = null;
      this.#address = { ...this.#address, job };
      this.#ref = null;
    } else if (record && !this.live) {
      this.queue = record.queue;
      this.message = null;
      this.#address = { ...this.#address, job: record.message_id };
      this.#ref = record.ref;
      await this.#readMessage();
    }
    this.record = record;
    this.#showResult();
  }

  #showResult() {
    const source = this.finished ?? this.status ?? this.step ?? {};
    const fresh = source.result ?? source.result_base64;
    if (fresh !== this.#shownResult) this.result = Body.of(source, "result", this.id, "Result");
    this.#shownResult = fresh;
  }
}
