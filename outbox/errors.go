package outbox

import (
	"strings"

	"github.com/boursemq/bourse/internal/errtext"
)

// ErrNoTables means that the database lacks a table of Box.Schema, or has another table of that name.
var ErrNoTables = errtext.Errorf("the tables of the outbox are missing")

func errorf(format string, args ...any) error { return errtext.Errorf("outbox: "+format, args...) }

// isDatabaseClosed reports whether err comes from a closed sql.DB. Package sql does not export that error.
func isDatabaseClosed(err error) bool {
	return err != nil && strings.HasSuffix(err.Error(), "sql: database is closed")
}

// isBusy reports whether err is SQLITE_BUSY, which has this text in every driver.
func isBusy(err error) bool { return err != nil && strings.Contains(err.Error(), "database is locked") }
