package outbox

import (
	"context"
	"database/sql"
	"strings"
	"sync"
	"sync/atomic"
	"time"

	"github.com/boursemq/bourse/internal/chans"
)

const (
	// swapPause is how often the spare is exchanged for another connection, so that the pool's limits on its lifetime apply.
	swapPause = time.Second
	// secondTimeout is how long hasTwo holds one connection while it waits for another.
	secondTimeout  = time.Second
	maxHasTwoPause = time.Hour
)

// A spare is a connection that Run keeps out of the application's pool. Requests that hold all other connections, perhaps while they wait
// for a job, then stop neither the relay nor its lease. A standby has one too, since it must be able to take over.
type spare struct {
	ctx    context.Context // ends when no connection is kept any more
	idle   chan *sql.Conn  // capacity 1; the connection, unless a statement uses it; never closed
	wanted chan struct{}   // capacity 1; sent by take, received by keepSpare, never closed
	failed chan error      // unbuffered; sent by keepSpare, received by take, never closed
}

// spares maps a *sql.DB to the *atomic.Pointer[spare] of the Run that keeps its spare. The Boxes of a pool share one, since a spare for
// each could leave the application no connection.
var spares sync.Map

// spareOf returns the spare of db, or nil.
func spareOf(db *sql.DB) *spare {
	value, _ := spares.Load(db)
	if slot, ok := value.(*atomic.Pointer[spare]); ok {
		return slot.Load()
	}
	return nil
}

// keepSpare keeps a spare until ctx ends or the pool is closed. It first waits until no other Run does.
func (b *Box) keepSpare(ctx context.Context) {
	slot := new(atomic.Pointer[spare])
	for {
		if _, taken := spares.LoadOrStore(b.db, slot); !taken {
			break
		}
		if !b.sleep(ctx, swapPause, nil) {
			return
		}
	}
	defer spares.Delete(b.db)
	if !b.awaitTwo(ctx) {
		return
	}
	ctx, cancel := context.WithCancel(ctx)
	s := &spare{ctx: ctx, idle: make(chan *sql.Conn, 1), wanted: make(chan struct{}, 1), failed: make(chan error)}
	defer s.drop()
	defer cancel()
	slot.Store(s)
	for {
		_, err := within(ctx, b, statementTimeout, func(ctx context.Context) (any, error) {
			conn, err := b.db.Conn(ctx)
			if err == nil {
				s.drop()
				s.put(conn)
			} else if ctx.Err() == nil {
				s.fail(err)
			}
			return nil, err
		})
		if isPoolClosed(err) || !b.sleep(ctx, swapPause, s.wanted) {
			return
		}
	}
}

// isPoolClosed also knows the error of a pgx pool behind the sql.DB, whose Close waits for all its connections.
func isPoolClosed(err error) bool {
	return isDatabaseClosed(err) || err != nil && strings.HasSuffix(err.Error(), "closed pool")
}

// awaitTwo waits until the pool has given two connections at once, so that a spare leaves one to the application. The pool's limit does not
// show that: a pgx pool may be behind it. It returns false if ctx has ended.
func (b *Box) awaitTwo(ctx context.Context) bool {
	for pause := swapPause; ; {
		if b.db.Stats().MaxOpenConnections != 1 {
			two, err := within(ctx, b, statementTimeout, b.hasTwo)
			if two {
				return true
			}
			if err == nil { // the try may have blocked the only connection
				pause = min(2*pause, maxHasTwoPause)
			}
		}
		if !b.sleep(ctx, pause, nil) {
			return false
		}
	}
}

func (b *Box) hasTwo(ctx context.Context) (bool, error) {
	first, err := b.db.Conn(ctx)
	if err != nil {
		return false, err
	}
	defer giveBack(first)
	ctx, cancel := context.WithTimeout(ctx, secondTimeout)
	defer cancel()
	second, err := b.db.Conn(ctx)
	if err == nil {
		giveBack(second)
	}
	return err == nil, nil
}

// giveBack returns a connection to the pool. That fails only if it is discarded already.
func giveBack(conn *sql.Conn) { _ = conn.Close() }

// take returns the spare or another connection of db, whichever is free first. s may be nil.
func (s *spare) take(ctx context.Context, db *sql.DB) (*sql.Conn, error) {
	if s == nil {
		return db.Conn(ctx)
	}
	select {
	case conn := <-s.idle:
		return conn, nil
	default:
	}
	chans.Notify(s.wanted)
	select {
	case conn := <-s.idle:
		return conn, nil
	case err := <-s.failed:
		return nil, err
	case <-s.ctx.Done():
		return db.Conn(ctx)
	case <-ctx.Done():
		return nil, ctx.Err()
	}
}

// put makes conn the spare if there is none, and otherwise gives it back. s may be nil.
func (s *spare) put(conn *sql.Conn) {
	if s == nil {
		giveBack(conn)
		return
	}
	select {
	case s.idle <- conn:
	default:
		giveBack(conn)
	}
	if s.ctx.Err() != nil { // the last drop of keepSpare may have come first
		s.drop()
	}
}

func (s *spare) drop() {
	select {
	case conn := <-s.idle:
		giveBack(conn)
	default:
	}
}

// fail passes the pool's error to all statements that wait.
func (s *spare) fail(err error) {
	for {
		select {
		case s.failed <- err:
		default:
			return
		}
	}
}
