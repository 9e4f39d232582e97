package definitions_test

// Goal: an imported queue gets the consumer timeout of one that an AMQP client declares, and files still import over existing queues.

import (
	"bytes"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/boursemq/bourse"
	"github.com/boursemq/bourse/admin/internal/definitions"
)

func TestImportedQueuesGetTheLongTimeout(t *testing.T) {
	const file = `{"queues":[{"name":"new"},{"name":"old"},{"name":"own","arguments":{"x-consumer-timeout":60000}}]}`
	for _, opts := range []definitions.Options{{}, {AMQP: true}} {
		b := declaredBroker(t, bourse.Queue{Name: "old"})
		for range 2 {
			d, err := definitions.Import(t.Context(), b, strings.NewReader(file), opts)
			require.NoError(t, err)
			require.Equal(t, opts.AMQP, slices.Contains(notesOf(t, d), "queue old consumer-timeout"))
			retries := map[bool]int{true: bourse.NoLimit}[opts.AMQP]
			require.NoError(t, b.CheckContext(t.Context(), bourse.Queue{Name: "new", AckDeadline: 7 * 24 * time.Hour, MaxRetries: retries},
				bourse.Queue{Name: "old"}, bourse.Queue{Name: "own", AckDeadline: time.Minute, MaxRetries: retries}))
		}
	}
}

func TestAnEditedExportKeepsTheTimeouts(t *testing.T) {
	var export bytes.Buffer
	_, err := definitions.Write(&export, "", bourse.Queue{Name: "from Go", TTL: time.Second, Concurrency: 1},
		bourse.Queue{Name: "declared", TTL: time.Second, AckDeadline: bourse.MaxAckDeadline, Note: `{"type":"quorum"}`})
	require.NoError(t, err)
	edited := strings.ReplaceAll(export.String(), `"x-message-ttl": 1000`, `"x-message-ttl": 2000`)
	b := declaredBroker(t)
	importInto(t, b, edited)
	require.NoError(t, b.CheckContext(t.Context(), bourse.Queue{Name: "from Go", TTL: 2 * time.Second},
		bourse.Queue{Name: "declared", TTL: 2 * time.Second, AckDeadline: bourse.MaxAckDeadline}))
}
