package outbox

import (
	"bytes"
	"context"
	"database/sql"
	"encoding/gob"
	"errors"
	"strings"
	"sync"
	"time"

	"github.com/boursemq/bourse"
	"github.com/boursemq/bourse/internal/jobs/identity"
	"github.com/boursemq/bourse/internal/wire"
)

// Before this package, programs copied an outbox from examples/outbox, for PostgreSQL or SQLite. It had two tables:
//
//	outbox (id, route, message, created, refusals)   message is a bourse.Message in gob
//	done   (queue, id, created)                      the jobs that its handlers have applied
//
// They are recognised by their columns. An option to turn that on could be forgotten, which would strand jobs and apply others twice.
const (
	oldOutboxColumns = "created id message refusals route"
	oldDoneColumns   = "created id queue"
	// oldTablesPause is how often a Box checks whether the tables exist. A rollback of the deploy can bring them back.
	oldTablesPause = time.Minute
	oldBatchRows   = 100
)

// oldTables remembers which of the tables exist.
type oldTables struct{ outbox, done presence }

type presence struct {
	mu      sync.Mutex // guards the fields below; leaf lock
	exists  bool
	checked time.Time // zero: not known
}

// get returns whether the table exists. It calls check if that is not known, or was found out long ago.
func (p *presence) get(b *Box, check func() (bool, error)) (bool, error) {
	if b.opts.IgnoreOldTables || b.opts.Dialect == MySQL {
		return false, nil
	}
	p.mu.Lock()
	exists, checked := p.exists, p.checked
	p.mu.Unlock()
	if !checked.IsZero() && b.since(checked) < oldTablesPause {
		return exists, nil
	}
	exists, err := check()
	if err == nil {
		p.set(exists, b.timers.Time())
	}
	return exists, err
}

func (p *presence) set(exists bool, checked time.Time) {
	p.mu.Lock()
	defer p.mu.Unlock()
	p.exists = exists
	p.checked = checked
}

// forgetAfter makes the next get check again if a statement on the table has failed, since the table may have been dropped.
func (p *presence) forgetAfter(err error) {
	if err != nil {
		p.set(false, time.Time{})
	}
}

func (b *Box) hasOldOutbox(ctx context.Context, conn *sql.Conn) (bool, error) {
	return b.old.outbox.get(b, func() (bool, error) {
		columns, err := b.columns(ctx, conn, "outbox")
		return strings.Join(columns, " ") == oldOutboxColumns, err
	})
}

// moveOldRows moves the rows of the old table to the new one until the term ends, including those that old instances still insert.
func (t *term) moveOldRows() {
	var f failures
	for logged := false; t.ctx.Err() == nil; {
		exists, err := onConn(t.grace, t.Box, statementTimeout, t.hasOldOutbox)
		moved, pause := 0, oldTablesPause
		if exists {
			if !logged {
				logged = true
				t.log.Info("the rows of the old outbox example are relayed too", "table", "outbox")
			}
			moved, err = onConn(t.grace, t.Box, statementTimeout, t.moveOldBatch)
			t.old.outbox.forgetAfter(err)
			pause = t.opts.Poll
		}
		if t.pauseAfter(&f, err) && moved == 0 {
			t.sleep(t.ctx, pause, nil)
		}
	}
}

func (b *Box) moveOldBatch(ctx context.Context, conn *sql.Conn) (moved int, err error) {
	oldest := b.opts.Dialect.bind("SELECT id FROM outbox ORDER BY refusals, created LIMIT ?")
	ids, err := query(ctx, conn, scanValue[string], oldest, oldBatchRows)
	if len(ids) == 0 || err != nil {
		return 0, err
	}
	return len(ids), b.transact(ctx, conn, func(tx *sql.Tx) error {
		total := 0
		for _, id := range ids {
			size, err := b.moveOldRow(ctx, tx, id)
			total += size
			if err != nil || total > batchBytes {
				return err
			}
		}
		return nil
	})
}

// moveOldRow moves a row as it is, so that one that cannot be decoded is held like any other. The old relay may have taken it meanwhile.
func (b *Box) moveOldRow(ctx context.Context, tx *sql.Tx, id string) (size int, err error) {
	var message []byte
	var created int64
	take := b.opts.Dialect.bind("DELETE FROM outbox WHERE id = ? RETURNING message, created")
	err = tx.QueryRowContext(ctx, take, id).Scan(&message, &created)
	if errors.Is(err, sql.ErrNoRows) {
		return 0, nil
	}
	if err != nil {
		return 0, err
	}
	encoded := append(wire.AppendString([]byte{formatOld}, id), message...)
	m, _ := decode(encoded)
	b.pace.inserted()
	return len(encoded), b.insert(ctx, tx, newRowID(), &m, encoded, created)
}

var registerTime = sync.OnceFunc(func() { gob.Register(time.Time{}) })

// decodeOld decodes formatOld: the old row's id with its length, and its column message. The job gets no Header, because an old relay may
// publish it too, and Once must take the two copies for the same job.
func decodeOld(encoded []byte) (m bourse.Message, err error) {
	registerTime()
	r := wire.NewReader(encoded)
	id := r.String()
	if err := gob.NewDecoder(bytes.NewReader(r.Rest())).Decode(&m); err != nil {
		return bourse.Message{}, err
	}
	m.ID = id
	m.Mandatory = true
	m.Transient = false
	return m, nil
}

// firstInOldTable records a job in the table done if that exists, and reports whether it is new there. Old handlers then skip it too.
func (t *Tx) firstInOldTable(ctx context.Context, d *bourse.Delivery) (bool, error) {
	b := t.box
	exists, err := t.usesOldDone(ctx, d)
	if !exists || err != nil {
		return err == nil, err
	}
	statement := b.opts.Dialect.bind(b.opts.Dialect.insertUnlessExists("done (queue, id, created) VALUES (?, ?, ?)"))
	n, err := exec(ctx, t.tx, statement, d.Queue, d.ID, b.nowMicros())
	b.old.done.forgetAfter(err)
	if n == 0 && err == nil && identity.IsUniqueID(d.ID) {
		b.log.Warn("a unique job is skipped, since the old table done has its ID; enqueue such jobs through the outbox, or drop that table",
			"queue", d.Queue, "id", d.ID)
	}
	return n > 0, err
}

// usesOldDone reports whether the table done exists, and a handler of the old example may have seen d. Such a handler goes by the ID.
func (t *Tx) usesOldDone(ctx context.Context, d *bourse.Delivery) (bool, error) {
	if hasOwnID(&d.Message) {
		return false, nil
	}
	return t.box.old.done.get(t.box, func() (bool, error) { return t.hasOldDone(ctx) })
}

// hasOldDone asks within the transaction, because the pool may have no other connection. An Execer returns no rows, so the answer is
// whether a row was inserted. That row has the time 0, and is soon pruned.
func (t *Tx) hasOldDone(ctx context.Context) (bool, error) {
	b := t.box
	column, from := b.opts.Dialect.columnsOf("done")
	names := "'" + strings.ReplaceAll(oldDoneColumns, " ", "', '") + "'"
	n, err := exec(ctx, t.tx, b.opts.Dialect.bind("INSERT INTO "+b.tables.once+" (id, created) SELECT ?, 0 WHERE "+
		"(SELECT COUNT(*) = 3 AND COUNT(CASE WHEN "+column+" IN ("+names+") THEN 1 END) = 3 FROM "+from+")"), newRowID())
	return n > 0, err
}
