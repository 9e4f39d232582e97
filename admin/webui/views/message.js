// One message: its timeline, deaths, body, headers and attempts, and what can be done with it.

import { go, href } from "../address.js";
import { get, messagePath, send } from "../api.js";
import { Body } from "../body.js";
import { ask, parseHeaders, withHeaders } from "../dialog.js";
import { h } from "../dom.js";
import { bytes, duration, lastError, limit, moment, number, plural, reason, retryPause, text, visibleLines } from "../format.js";
import { askToAbort, askToReschedule } from "../forms.js";
import { findImpactOn, impactWarning } from "../impact.js";
import { perform } from "../notices.js";
import { orphansAmong, orphanWarning } from "../orphans.js";
import { change, exchangeLink, facts, heading, kindLink, panel, queueLink, quiet, shardLink } from "../parts.js";
import { session } from "../session.js";
import { flowLink } from "../states.js";
import { replayable } from "../ticks.js";
import { isSuspended, suspendedWarning, suspensionBanner, timelinePanel, wakeButtons } from "../timeline.js";
import { progressPanel } from "./job.js";
import { stateBadges } from "./messages.js";

const mostRefreshed = 64 << 10; // a message with a larger body is read once, and again after a change by this page
const mostEdited = 1 << 20;

export function messageView({ name = "", ref = "" }, signal) {
  const path = messagePath(ref);
  let message, body, changes, gone = false;

  async function load() {
    const keepsBody = message?.body_size > mostRefreshed && changes === session.changes;
    if (gone || (keepsBody && !message.journal)) return; // a timeline is refreshed whatever the size of the body
    const at = session.changes;
    try {
      const fresh = await get(path, { name, preview: keepsBody ? 0 : mostRefreshed }, signal);
      const same = message && !fresh.body_truncated && fresh.body === message.body && fresh.body_base64 === message.body_base64;
      if (!same && !keepsBody) body = await Body.load(name, fresh);
      message = fresh;
      changes = at;
    } catch (error) {
      if (!error.gone || !message) throw error;
      gone = true;
    }
  }

  // The broker checks too, since the flow may have ended after the message was read.
  async function sendReplay(skip_orphans) {
    const { orphans } = await send("POST", `${path}/replay`, { name, skip_orphans });
    if (orphans) return "The message was not replayed, since its flow has just stopped waiting for it.";
    go("queue", { name });
    return ["Replayed ", text(message.message_id), " to ", queueLink(message.deaths[0].queue), "."];
  }

  const askToReplayOrphan = () => ask({
    title: ["Replay ", text(message.message_id), "?"],
    content: orphanWarning(orphansAmong([message])),
    confirm: "Replay as a plain job",
    danger: true,
    run: () => sendReplay(false),
  });

  const replay = () => (message.orphan ? askToReplayOrphan() : perform(() => sendReplay(true)));

  const sendPromote = () => send("POST", `${path}/promote`, { name });

  const promote = () => perform(async () => {
    await sendPromote();
    return "The message is ready now.";
  });

  const cancel = async () => ask({
    title: "Cancel 1 message?",
    content: [
      h("p", null, text(message.message_id), " is permanently deleted, and is not dead-lettered.",
        message.state === "unacked" && " Its running handler is not stopped."),
      isSuspended(message) && suspendedWarning(1),
      impactWarning(await findImpactOn(name, [message])),
    ],
    confirm: "Cancel 1 message",
    danger: true,
    async run() {
      await send("DELETE", path, { name });
      go("queue", { name });
      return "Cancelled 1 message.";
    },
  });

  const abort = () => askToAbort(name, message.message_id, async () => {
    await send("POST", `${path}/abort`, { name });
    go("queue", { name });
  });

  function draw() {
    const { now } = session.overview;
    const waiting = message.state === "ready" || message.state === "delayed";
    const dead = message.state === "dying" || (!isSuspended(message) && replayable(name, message));
    return [
      heading(text(message.message_id || `Message ${message.seq}`), {
        above: [h("a", { href: href("queues") }, "Queues"), " / ", queueLink(name)],
        badges: !gone && stateBadges(message),
        actions: !gone && [
          replayable(name, message) && change("Replay", replay, "primary"),
          !dead && wakeButtons(name, message, sendPromote),
          message.state === "delayed" && !isSuspended(message) && change("Promote", promote),
          waiting && !dead && !isSuspended(message) && change("Reschedule", () => askToReschedule(message.message_id, path, { name })),
          waiting && !message.error && change("Edit", () => askToEdit(path, name, message, body)),
          message.state === "unacked" && change("Abort", abort, "danger"),
          change("Cancel message", cancel, "danger"),
        ],
      }),
      gone && h("p.banner", { role: "status" }, "This message has left the queue. This is its last known state."),
      message.error && h("p.banner.error", null, text(message.error)),
      !gone && suspensionBanner(message),
      h("div.columns", null,
        h("div.stack", null, timelinePanel(message, { dead }), progressPanel(message), errorPanel(message), deathsPanel(name, message, now),
          !message.error && [body.draw(), headersPanel(message)]),
        panel("Details", details(name, message, now))),
    ];
  }

  return { title: `Message in ${name}`, load, draw };
}

function errorPanel(message) {
  const error = lastError(message);
  return error && panel("Last error", h("ol.history", null, h("li", null,
    h("pre", null, visibleLines(error)), h("p", null, quiet(`${plural(message.failures, "failed attempt")} so far`)))));
}

