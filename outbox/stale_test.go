package outbox

// Goal: a row that a lagging replica returns again is not published again. Method: the steps of a relay, on a database without rows.

import (
	"context"
	"database/sql"
	"database/sql/driver"
	"errors"
	"io"
	"testing"

	"github.com/stretchr/testify/require"
)

// emptyDatabase is a connector, its connection, and the result of each query.
type emptyDatabase struct{}

func (d emptyDatabase) Connect(context.Context) (driver.Conn, error) { return d, nil }
func (emptyDatabase) Driver() driver.Driver                          { return nil }
func (emptyDatabase) Prepare(string) (driver.Stmt, error)            { return nil, errors.ErrUnsupported }
func (emptyDatabase) Begin() (driver.Tx, error)                      { return nil, errors.ErrUnsupported }
func (emptyDatabase) Close() error                                   { return nil }
func (emptyDatabase) Columns() []string                              { return []string{"id"} }
func (emptyDatabase) Next([]driver.Value) error                      { return io.EOF }

func (d emptyDatabase) QueryContext(context.Context, string, []driver.NamedValue) (driver.Rows, error) {
	return d, nil
}

func TestARelayedRowIsSkippedThoughNoRowReplacesIt(t *testing.T) {
	db := sql.OpenDB(emptyDatabase{})
	defer db.Close()
	relaying := &term{relay: &relay{Box: &Box{db: db, opts: Options{Dialect: Postgres}}}, grace: t.Context()}
	stale := &job{row: &row{seq: 1}, notes: []note{{key: []byte("stale")}}}
	fresh := &job{row: &row{seq: 2}, notes: []note{{key: []byte("fresh")}}}
	var relayed relayedRows
	relayed.add([]*row{stale.row})

	jobs := []*job{stale, fresh}
	require.True(t, relayed.skip(jobs))
	require.NoError(t, relaying.skipReplaced(jobs))
	require.True(t, stale.stored)
	require.False(t, fresh.stored)
}
