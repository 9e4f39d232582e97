// Package amqp serves a broker over AMQP 0-9-1, so that RabbitMQ's clients in any language can use it.
//
//	srv, err := amqp.NewServer(b, amqp.Options{Login: amqp.Users(map[string]string{"worker": password})})
//	l, err := net.Listen("tcp", "127.0.0.1:5672")
//	err = srv.Serve(l)
//
// AMQP clients and Go code share the broker's exchanges, queues and messages. PropertiesOf and WithProperties give Go code the AMQP
// properties of a message. Package amqptest starts a server for a test. docs/rabbitmq/differences.md lists the differences from RabbitMQ.
package amqp