function deathsPanel(name, message, now) {
  const dying = message.reason && { ...message, queue: name, count: 1, last: message.died_at };
  const deaths = [dying, ...(message.deaths ?? [])].filter(Boolean);
  return deaths.length > 0 && panel("Dead-letter history", h("ol.history", null, deaths.map((d) => h("li", null,
    h("p", null, reason(d.reason), " in ", queueLink(d.queue), d.failures > 0 && ` after ${plural(d.failures, "failed attempt")}`),
    d.note && h("pre", null, visibleLines(d.note)),
    d.note_base64 && h("pre", null, `Not UTF-8. As Base64: ${d.note_base64}`),
    h("p", null, quiet([moment(d.last, now), d.count > 1 && [` · ${number(d.count)} times, first `, moment(d.first, now)]]))))));
}

function headersPanel({ headers = {}, header_types = {} }) {
  const types = new Map(Object.entries(header_types));
  const typeOf = (name, value) => {
    const type = types.get(name) ?? (typeof value === "number" ? "integer" : typeof value);
    return ["bytes", "string"].includes(types.get(name)) ? `${type}, as Base64` : type;
  };
  const rows = Object.entries(headers);
  if (rows.length === 0) return panel("Headers", h("p.note", null, quiet("This message has no headers.")));
  return panel("Headers", h("dl.facts.headers", null, rows.map(([name, value]) => h("div", { key: name },
    h("dt", null, h("code", null, text(name))),
    h("dd", null, h("code", null, text(value)), " ", h("small", null, typeOf(name, value)))))));
}

function details(name, m, now) {
  const at = (time) => time && moment(time, now);
  return facts([
    ["Kind", kindLink(m.kind, { name })],
    ["Flow", m.flow && flowLink(m.flow)],
    ["Step", m.step && text(m.step)],
    ["Attempts", m.deliveries > 0 ? `${number(m.deliveries)}, ${number(m.failures)} failed` : "none"],
    ["Retries", m.max_retries !== undefined && limit(m.max_retries)],
    ["Retry backoff", m.retry && retryPause(m.retry)],
    ["Earlier attempts", m.deaths?.[0].failures > 0 && `${number(m.deaths[0].failures)} failed`],
    ["Arrived", at(m.enqueued_at)],
    ["Ready", !isSuspended(m) && at(m.ready_at)],
    ["Expires", at(m.expires_at)],
    ["Consumer", m.consumer && text(m.consumer)],
    ["Ack deadline", at(m.deadline)],
    ["Exchange", exchangeLink(m.exchange)],
    ["Routing key", m.routing_key && text(m.routing_key)],
    ["More routing keys", m.more_keys?.map((key, i) => [i > 0 && ", ", text(key)])],
    ["Properties", m.properties_base64 && bytes(atob(m.properties_base64).length)],
    ["Group", m.group_id && text(m.group_id)],
    ["Priority", m.level === m.priority ? m.priority : `${m.priority}, at level ${m.level}`],
    ["TTL", m.expiration_ms !== undefined && duration(m.expiration_ms)],
    ["Timeout", m.timeout_ms !== undefined && duration(m.timeout_ms)],
    ["Timestamp", at(m.timestamp)],
    ["Delivery mode", m.delivery_mode],
    ["Shard", m.shard && shardLink(m.shard)],
    ["Sequence number", m.seq],
  ]);
}

// editable returns the body as a textarea can hold it, and the way back. A textarea turns every line break into LF.
function editable({ text, binary, data }) {
  if (!binary && !text.includes("\r")) return { label: "Body", value: text, request: (body) => ({ body }) };
  if (!binary && !/\r(?!\n)|(?<!\r)\n/.test(text)) {
    return { label: "Body", value: text.replaceAll("\r", ""), request: (body) => ({ body: body.replaceAll("\n", "\r\n") }) };
  }
  const value = btoa(Array.from(data, (byte) => String.fromCharCode(byte)).join(""));
  return { label: "Body, as Base64", value, request: (body) => ({ body_base64: body.replace(/\s/g, "") }) };
}

// askToEdit sends only what was changed.
function askToEdit(path, name, { headers = {}, header_types = {} }, body) {
  const content = body.data.length <= mostEdited && editable(body);
  const shown = JSON.stringify(headers, null, 2);
  ask({
    title: "Edit the message",
    content: h("p", null, "It keeps its ID and its position.", !content && " A body of more than 1 MiB cannot be edited here."),
    confirm: "Save",
    fields: [
      content && { name: "body", label: content.label, value: content.value, lines: 10 },
      { name: "headers", label: "Headers, as JSON", value: shown, lines: 4 },
    ].filter(Boolean),
    async run(typed) {
      const bodyChanged = content && typed.body !== content.value;
      if (!bodyChanged && typed.headers === shown) return "Nothing was changed.";
      let request = bodyChanged ? content.request(typed.body) : {};
      if (typed.headers !== shown) {
        const edited = parseHeaders(typed.headers);
        const kept = Object.entries(header_types).filter(([header]) => typeof edited[header] === typeof headers[header]);
        request = withHeaders({ ...request, header_types: Object.fromEntries(kept) }, typed.headers);
      }
      await send("PATCH", path, { name }, request);
      return "Saved the message.";
    },
  });
}
