package outbox

import (
	"context"
	"slices"
)

// maxUndeleted limits the rows that the relay publishes ahead of its deletes. A crash repeats them.
const maxUndeleted = 8 * batchRows

// undeleted has the rows that the broker has confirmed, until they are deleted, or marked in place of that. The relay must not read them
// again meanwhile, or a DELETE that fails would have them published again and again.
type undeleted struct {
	rows []*row // only with seq, id and mark

	deleting int           // how many of the rows, from the first, the DELETE in progress has; 0 if there is none
	done     chan struct{} // closed when that DELETE has set err
	err      error
}

func (u *undeleted) add(rows []*row, m *mark) {
	for _, r := range rows {
		u.rows = append(u.rows, &row{seq: r.seq, id: r.id, mark: m})
	}
}

// deleteAll returns when all rows are deleted, or after an error.
func (u *undeleted) deleteAll(ctx context.Context, b *Box) error {
	if u.deleting > 0 {
		_ = u.finish() // after an error the next statement has those rows too
	}
	if len(u.rows) == 0 {
		return nil
	}
	if err := b.deleteOrMark(ctx, u.rows); err != nil {
		return err
	}
	u.rows = nil
	return nil
}

// deleteSoon is deleteAll, but leaves a slow DELETE running. On SQLite that may wait long for a busy writer, which reads do not.
func (u *undeleted) deleteSoon(ctx context.Context, b *Box) error {
	if b.opts.Dialect != SQLite || len(u.rows) >= maxUndeleted {
		return u.deleteAll(ctx, b)
	}
	for len(u.rows) > 0 {
		if u.deleting == 0 {
			u.begin(ctx, b)
			b.sleep(ctx, 2*lockPriorityAfter, u.done)
		}
		select {
		case <-u.done:
		default:
			return nil
		}
		if err := u.finish(); err != nil {
			return err
		}
	}
	return nil
}

func (u *undeleted) begin(ctx context.Context, b *Box) {
	rows := slices.Clone(u.rows)
	u.deleting = len(u.rows)
	u.done = make(chan struct{})
	// The goroutine ends with ctx at the latest, and finish waits for it.
	go func() {
		defer close(u.done)
		u.err = b.deleteOrMark(ctx, rows)
	}()
}

func (u *undeleted) finish() error {
	<-u.done
	if u.err == nil {
		u.rows = slices.Delete(u.rows, 0, u.deleting)
	}
	u.deleting = 0
	return u.err
}

// deleteOrMark runs one statement for each series of rows with the same mark.
func (b *Box) deleteOrMark(ctx context.Context, rows []*row) (err error) {
	for len(rows) > 0 && err == nil {
		m, n := rows[0].mark, 1
		for n < len(rows) && rows[n].mark == m {
			n++
		}
		if m == nil {
			err = b.deleteRows(ctx, b.these(rows[:n]))
		} else {
			err = b.markRows(ctx, rows[:n], m)
		}
		rows = rows[n:]
	}
	return err
}
