package killtest

import (
	"context"
	"database/sql/driver"
	"errors"
	"regexp"
)

// The statements of the relay. If they no longer match, the test never sees a relay, and fails.
var (
	relayRead   = regexp.MustCompile(`^(/\*.*\*/ )?SELECT .*\bmessage\b.* FROM .bourse_outbox\b`)
	relayDelete = regexp.MustCompile(`^DELETE .*FROM .bourse_outbox\b`)
)

// watchingConnector wraps a driver, and tells the application when the relay passes a point.
type watchingConnector struct {
	real driver.Driver
	app  *application
}

func (c watchingConnector) Driver() driver.Driver { return c.real }

func (c watchingConnector) Connect(context.Context) (driver.Conn, error) {
	conn, err := c.real.Open(c.app.DSN)
	if err != nil {
		return nil, err
	}
	return watchingConn{fullConn: conn.(fullConn), app: c.app}, nil
}

// fullConn is what all the drivers implement.
type fullConn interface {
	driver.Conn
	driver.ConnBeginTx
	driver.ExecerContext
	driver.QueryerContext
	driver.SessionResetter
}

type watchingConn struct {
	fullConn
	app *application
}

func (c watchingConn) IsValid() bool {
	v, ok := c.fullConn.(driver.Validator)
	return !ok || v.IsValid()
}

func (c watchingConn) CheckNamedValue(v *driver.NamedValue) error {
	if checker, ok := c.fullConn.(driver.NamedValueChecker); ok {
		return checker.CheckNamedValue(v)
	}
	return driver.ErrSkip
}

func (c watchingConn) ExecContext(ctx context.Context, query string, args []driver.NamedValue) (driver.Result, error) {
	if !relayDelete.MatchString(query) {
		return c.fullConn.ExecContext(ctx, query, args)
	}
	c.app.pass(beforeDelete)
	result, err := c.fullConn.ExecContext(ctx, query, args)
	if errors.Is(err, driver.ErrSkip) { // MySQL's driver wants a prepared statement
		result, err = c.execPrepared(ctx, query, args)
	}
	if err != nil {
		return nil, err
	}
	if n, _ := result.RowsAffected(); n > 0 {
		c.app.tell(event{Kind: relayed})
		c.app.pass(afterDelete)
	}
	return result, nil
}

func (c watchingConn) execPrepared(ctx context.Context, query string, args []driver.NamedValue) (driver.Result, error) {
	stmt, err := c.Prepare(query)
	if err != nil {
		return nil, err
	}
	defer stmt.Close()
	return stmt.(driver.StmtExecContext).ExecContext(ctx, args)
}

func (c watchingConn) QueryContext(ctx context.Context, query string, args []driver.NamedValue) (driver.Rows, error) {
	rows, err := c.fullConn.QueryContext(ctx, query, args)
	if !relayRead.MatchString(query) {
		return rows, err
	}
	watched := &watchingRows{app: c.app}
	if errors.Is(err, driver.ErrSkip) {
		watched.stmt, err = c.Prepare(query)
		if err != nil {
			return nil, err
		}
		rows, err = watched.stmt.(driver.StmtQueryContext).QueryContext(ctx, args)
	}
	if err != nil {
		return nil, err
	}
	watched.Rows = rows
	return watched, nil
}

type watchingRows struct {
	driver.Rows
	stmt  driver.Stmt // nil unless it was prepared for these rows
	app   *application
	found bool
}

func (r *watchingRows) Next(values []driver.Value) error {
	err := r.Rows.Next(values)
	r.found = r.found || err == nil
	return err
}

func (r *watchingRows) Close() error {
	err := r.Rows.Close()
	if r.stmt != nil {
		r.stmt.Close()
	}
	if r.found {
		r.app.pass(afterRead)
	}
	return err
}
