package model

import (
	"strings"
	"testing"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/boursemq/bourse/engine"
)

// Goal: Check names the field that breaks a rule, and accepts each value at its limit.

type fixedWallClock time.Time

func (c fixedWallClock) Shown() time.Time { return time.Time(c) }

func TestMessageCheck(t *testing.T) {
	now := time.Date(2030, 1, 1, 0, 0, 0, 0, time.UTC)
	long, tooLate := strings.Repeat("x", 256), now.AddDate(300, 0, 0)
	for i, c := range []struct {
		field string // empty if the message is valid
		m     Message
	}{
		{"", Message{RoutingKey: long[1:], ID: long[1:], GroupID: long[1:], Body: make([]byte, 10), Timestamp: now}},
		{"", Message{TTL: MaxDelay, Delay: MaxDelay}},
		{"", Message{TTL: NoWait, DeliverAt: now.Add(MaxDelay)}},
		{"", Message{Delay: 1, DeliverAt: tooLate}},
		{"Message.RoutingKey", Message{RoutingKey: long}},
		{"Message.ID", Message{ID: long}},
		{"Message.GroupID", Message{GroupID: long}},
		{"Message.Body", Message{Body: make([]byte, 11)}},
		{"Message.Timestamp", Message{Timestamp: tooLate}},
		{"Message.Timeout", Message{Timeout: -1}},
		{"Message.TTL", Message{TTL: NoWait - 1}},
		{"Message.TTL", Message{TTL: MaxDelay + 1}},
		{"Message.Delay", Message{Delay: -1}},
		{"Message.Delay", Message{Delay: MaxDelay + 1}},
		{"Message.DeliverAt", Message{DeliverAt: tooLate}},
		{"Message.DeliverAt", Message{DeliverAt: now.Add(MaxDelay + 1)}},
	} {
		err := c.m.Check(10, fixedWallClock(now))
		if c.field == "" {
			require.NoError(t, err, "case %d", i)
			continue
		}
		var invalid *engine.InvalidError
		require.ErrorAs(t, err, &invalid, "case %d", i)
		require.Equal(t, c.field, invalid.Field, "case %d", i)
	}
}
