package outbox

import (
	"context"
	"database/sql"
	"strconv"
	"time"
	"weak"

	"github.com/boursemq/bourse/internal/backend"
)

// MaxCounted is where Stats stops counting the rows that are held, and those that are not. So its cost does not grow with the table.
const MaxCounted = 100_000

// Stats describes the table, and the part of this instance.
type Stats struct {
	Rows   int           // committed rows that are not relayed yet, including Held; see MaxCounted
	Held   int           // rows that were refused, or wait for an earlier row of their group that was
	Oldest time.Duration // the time since the insert of the first row; 0 if there is none
	Reason string        // why one of the held rows is held; the column reason has that for each
	Active bool          // this instance relays
}

// Stats queries the table. It works in every instance, with or without Run. After an error only Active is set.
func (b *Box) Stats(ctx context.Context) (Stats, error) {
	s, err := onConn(ctx, b, statementTimeout, b.queryStats)
	if err != nil {
		return Stats{Active: b.active.Load()}, errorf("read the statistics: %w", err)
	}
	s.Active = b.active.Load()
	return s, nil
}

func (b *Box) queryStats(ctx context.Context, conn *sql.Conn) (s Stats, err error) {
	old, err := b.hasOldOutbox(ctx, conn)
	if err != nil {
		return s, err
	}
	limit := " LIMIT " + strconv.Itoa(MaxCounted)
	oldRows, oldCreated := "0", "NULL"
	if old {
		oldRows = "(SELECT COUNT(*) FROM (SELECT 1 FROM outbox" + limit + ") c)"
		oldCreated = "(SELECT created FROM outbox ORDER BY refusals, created LIMIT 1)"
	}
	byHold := b.opts.Dialect.byIndex(b.tables.rows, b.tables.byHold)
	count := func(where string) string {
		return "(SELECT COUNT(*) FROM (SELECT 1 FROM " + byHold + " WHERE " + where + " ORDER BY hold" + limit + ") c)"
	}
	var created [2]sql.NullInt64
	var reason sql.NullString
	statement, args := b.opts.Dialect.planned("SELECT "+count("hold <= 0 AND "+b.unmarked())+" + "+oldRows+", "+count("hold > 0")+", "+
		"("+b.selectFirstWaiting("created", "seq > 0", "ASC")+"), "+oldCreated+", "+
		"(SELECT reason FROM "+byHold+" WHERE hold > 0 ORDER BY hold, place, seq LIMIT 1)", nil)
	err = conn.QueryRowContext(ctx, statement, args...).Scan(&s.Rows, &s.Held, &created[0], &created[1], &reason)
	b.old.outbox.forgetAfter(err)
	s.Rows += s.Held
	s.Reason = reason.String
	for _, c := range created {
		if c.Valid {
			s.Oldest = max(s.Oldest, time.Duration(b.nowMicros()-c.Int64)*time.Microsecond)
		}
	}
	return s, err
}

// addMetrics gives the broker a way to the statistics, which does not keep b alive.
func (b *Box) addMetrics() {
	box := weak.Make(b)
	b.parts.Outboxes.Add(backend.Outbox{
		Gone: func() bool { return box.Value() == nil },
		Read: func(ctx context.Context) (_ backend.OutboxStats, ok bool) {
			b := box.Value()
			if b == nil {
				return backend.OutboxStats{}, false
			}
			s, err := b.Stats(ctx)
			return backend.OutboxStats{
				Table: b.opts.Table, Up: err == nil, Active: s.Active, Rows: s.Rows, Held: s.Held, Oldest: s.Oldest,
			}, !isDatabaseClosed(err)
		},
	})
}
