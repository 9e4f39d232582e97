// The list of exchanges, and one exchange with its bindings.

import { href } from "../address.js";
import { get } from "../api.js";
import { h } from "../dom.js";
import { text } from "../format.js";
import { askForExchange, askToBind, askToDeleteExchange, askToPublish, askToUnbind } from "../forms.js";
import {
  badge, change, empty, exchangeLink, goString, heading, pager, pageSize, panel, queueLink, quiet, searchForm, table,
} from "../parts.js";

const badges = (e) => [
  e.type, !e.durable && "transient", e.auto_delete && "auto-delete", e.internal && "internal", e.delayed && "delayed",
  e.hash_header && `hashes header ${e.hash_header}`, e.hash_property && `hashes ${e.hash_property}`,
].filter(Boolean).map((label) => badge(text(label)));

export function exchangesView(params, signal) {
  const { search, offset } = params;
  let list;

  function content() {
    if (list.total > 0) {
      return table(list.exchanges, (e) => e.name, [
        { label: "Exchange", style: "main", cell: (e) => exchangeLink(e.name) },
        { label: "Type", cell: (e) => badges(e).map((one) => [one, " "]) },
        { label: "Alternate", style: "wide", cell: (e) => (e.alternate_exchange ? exchangeLink(e.alternate_exchange) : quiet("none")) },
      ]);
    }
    if (search) return empty("No exchange matches", h("a", { href: href("exchanges") }, "Show all exchanges"));
    return empty("There are no exchanges yet", "Enqueue needs none. An exchange routes a message to every queue with a matching binding:",
      'b.Declare(ctx,\n  bourse.Exchange{Name: "orders", Kind: bourse.Topic},\n' +
      '  bourse.Binding{Exchange: "orders", Queue: "billing", Key: "order.*.paid"})');
  }

  return {
    title: "Exchanges",
    async load() {
      list = await get("exchanges", { search, offset, limit: pageSize }, signal);
    },
    draw: () => [
      heading("Exchanges", { actions: change("New exchange", askForExchange, "primary") }),
      panel(null, [
        (search || list.total > 0) && searchForm("exchanges", params, "Search exchanges"),
        content(),
        pager("exchanges", params, list),
      ]),
    ],
  };
}

export function exchangeView(params, signal) {
  const { name = "", offset } = params;
  let exchange, list;

  return {
    title: name,
    async load() {
      exchange = await get("exchanges/-", { name }, signal);
      list = await get("bindings", { exchange: name, offset, limit: pageSize }, signal);
    },
    draw: () => [
      heading(text(name), {
        above: h("a", { href: href("exchanges") }, "Exchanges"),
        badges: [
          badges(exchange),
          exchange.alternate_exchange && quiet(["alternate: ", exchangeLink(exchange.alternate_exchange)]),
          exchange.delay_queue && quiet(["delayed messages: ", queueLink(exchange.delay_queue)]),
        ],
        actions: [
          !exchange.internal && change("Publish", () => askToPublish({ exchange: name })),
          change("Delete", () => askToDeleteExchange(name), "danger"),
        ],
      }),
      exchange.note && panel("Note", h("p.note", null, text(exchange.note))),
      panel("Bindings", [
        list.total > 0 ? bindingTable(list.bindings)
          : empty("Nothing is bound to this exchange", "It routes no message until a queue is bound:",
            ["b.Declare(ctx, bourse.Binding{Exchange: ", goString(name), ', Queue: "billing", Key: "paid"})']),
        pager("exchange", params, list),
      ], { actions: change("Bind a queue", () => askToBind({ exchange: name })) }),
    ],
  };
}

export function bindingTable(bindings) {
  const weight = (b) => b.weight && `weight ${b.weight * (b.weight_factor ?? 1)}`;
  const condition = (b) => [b.routing_key, b.headers && JSON.stringify(b.headers), weight(b)].filter(Boolean);
  return table(bindings, (b) => JSON.stringify(b), [
    { label: "From", cell: (b) => exchangeLink(b.exchange) },
    { label: "To", cell: (b) => (b.queue ? queueLink(b.queue) : [exchangeLink(b.destination), " ", badge("exchange")]) },
    { label: "Key", style: "wide", cell: (b) =>
      [condition(b).map((part) => [h("code", null, text(part)), " "]), b.note && quiet(text(b.note))] },
    { label: "Action", head: h("span.unseen", null, "Action"), style: "action", cell: (b) =>
      change("Unbind", () => askToUnbind(b), "danger") },
  ]);
}
