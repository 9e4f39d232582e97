// The message groups of a queue: the largest, those that are paused or have limits of their own, and the dialogs that change one.

import { go, href } from "../address.js";
import { get, send } from "../api.js";
import { ask, durationOf, wholeNumber } from "../dialog.js";
import { h } from "../dom.js";
import { duration, limit, number, plural, text, visible } from "../format.js";
import { filterOf } from "../jobfilter.js";
import { notifyFailure } from "../notifications.js";
import { badge, count, cursorPager, empty, goString, pageSize, panel, quiet, submitted, table } from "../parts.js";
import { Search } from "../search.js";
import { session } from "../session.js";

const largestOnTab = 10, largestInBrief = 3;

// groupName quotes an ID whose spaces would otherwise be invisible.
const groupName = (id) => text(id.trim() === id ? id : `"${id}"`);

const rateInWords = (r) => (r.deliveries < 0 ? "no limit" : `${number(r.deliveries)} in ${duration(r.per_ms || 1000)}`);
const hasOwnBurst = (r) => r?.burst > 0 && r.burst !== r.deliveries;

// groupList is the tab "Groups", and what the other tabs show of groups. It uses searches, so that a broker which cannot list groups, such
// as one without a quorum, does not keep the rest of the view from loading.
export function groupList(params, signal) {
  const { name, tab, group, after } = params;
  const onTab = tab === "groups";
  const inBrief = !tab && !after && Object.keys(filterOf(params)).length === 0;
  const first = { name, tab, group };
  const bounds = onTab ? { after, limit: pageSize } : { limit: 1 };
  const largest = new Search(() => get("queues/-/groups", { name, limit: onTab ? largestOnTab : largestInBrief }, signal));
  const configured = new Search(() => get("queues/-/groups/configured", { name, ...bounds }, signal));
  const found = new Search(() => get("queues/-/group", { name, group_id: group }, signal));
  let seen = onTab; // it stays true, so that the tab does not come and go in a queue that is often empty

  // exist says whether the queue has any group. Its figures do not count an empty group that has only limits.
  const exist = () => seen || configured.result?.groups.length > 0;

  function load({ queue, now }) {
    const version = JSON.stringify([now, queue]);
    seen ||= queue.groups > 0 || queue.paused_groups > 0;
    if (onTab) return Promise.all([largest.update(version), configured.update(version), group && found.update(version)]);
    if (!seen) return !configured.failure && configured.update("once");
    return inBrief && queue.groups > 0 && largest.update(version);
  }

  // brief shows the largest groups beside the jobs.
  function brief({ queue, settings }) {
    if (!queue.groups || !largest.result?.groups.length) return null;
    const all = h("a.button", { href: href("queue", { name, tab: "groups" }) }, "All groups");
    return panel("Largest groups", groupTable(name, largest.result.groups, settings), { actions: all, style: "beside" });
  }

  function draw({ queue, settings }) {
    const lookUp = (form) => go("queue", { ...first, group: form.elements[0].value });
    const listed = (search, groups, nothing) => {
      if (search.failure) return h("p.banner.error", { role: "alert" }, text(search.failure.message));
      if (!search.result) return h("p.note", null, quiet("Loading…"));
      return groups.length > 0 ? groupTable(name, groups, settings) : nothing;
    };
    const total = queue.groups > 0 && `The queue has ${plural(queue.groups, "group")} with a backlog. `;
    const page = configured.result ?? { groups: [] };
    return [
      panel(null, [
        h("form.toolbar", { role: "search", onsubmit: submitted(lookUp) },
          h("input", {
            type: "search", name: "group", value: group, placeholder: "Group ID", "aria-label": "Group ID", autocomplete: "off",
            autocapitalize: "off", spellcheck: "false",
          }),
          h("button", null, "Look up")),
        group && listed(found, [found.result]),
        found.result?.backlog === 0 && found.result.unacked === 0 && !found.result.suspended &&
          h("footer", null, quiet("This group has no messages now. The ID must match exactly, including case.")),
      ], { key: "lookup" }),
      panel("Largest groups", [
        listed(largest, largest.result?.groups, empty("No group has a backlog", "To put a message into the group of its tenant:",
          ["b.Enqueue(ctx, ", goString(name), ', bourse.Message{GroupID: "acme", Body: body})'])),
        h("footer", null, quiet([total, defaults(settings)])),
      ]),
      panel("Paused and limited groups", [
        listed(configured, page.groups, h("p.note", null, quiet(after ? "No more groups." : "No group is paused or has its own limits."))),
        cursorPager("queue", first, { after, next: page.next, shown: page.groups.length }),
      ]),
    ];
  }

  const behind = () => onTab && [largest, configured, found].some((search) => search.behind);

  return { exist, load, brief, draw, behind };
}

// defaults puts into words what the queue allows each group.
function defaults({ group_concurrency: concurrency, group_rate: rate, group_max_length: most }) {
  const limits = [
    concurrency > 0 && `concurrency ${number(concurrency)}`, rate && `rate ${rateInWords(rate)}`, most && `backlog ${number(most)}`,
  ];
  return `Limits for each group: ${limits.filter(Boolean).join(", ") || "none"}.`;
}

