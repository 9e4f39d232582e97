package amqp

// Goal: every later release reads the notes that 3b12fdf3 stored, and computes the same digests. Method: testdata/notes.json has the note
// of each of goldenDeclarations, and is never rewritten. The queue or exchange gets that note and other settings, as after an update, so
// only the digest lets the client declare it again.

import (
	"encoding/json"
	"os"
	"testing"

	"github.com/stretchr/testify/require"

	"github.com/boursemq/bourse"
	"github.com/boursemq/bourse/amqp/internal/frame"
	"github.com/boursemq/bourse/internal/rabbitmq/amqpnote"
)

var goldenDeclarations = []method{
	{Queue: "plain"},
	{Queue: "classic", Table: table("x-message-ttl", 1000, "x-expires", 3_600_000, "x-max-length", 3, "x-max-length-bytes", 4000,
		"x-overflow", "reject-publish-dlx", "x-max-priority", 5, "x-single-active-consumer", true, "x-dead-letter-exchange", "dead",
		"x-dead-letter-routing-key", "key")},
	{Queue: "zeros", Table: table("x-message-ttl", 0, "x-max-length", 0, "x-max-length-bytes", 0, "x-dead-letter-exchange", "")},
	{Queue: "quorum", Table: table("x-queue-type", "quorum")},
	{Queue: "limited", Table: table("x-queue-type", "quorum", "x-delivery-limit", 6, "x-max-length", 7, "x-overflow", "reject-publish")},
	{Queue: "unlimited", Table: table("x-queue-type", "quorum", "x-delivery-limit", -1)},
	{Queue: "ignored", Table: table("x-consumer-timeout", 2_000_000_000, "x-queue-mode", "lazy", "team", "billing")},
	{Queue: "tenants", Table: table("x-bourse-group-concurrency", 2, "x-bourse-group-rate", 8, "x-bourse-group-rate-period", 9000,
		"x-bourse-group-max-length", 10)},
	{Exchange: "topic", Type: "topic", Table: table("alternate-exchange", "rest")},
}

func (p *peer) declareGolden(m method) {
	m.Durable = true
	if m.Queue != "" {
		p.declare(m)
		return
	}
	m.ID = frame.ExchangeDeclare
	p.call(m, frame.ExchangeDeclareOk)
}

func TestGoldenNotes(t *testing.T) {
	text, err := os.ReadFile("testdata/notes.json")
	require.NoError(t, err)
	var notes map[string]json.RawMessage
	require.NoError(t, json.Unmarshal(text, &notes))
	for name, note := range notes { // The note "imported" has the fields that only definitions set.
		require.JSONEq(t, string(note), amqpnote.Parse(string(note)).String(), name)
	}
	for _, m := range goldenDeclarations {
		name := m.Queue + m.Exchange
		t.Run(name, func(t *testing.T) {
			note := string(notes[name])
			require.NotEmpty(t, amqpnote.Parse(note).Digest)
			var stored bourse.Declaration = bourse.Queue{Name: name, MaxMessages: 99, Note: note}
			if m.Queue == "" {
				stored = bourse.Exchange{Name: name, Kind: bourse.Topic, Alternate: "other", Note: note}
			}
			newTestServer(t, stored).connect().declareGolden(m)
		})
	}
}
