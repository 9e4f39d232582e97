package otelbourse_test

import (
	"context"
	"database/sql"
	"database/sql/driver"
	"testing"

	"github.com/stretchr/testify/require"

	"github.com/boursemq/bourse"
	"github.com/boursemq/bourse/otelbourse"
	"github.com/boursemq/bourse/outbox"
)

// inserts is a transaction that keeps the column message of each row.
type inserts []string

func (in *inserts) ExecContext(_ context.Context, _ string, args ...any) (sql.Result, error) {
	*in = append(*in, string(args[len(args)-1].([]byte)))
	return driver.RowsAffected(1), nil
}

// The tests of package outbox show that the header gets from the row to the delivery.
func TestAnOutboxRowHasTheTraceContext(t *testing.T) {
	run(t, otelbourse.Options{}, func(t *traced) {
		box, err := outbox.New(new(sql.DB), t.b.Broker, outbox.Options{Dialect: outbox.Postgres})
		require.NoError(t, err)
		var rows inserts
		tx := t.b.Via(box.Tx(&rows))
		id, err := bourse.Kind[int]{Name: "kind", Queue: "q"}.Enqueue(t.ctx, tx, 1)
		require.NoError(t, err)
		require.NoError(t, tx.Publish(t.ctx, bourse.Message{Exchange: "x"}))
		spans := t.spans("send q", "send x")
		require.Equal(t, id, attributes(spans[0])["messaging.message.id"])
		for i, send := range spans {
			t.childOf(t.request, send)
			require.Contains(t, rows[i], parentHeader(send))
		}
	})
}
