// The connections of the AMQP listener.

import { href } from "../address.js";
import { get, send } from "../api.js";
import { ask } from "../dialog.js";
import { h } from "../dom.js";
import { plural, relative, text } from "../format.js";
import { badge, change, count, empty, heading, pager, pageSize, panel, searchForm, table } from "../parts.js";
import { session } from "../session.js";

const longest = 100; // characters of what a client reports about itself

function reported(string) {
  const characters = [...string];
  return text(characters.length > longest ? `${characters.slice(0, longest).join("")}…` : string);
}

const nameOf = (c) => reported(c.client_name || c.product || c.user);
const addressOf = (c) => (c.address ? text(c.address) : "Unix socket");

export function amqpView(params, signal) {
  const { search, offset } = params;
  let list;

  function content() {
    if (list.total > 0) return connectionTable(list);
    if (search) return empty("No connection matches", h("a", { href: href("amqp") }, "Show all connections"));
    if (session.overview.amqp_connections !== undefined) return empty("No AMQP client is connected");
    return empty("There is no AMQP listener", "Start one with bourse serve -amqp, or pass your program's server to the handler:",
      "admin.Handler(b, admin.Options{Password: password, AMQP: server})");
  }

  return {
    title: "AMQP connections",
    async load() {
      list = await get("amqp-connections", { search, offset, limit: pageSize }, signal);
    },
    draw: () => [
      heading("AMQP connections"),
      panel(null, [
        (search || list.total > 0) && searchForm("amqp", params, "Search connections"),
        content(),
        pager("amqp", params, list),
      ]),
    ],
  };
}

function connectionTable({ connections, now }) {
  return table(connections, (c) => c.name, [
    { label: "Client", style: "main", cell: (c) => [
      h("span.named", null, nameOf(c), c.tls && badge("TLS"), c.blocked && badge("blocked", "warning")),
      h("small", null, addressOf(c), c.client_name && c.product && [", ", reported(c.product)]),
    ] },
    { label: "User", style: "lines", cell: (c) => [text(c.user), " ", h("small", null, "vhost ", text(c.vhost))] },
    { label: "Since", cell: (c) => relative(c.since, now) },
    { label: "Channels", style: "number", cell: (c) => count(c.channels) },
    { label: "Consumers", style: "number", cell: (c) => count(c.consumers) },
    { label: "Unacked", style: "number", cell: (c) => count(c.unacked) },
    { label: "Unconfirmed", style: "number", cell: (c) => count(c.pending) },
    session.writable && { label: "Action", head: h("span.unseen", null, "Action"), style: "action", cell: (c) =>
      change("Disconnect", () => askToDisconnect(c), "danger") },
  ]);
}

function askToDisconnect(c) {
  ask({
    title: ["Disconnect ", nameOf(c), "?"],
    content: [
      h("p", null, "This closes the connection of ", text(c.user), " (", addressOf(c), "), which has ",
        plural(c.unacked, "unacked message"), ". ",
        "Its messages are requeued without counting a failure, and its exclusive queues are deleted."),
      h("p", null, "Most clients reconnect by themselves. To keep one out, remove its login."),
    ],
    confirm: "Close connection",
    danger: true,
    async run() {
      await send("DELETE", "amqp-connections/-", { name: c.name });
      return ["Disconnected ", nameOf(c), "."];
    },
  });
}
