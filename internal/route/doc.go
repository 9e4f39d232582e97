// Package route decides which queues a message goes to. A Table is an immutable value that holds exchanges, bindings and queue names. Any
// number of goroutines can route with it, without locks, while an Editor builds the next version, which shares what has not changed.
//
// # Routing a message
//
// Table.Route starts at the message's exchange and follows bindings to queues and to other exchanges. It visits each exchange at most
// once, and each queue gets the message once, however many bindings match. If an exchange's bindings lead to no queue, directly or
// through other exchanges, the message goes to its alternate exchange. In a chain of exchanges, the innermost does this first. A message
// that would pass through more than MaxExchangeHops exchanges is rejected, so that it never reaches only some of its queues.
//
// The default exchange has no bindings: the routing key is the name of a queue.
//
// # Matching
//
//   - Direct: a tree of keys.
//   - Fanout: a list of targets.
//   - Topic: a trie of words. Each node is visited once per key, with all the positions in the key that can reach it, so patterns with
//     several # do not take exponential time.
//   - HeadersMatch: an index by name and value. A binding that requires several headers is indexed under the rarest, so a message is
//     checked against few bindings other than those it matches.
//   - ConsistentHash: weighted rendezvous hashing. Each target computes a score from the key and its own name, and the best score wins. A
//     new target takes only its share of the keys, evenly from all the others.
//
// # Compatibility
//
// All replicas must route identically, so the package reads no clock and never depends on map iteration order. The encodings of headers,
// exchanges and bindings are stored formats. The hash functions must not change either: that would move keys to other queues in running
// systems.
//
// # Files
//
//   - routemessage.go: the path of a message through the exchanges
//   - table.go, editor.go, tableencoding.go: Table; changing it; its encoding
//   - exchange.go, binding.go: an exchange with its indexes; a binding in a table, and the orders of bindings
//   - exchangesettings.go: validation, defaults, comparison and encoding of exchanges and bindings
//   - topic.go, headermatch.go, consistenthash.go: topic, headers and consistent-hash exchanges
//   - alternate.go: alternate exchanges
//   - delayed.go: Delayed exchanges
//   - variant.go: bindings that differ only in AMQP arguments without effect
//   - content.go: what exchanges read of a message besides its keys and Message.Headers
//   - extendedrouting.go: hashing a header or property, delays, weight factors and variants of bindings
//   - reach.go: all queues to which an exchange may route
//   - headers.go, headerlimits.go: header types, encoding and comparison; header validation
//   - names.go: validation of names and keys; routing limits
//   - sortedlist.go: a copy-on-write sorted list
//   - invariants.go: consistency checks for tests
//   - doc.go: this overview
package route
