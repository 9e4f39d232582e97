// Package amqpuser finds the AMQP property user-id in Message.Properties. AMQP consumers trust it to name the publisher, so each server
// through which a message can arrive has to check it. Package amqp has the format, and tests this package against its own decoder.
package amqpuser

import "github.com/boursemq/bourse/internal/amqpprop"

// Of returns the user-id that an AMQP consumer would get with these Message.Properties. It does not validate the headers, so it may find
// one in properties that no consumer gets.
func Of(properties []byte) (user string, found bool) {
	value, found := amqpprop.Get(properties, amqpprop.UserID)
	return string(value), found
}
