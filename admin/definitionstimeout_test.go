package admin_test

// Goal: an imported queue gets the consumer timeout of one that an AMQP client declares, and files still import over existing queues.

import (
	"bytes"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/boursemq/bourse"
	"github.com/boursemq/bourse/admin"
)

// asImported returns ds with the timeout that an import gives to a new queue.
func asImported(ds ...bourse.Declaration) []bourse.Declaration {
	ds = slices.Clone(ds)
	for i, d := range ds {
		if q, ok := d.(bourse.Queue); ok && q.AckDeadline == 0 {
			q.AckDeadline = bourse.MaxAckDeadline
			ds[i] = q
		}
	}
	return ds
}

func TestImportedQueuesGetTheLongTimeout(t *testing.T) {
	const file = `{"queues":[{"name":"new"},{"name":"old"},{"name":"own","arguments":{"x-consumer-timeout":60000}}]}`
	for _, opts := range []admin.DefinitionsOptions{{}, forAMQP} {
		b := declaredBroker(t, bourse.Queue{Name: "old"})
		for range 2 {
			d, err := opts.Import(t.Context(), b, strings.NewReader(file))
			require.NoError(t, err)
			require.Equal(t, opts.AMQP, slices.Contains(notesOf(t, d), "queue old consumer-timeout"))
			require.NoError(t, b.Check(bourse.Queue{Name: "new", AckDeadline: 7 * 24 * time.Hour}, bourse.Queue{Name: "old"},
				bourse.Queue{Name: "own", AckDeadline: time.Minute}))
		}
	}
}

func TestAnEditedExportKeepsTheTimeouts(t *testing.T) {
	var export bytes.Buffer
	_, err := admin.WriteDefinitions(&export, "", bourse.Queue{Name: "from Go", TTL: time.Second, Concurrency: 1},
		bourse.Queue{Name: "declared", TTL: time.Second, AckDeadline: bourse.MaxAckDeadline, Note: `{"type":"quorum"}`})
	require.NoError(t, err)
	edited := strings.ReplaceAll(export.String(), `"x-message-ttl": 1000`, `"x-message-ttl": 2000`)
	b := declaredBroker(t)
	importInto(t, b, edited)
	require.NoError(t, b.Check(bourse.Queue{Name: "from Go", TTL: 2 * time.Second},
		bourse.Queue{Name: "declared", TTL: 2 * time.Second, AckDeadline: bourse.MaxAckDeadline}))
}
