package outbox

import (
	"context"
	"database/sql"
	"errors"
	"time"

	"github.com/boursemq/bourse"
)

const maxWaitPause = time.Second

// Wait is bourse.Broker.Wait for a job that Tx.Enqueue has added to a committed transaction. It first waits for the relay, until which the
// broker knows nothing of the job, or only an earlier one with its ID. So b is a bourse.Waiter for ResultKind.Wait. The broker of b must be
// the one that the active relay publishes to.
//
// Errors: those of Broker.Wait and of the database. bourse.ErrNotFound comes only when all rows are relayed, so use ctx to bound the call.
func (b *Box) Wait(ctx context.Context, queue, id string) (bourse.Status, error) {
	for pause := minPause; ; pause = min(pause+pause/2, maxWaitPause) {
		found, err := read(ctx, b, scanWaiting, "SELECT EXISTS (SELECT 1 FROM "+b.tables.rows+" WHERE own_id = ? AND hold + 0 >= 0), "+
			"("+b.selectFirstWaiting("seq", "seq > 0", "DESC")+") IS NOT NULL", hashOf(queue, id))
		if err != nil {
			return bourse.Status{}, errorf("wait for %.255q in %.255q: %w", id, queue, err)
		}
		if !found[0].ownID {
			// A generated ID has no index, which would slow every insert. But it is new, so the broker knows this job or none.
			s, err := b.broker.Wait(ctx, queue, id)
			if !found[0].anyRow || !errors.Is(err, bourse.ErrNotFound) {
				return s, err
			}
		}
		if !b.sleep(ctx, pause, nil) {
			return bourse.Status{}, errorf("wait for %.255q in %.255q: the job has not been relayed: %w", id, queue, ctx.Err())
		}
	}
}

// waiting says which rows are not relayed yet: one with the job's own ID, and any at all.
type waiting struct{ ownID, anyRow bool }

func scanWaiting(rows *sql.Rows) (w waiting, err error) {
	err = rows.Scan(&w.ownID, &w.anyRow)
	return w, err
}
