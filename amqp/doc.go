// Package amqp serves a broker over AMQP 0-9-1, so that RabbitMQ's clients in any language can use it.
//
//	srv, err := amqp.NewServer(b, amqp.Options{Login: amqp.Users(map[string]string{"worker": password})})
//	l, err := net.Listen("tcp", "127.0.0.1:5672")
//	err = srv.Serve(l)
//
// AMQP clients and Go code share the broker's exchanges, queues and messages. PropertiesOf and WithProperties give Go code the AMQP
// properties of a message. Package amqptest starts a server for a test. docs/amqp.md lists the differences from RabbitMQ.
//
// # Goroutines and locks
//
// A connection has a reader, which executes all methods in order, and a writer. A channel that publishes adds a goroutine that awaits its
// confirms, and each subscription of a consumer adds a pump. One mutex per connection guards what they share. It is never held during a
// call of the broker or of the socket that can wait. Under it, only the consumer timeout takes other locks: the clock's and a consumer's.
//
// # Files
//
//   - server.go, options.go, login.go: listeners, limits and shutdown; settings; credentials and permissions
//   - clientcas.go: noticing a TLS listener that would accept the certificates of public CAs
//   - handshake.go, connection.go, output.go: opening a connection; reading frames and closing; the write buffer and heartbeats
//   - channel.go, errors.go: dispatching methods; reply codes and their texts
//   - vhost.go: a broker, and the owners of its exclusive queues
//   - exchanges.go, queues.go, arguments.go, note.go: declarations; their arguments; what the broker has no setting for
//   - budget.go: the memory of unfinished messages and open transactions
//   - publish.go, blocked.go, confirms.go, transaction.go: assembling messages; waiting for room; confirms and returns; tx
//   - consume.go, pump.go, ledger.go, acks.go: consumers and get; delivering within the prefetch; unacked deliveries; settling them
//   - outgoing.go: a delivery on its way to the write buffer, with a large body in the broker's budget
//   - consumertimeout.go: closing a channel whose delivery has missed its ack deadline
//   - properties.go, headers.go: how properties are stored, and how headers and x-death are converted
//   - timers.go: timeouts
package amqp
