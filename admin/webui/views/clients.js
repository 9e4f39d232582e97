// The processes that use the broker through package remote, with their consumers.

import { href } from "../address.js";
import { get, send } from "../api.js";
import { ask } from "../dialog.js";
import { h } from "../dom.js";
import { number, plural, relative, text } from "../format.js";
import { badge, change, count, empty, heading, pager, pageSize, panel, queueLink, quiet, searchForm, table } from "../parts.js";
import { session } from "../session.js";

const mostConsumers = 5; // of one client; each queue lists all of its own

// A client on a Unix socket has no name.
const nameOf = (client) => text(client.name || client.program || client.id);
const processOf = ({ host, pid }) => ["PID ", String(pid), host && [" on ", text(host)]];

// clientLink leads to the client that holds a consumer.
export function clientLink(client) {
  return [h("a", { href: href("clients", { search: client.id }) }, nameOf(client)), " ", h("small", null, processOf(client))];
}

export function clientsView(params, signal) {
  const { search, offset } = params;
  let list;

  function content() {
    if (list.total > 0) return clientTable(list);
    if (search) return empty("No client matches", h("a", { href: href("clients") }, "Show all clients"));
    return empty("No client is connected", "A client is another process that uses this broker:",
      'b, err := remote.Dial(ctx, "jobs.internal:7001", remote.Options{Token: token})');
  }

  return {
    title: "Clients",
    async load() {
      list = await get("clients", { search, offset, limit: pageSize }, signal);
    },
    draw: () => [
      heading("Clients"),
      panel(null, [
        (search || list.total > 0) && searchForm("clients", params, "Search clients"),
        content(),
        pager("clients", params, list),
      ]),
    ],
  };
}

function clientTable({ clients, now }) {
  return table(clients, (c) => c.id, [
    { label: "Client", style: "main", cell: (c) => [
      h("span.named", null, nameOf(c), c.connected ? badge("connected") : badge("reconnecting", "warning"),
        c.previous_secret && badge("previous secret", "warning")),
      h("small", null, c.address ? text(c.address) : "Unix socket",
        c.token_expires && [", token expires ", relative(c.token_expires, now)]),
    ] },
    { label: "Process", style: "lines", cell: (c) => [text(c.program), " ", h("small", null, processOf(c))] },
    { label: "Since", cell: (c) => relative(c.since, now) },
    { label: "Consumers", style: "lines", cell: consumersOf },
    { label: "Published", style: "number", cell: (c) => count(c.published) },
    { label: "Unconfirmed", style: "number", cell: (c) => count(c.pending) },
    { label: "Delivered", style: "number", cell: (c) => count(c.delivered) },
    session.writable && { label: "Action", head: h("span.unseen", null, "Action"), style: "action", cell: (c) =>
      change("Disconnect", () => askToDisconnect(c), "danger") },
  ]);
}

function consumersOf({ consumers }) {
  if (consumers.length === 0) return quiet("none");
  return h("div", null,
    consumers.slice(0, mostConsumers).map((c) => h("div", { key: c.id },
      queueLink(c.queue, { tab: "consumers" }), " ", h("small", null, `${number(c.unacked)} unacked, prefetch ${number(c.prefetch)}`))),
    consumers.length > mostConsumers && quiet(`${number(consumers.length - mostConsumers)} more`));
}

function askToDisconnect(client) {
  const unacked = client.consumers.reduce((sum, c) => sum + c.unacked, 0);
  ask({
    title: ["Disconnect ", nameOf(client), "?"],
    content: [
      h("p", null, "This ends the session of ", processOf(client), `, which has ${plural(unacked, "unacked message")}. `,
        "Its handlers are cancelled, and its messages are requeued without counting a failure."),
      h("p", null, "The client reconnects by itself. To keep it out, refuse it in ServerOptions.Authorize."),
    ],
    confirm: "Disconnect client",
    danger: true,
    async run() {
      await send("DELETE", `clients/${encodeURIComponent(client.id)}`);
      return ["Disconnected ", nameOf(client), "."];
    },
  });
}
