// The parts of the cluster view about replicas: the queues that have lost their majority, and the moves.

import { send } from "../api.js";
import { ask } from "../dialog.js";
import { h } from "../dom.js";
import { number, plural, relative, text } from "../format.js";
import { replicaChoices } from "../forms.js";
import { perform } from "../notifications.js";
import { change, panel, queueLink, quiet, table } from "../parts.js";
import { session } from "../session.js";
import { askToRevive } from "./revival.js";

const mostStopped = 200;
// nodeLabel returns what a node is called: the name of the member, or else the id.
export const nodeLabel = (members, id) => `node ${members.find((m) => m.node === id)?.name ?? id}`;
const nodeOrNone = (members, id) => (id ? nodeLabel(members, id) : quiet("none"));

export function stoppedPanel(stopped) {
  return panel("Stopped queues", h("p.note", null,
    "These queues take no calls until a majority of their replicas is up: ",
    stopped.slice(0, mostStopped).map((name, i) => [i > 0 && ", ", queueLink(name)]),
    stopped.length > mostStopped && ` and ${number(stopped.length - mostStopped)} more`),
  { actions: [change("Revive", () => chooseToRevive(stopped))] });
}

function chooseToRevive(stopped) {
  if (stopped.length === 1) return askToRevive(stopped[0]);
  ask({
    title: "Revive a queue",
    content: [
      h("p", null, "Choose a queue to see what its revival may lose. Nothing is changed yet."),
      h("ul", null, stopped.slice(0, mostStopped).map((name) =>
        h("li", null, h("button", { type: "button", onclick: () => askToRevive(name) }, text(name))))),
    ],
  });
}

export function movesPanel({ members, replicas, replicas_note: note, moves, moves_paused: paused }) {
  const toggle = () => perform(async () => {
    await send("POST", `cluster/moves/${paused ? "resume" : "pause"}`);
    return paused ? "Resumed the moves." : "Paused the moves. Those that have begun are completed.";
  });
  const actions = [
    change("Rebalance", () => askToRebalance(replicas)),
    replicas > 0 && change(paused ? "Resume moves" : "Pause moves", toggle, paused && "primary", "pause"),
  ];
  return panel("Replicas", [
    h("p.note", null,
      replicas > 0 ? `Queues have ${plural(replicas, "replica")} by default. ` : "Every member stores every queue.",
      paused ? h("strong", null, "Moves are paused, so lost replicas are not rebuilt.")
        : replicas > 0 && moves.length === 0 && "No replica is being moved."),
    note && h("p.note", null, h("strong", null, text(note), ". "), "Rebalance to 5 to change that."),
    moves.length > 0 && table(moves, (m) => [m.group, m.from, m.to].join(), [
      { label: "Move", style: "main", cell: (m) => text(m.text) },
      { label: "Reason", cell: (m) => text(m.reason) },
      { label: "Raft group", style: "number", cell: (m) => m.group },
      { label: "From", style: "number", cell: (m) => nodeOrNone(members, m.from) },
      { label: "To", style: "number", cell: (m) => nodeOrNone(members, m.to) },
      { label: "Started", style: "number", cell: (m) => m.since && session.overview && relative(m.since, session.overview.now) },
    ]),
  ], { actions });
}

function askToRebalance(replicas) {
  ask({
    title: "Rebalance the cluster",
    content: [
      h("p", null, "Queues that do not set their own number get this many replicas. The cluster moves them a few at a time."),
      replicas === 0 && h("p", null, "There is no way back to storing every queue on every member, or to a release that does."),
    ],
    fields: [{ name: "replicas", label: "Default replicas", value: String(replicas || 3), choices: replicaChoices }],
    confirm: "Rebalance",
    danger: replicas === 0,
    async run(values) {
      await send("POST", "cluster/rebalance", {}, { replicas: Number(values.replicas) });
      return `Queues have ${plural(Number(values.replicas), "replica")} by default.`;
    },
  });
}
