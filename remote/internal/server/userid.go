package server

import (
	"github.com/boursemq/bourse/internal/errtext"
	"github.com/boursemq/bourse/internal/model"
	"github.com/boursemq/bourse/internal/rabbitmq/amqpprop"
	"github.com/boursemq/bourse/remote/internal/protocol"
)

// mayAuthor checks a message whose content the client decides. AMQP consumers take its user-id for the verified name of its author.
func (c *session) mayAuthor(m *model.Message) error {
	if c.Authorize == nil {
		return nil
	}
	user, claims := amqpprop.User(m.Properties)
	if !claims || user == c.who.Name || c.may(Access{Action: Impersonate}) == nil {
		return nil
	}
	return errtext.Errorf("%w: client %q may not write a message with the AMQP user-id %q; clear it with amqp.WithProperties, "+
		"or allow Impersonate in ServerOptions.Authorize", protocol.ErrDenied, c.who.Name, user)
}
