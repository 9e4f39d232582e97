// Package amqpargs converts RabbitMQ's arguments to the settings of a queue, and back. The AMQP listener, its policies and the import of
// definitions all use Convert, so a queue is the same whichever of them creates it. All functions are pure.
//
// A row of model.QueueSettings whose argument holds just its value needs no code here; see Argument.Setting.
package amqpargs
