package amqp

// This file has the AMQP clients of parked_test.go, which is outside this package because it imports package admin.

import (
	"context"
	"slices"
	"strconv"

	"github.com/stretchr/testify/require"

	"github.com/boursemq/bourse/amqp/internal/frame"
	"github.com/boursemq/bourse/internal/test/parkedtest"
)

// ParkedWays returns the ways of AMQP clients.
func ParkedWays() []parkedtest.Way {
	restrictedUser := parkedWays("AMQP/", func(s *parkedtest.Site) *peer {
		login := func(context.Context, Credentials) (Access, error) { return Access{Read: parkedtest.Reads}, nil }
		return serveBroker(s.T, s.Served, Options{Login: login}).connect()
	})
	restrictedListener := parkedWays("AMQP on a client/", func(s *parkedtest.Site) *peer {
		return serveBroker(s.T, s.Client(), Options{}).connect()
	})
	return slices.Concat(restrictedUser, restrictedListener)
}

func parkedWays(prefix string, connect func(*parkedtest.Site) *peer) []parkedtest.Way {
	const queue, reason = parkedtest.Queue, `comes from queue "payroll"`
	own := parkedtest.Own
	get := func(noAck bool) func(*parkedtest.Site) {
		return func(s *parkedtest.Site) {
			p, m := connect(s), method{ID: frame.BasicGet, Queue: queue, NoAck: noAck}
			if first := p.call(m, frame.BasicGetOk); !noAck {
				p.ack(first.DeliveryTag)
			}
			p.refused(m, accessRefused, reason)
			p.refused(m, accessRefused, reason)
		}
	}
	consume := func(noAck bool) func(*parkedtest.Site) {
		return func(s *parkedtest.Site) {
			p, m := connect(s), method{Queue: queue, NoAck: noAck}
			p.consume(m)
			if first := p.delivered(strconv.Quote(own[0])); !noAck {
				p.ack(first.DeliveryTag)
			}
			s.NoSecret(p.closed(accessRefused, reason).Text)
			p.consume(m)
			p.closed(accessRefused, reason)
		}
	}
	return []parkedtest.Way{
		{Name: prefix + "get", Left: own[1:], Try: get(false)},
		{Name: prefix + "get no-ack", Left: own[1:], Try: get(true)},
		{Name: prefix + "consume", Left: own[1:], Try: consume(false)},
		{Name: prefix + "consume no-ack", Left: own[1:], Try: consume(true)},
		{Name: prefix + "purge", Try: func(s *parkedtest.Site) {
			require.EqualValues(s, len(own), connect(s).call(method{ID: frame.QueuePurge, Queue: queue}, frame.QueuePurgeOk).Messages)
		}},
	}
}
