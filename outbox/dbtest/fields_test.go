package dbtest_test

import (
	"database/sql"
	"testing"

	"github.com/stretchr/testify/require"

	"github.com/boursemq/bourse/internal/test/messagetest"
	"github.com/boursemq/bourse/outbox"
)

// Goal: a row and its relay lose no field of a message. Method: the samples of package messagetest.
func TestEveryFieldIsRelayed(t *testing.T) {
	onEach(t, func(t *testing.T, in *instance) {
		samples := messagetest.Declare(t.Context(), t, in.b, "fields")
		for _, m := range samples {
			require.NoError(t, in.box.Transact(t.Context(), func(tx *sql.Tx) error { return in.box.Tx(tx).Publish(t.Context(), m) }))
		}
		in.run()
		relayed := messagetest.Browse(t.Context(), t, in.b, "fields", len(samples))
		for _, m := range relayed {
			delete(m.Headers, outbox.Header)
		}
		messagetest.Compare(t, "the outbox", samples, relayed, messagetest.Stored, messagetest.Durable)
	})
}