function groupBadges({ paused, full, limits: { concurrency, rate } = {} }) {
  return [
    paused && badge("paused", "warning"),
    full && badge("full", "error"),
    concurrency !== undefined && badge(`concurrency: ${limit(concurrency)}`, "active"),
    rate && badge(`rate: ${rateInWords(rate)}${hasOwnBurst(rate) ? `, burst ${number(rate.burst)}` : ""}`, "active"),
  ];
}

// share never rounds to 0 % or 100 % what is not.
function share(fraction) {
  if (fraction === 0) return h("span.quiet.zero", null, "–");
  const percent = fraction < 0.01 ? "< 1" : Math.min(Math.round(100 * fraction), fraction < 1 ? 99 : 100);
  return h("div.share", null, h("progress", { value: fraction, max: 1, "aria-hidden": "true" }), h("span", null, `${percent} %`));
}

function groupTable(name, groups, settings) {
  const button = (g, label, onclick) =>
    h("button", { type: "button", "aria-label": `${label} ${visible(g.group_id)}`, onclick }, label);
  const actions = (g) => h("div.buttons", null,
    button(g, g.paused ? "Resume" : "Pause", () => askToToggle(name, g)),
    button(g, "Limits", () => askForLimits(name, g.group_id, settings)));
  const link = ({ group_id }) => h("a", { href: href("queue", { name, group_id }), title: "Show its jobs" }, groupName(group_id));
  return h("div.groups", null, table(groups, (g) => g.group_id, [
    { label: "Group", style: "main", cell: (g) => h("span.named", null, link(g), groupBadges(g)) },
    { label: "Backlog", style: "number", cell: (g) => count(g.backlog) },
    { label: "Share", style: "number", cell: (g) => share(g.share) },
    { label: "Running", style: "number", cell: (g) => count(g.unacked) },
    groups.some((g) => g.suspended) && { label: "Suspended", style: "number", cell: (g) => count(g.suspended ?? 0) },
    { label: "Oldest", style: "number", cell: (g) => (g.oldest_ms ? duration(g.oldest_ms) : h("span.quiet.zero", null, "–")) },
    session.writable && { label: "Actions", head: h("span.unseen", null, "Actions"), style: "action", cell: actions },
  ]));
}

// askToToggle asks first, because a refresh can move another group's row under the pointer.
function askToToggle(name, { group_id, paused }) {
  const verb = paused ? "Resume" : "Pause";
  const effect = paused ? "Its messages are delivered again."
    : "Its messages are still accepted, but none is delivered until you resume it. Running jobs finish. Other groups are not affected.";
  ask({
    title: [`${verb} the group `, groupName(group_id), "?"],
    content: h("p", null, effect),
    confirm: `${verb} group`,
    async run() {
      await send("POST", `queues/-/group/${verb.toLowerCase()}`, { name, group_id });
      return [`${verb}d the group `, groupName(group_id), "."];
    },
  });
}

// exactDuration gives a duration as the API reads it, without rounding.
function exactDuration(ms) {
  const [unit, size] = [["d", 86400e3], ["h", 3600e3], ["m", 60e3], ["s", 1e3]].find(([, size]) => ms % size === 0) ?? ["ms", 1];
  return `${ms / size}${unit}`;
}

// askForLimits fetches the present limits itself, since the view may be frozen.
async function askForLimits(name, group_id, settings) {
  let limits;
  try {
    limits = (await get("queues/-/group", { name, group_id })).limits ?? {};
  } catch (error) {
    notifyFailure(error);
    return;
  }
  const { rate } = limits;
  const queueRate = settings.group_rate ? rateInWords(settings.group_rate) : "no limit";
  ask({
    title: ["Limits of the group ", groupName(group_id)],
    confirm: "Save",
    fields: [
      {
        name: "concurrency", label: "Concurrency", type: "number", min: -1, value: limits.concurrency,
        placeholder: `Queue: ${limit(settings.group_concurrency)}`, hint: "Running jobs at once. Empty: as in the queue. -1: no limit.",
      },
      {
        name: "deliveries", label: "Rate: deliveries", type: "number", min: -1, value: rate?.deliveries, half: true,
        placeholder: `Queue: ${queueRate}`, hint: "Empty: as in the queue. -1: no limit.",
      },
      {
        name: "per_ms", label: "Per", value: rate?.per_ms ? exactDuration(rate.per_ms) : null, placeholder: "1s", half: true,
        hint: "Seconds, or e.g. 15m, 2h, 7d.",
      },
      {
        name: "burst", label: "Burst", type: "number", min: 1, value: hasOwnBurst(rate) && rate.burst,
        hint: "Deliveries at once after an idle time. Empty: those of one period.",
      },
    ],
    async run({ concurrency, deliveries, per_ms, burst }) {
      const wanted = { concurrency: wholeNumber("concurrency", concurrency) };
      // One field suffices to remove or lift a rate. The period and the burst that were filled in go with it.
      const n = wholeNumber("deliveries", deliveries);
      if (n < 0) wanted.rate = { deliveries: n };
      else if (n || (!rate && (per_ms || burst))) {
        wanted.rate = { deliveries: n, per_ms: durationOf(per_ms), burst: wholeNumber("burst", burst) };
      }
      try {
        await send("PUT", "queues/-/group/limits", { name, group_id }, wanted);
      } catch (error) {
        error.field = error.field?.replace("rate.", "");
        throw error;
      }
      const own = wanted.concurrency || wanted.rate;
      return ["The group ", groupName(group_id), own ? " has its own limits now." : " has the limits of the queue now."];
    },
  });
}
