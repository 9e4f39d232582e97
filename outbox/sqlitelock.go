package outbox

import (
	"context"
	"database/sql"
	"database/sql/driver"
	"strconv"
	"time"
)

// SQLite has no queue for its write lock. Its busy_timeout polls about ten times a second, and so hardly ever finds the moment between two
// transactions of a busy writer. The relay therefore does its own polling. It tries every lockPause, and Transact waits for such a try. A
// writer that does not use Transact cannot be asked to wait. Once such a writer has overtaken the relay, the relay tries without a pause.
const (
	lockPause = time.Millisecond
	// lockPriorityAfter is how long a statement waits before Transact lets it go first, and the limit of that delay.
	lockPriorityAfter = 10 * time.Millisecond
	// overtakenPause is the least time between two series of tries without a pause. It leaves the CPU to the writer.
	overtakenPause = 50 * time.Millisecond
	// maxQuickTries limits such a series, to about a second.
	maxQuickTries = 30_000
	// pragmaPause is how long the relay does without pragmas after one has failed. A server that speaks SQLite may refuse them.
	pragmaPause = time.Minute
)

// execOnSQLite is exec that waits for the write lock as long as the connection's busy_timeout, but is not starved.
func (b *Box) execOnSQLite(ctx context.Context, conn *sql.Conn, statement string, args []any) (int64, error) {
	try := func() (int64, error) { return exec(ctx, conn, statement, args...) }
	setTimeout := func(millis int64) error {
		_, err := conn.ExecContext(context.WithoutCancel(ctx), "PRAGMA busy_timeout = "+strconv.FormatInt(millis, 10))
		return err
	}
	if failed := b.pragmaFailed.Load(); failed != nil && b.since(*failed) < pragmaPause {
		return try()
	}
	var millis int64
	err := conn.QueryRowContext(ctx, "PRAGMA busy_timeout").Scan(&millis)
	if err == nil && millis > 0 {
		err = setTimeout(0)
	}
	if err != nil && ctx.Err() == nil {
		b.pragmaFailed.Store(new(b.timers.Time()))
	}
	if err != nil || millis == 0 {
		return try()
	}
	defer func() {
		if setTimeout(millis) != nil { // the application must not get the connection like this
			_ = conn.Raw(func(any) error { return driver.ErrBadConn })
		}
	}()
	return b.pollLock(ctx, conn, time.Duration(millis)*time.Millisecond, try)
}

func (b *Box) pollLock(ctx context.Context, conn *sql.Conn, limit time.Duration, try func() (int64, error)) (int64, error) {
	began := b.timers.Time()
	n, err := try()
	for isBusy(err) && b.since(began) < min(lockPriorityAfter, limit) && b.sleep(ctx, lockPause, nil) {
		n, err = try()
	}
	if !isBusy(err) {
		return n, err
	}
	b.lockWaiters.Add(1)
	defer b.lockWaiters.Add(-1)
	version, checked := dataVersion(ctx, conn), b.timers.Time()
	for isBusy(err) && b.since(began) < limit && b.sleep(ctx, lockPause, nil) {
		n, err = try()
		if !isBusy(err) || b.since(checked) < overtakenPause {
			continue
		}
		overtaken := dataVersion(ctx, conn) != version
		for i := 0; overtaken && i < maxQuickTries && isBusy(err); i++ {
			n, err = try()
		}
		version = dataVersion(ctx, conn)
		checked = b.timers.Time()
	}
	return n, err
}

// dataVersion returns a number that changes when another connection commits.
func dataVersion(ctx context.Context, conn *sql.Conn) (version int64) {
	_ = conn.QueryRowContext(ctx, "PRAGMA data_version").Scan(&version) // a wrong version only changes the pace of the tries
	return version
}

// letRelayWrite waits briefly while a statement of the relay waits for SQLite's write lock.
func (b *Box) letRelayWrite(ctx context.Context) {
	for waited := time.Duration(0); waited < lockPriorityAfter && b.lockWaiters.Load() > 0; waited += lockPause {
		b.sleep(ctx, lockPause, nil)
	}
}
