package outbox

// Goal: a relay says once that its broker cannot tell what it has uploaded.
// Method: it runs for a minute on a database that cannot be reached.

import (
	"bytes"
	"context"
	"database/sql"
	"database/sql/driver"
	"log/slog"
	"strings"
	"syscall"
	"testing"
	"testing/synctest"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/boursemq/bourse"
	"github.com/boursemq/bourse/internal/backend"
	"github.com/boursemq/bourse/internal/test/brokertest"
	"github.com/boursemq/bourse/internal/test/buckettest"
)

type unreachableDatabase struct{ emptyDatabase }

func (unreachableDatabase) Connect(context.Context) (driver.Conn, error) {
	return nil, syscall.ECONNREFUSED
}

// withoutOrigin is the backend of a server of a4fbc666.
type withoutOrigin struct{ backend.Backend }

func (old withoutOrigin) Identity() backend.Identity {
	id := old.Backend.Identity()
	id.Origin = 0
	return id
}

func TestUploadsThatCannotBeFollowedAreLoggedOnce(t *testing.T) {
	for _, c := range []struct {
		bucket, wait, old bool
		lines             int
	}{{true, false, true, 1}, {true, false, false, 0}, {true, true, true, 0}, {false, false, true, 0}} {
		synctest.Test(t, func(t *testing.T) {
			opts := bourse.Options{Dir: t.TempDir()}
			if c.bucket {
				opts.Offsite = bourse.Offsite{Bucket: buckettest.New(), Wait: c.wait}
			}
			db := sql.OpenDB(unreachableDatabase{})
			defer db.Close()
			var text bytes.Buffer
			b := brokertest.Open(t, opts)
			box, err := New(db, b, Options{Dialect: Postgres, Logger: slog.New(slog.NewTextHandler(&text, nil))})
			require.NoError(t, err)
			if c.old {
				box.parts.Backend = withoutOrigin{box.parts.Backend}
			}
			for range 2 {
				ctx, stop := context.WithTimeout(t.Context(), time.Minute)
				require.NoError(t, box.Run(ctx))
				stop()
			}
			require.NoError(t, b.Close())
			synctest.Wait()
			require.Equal(t, c.lines, strings.Count(text.String(), "Offsite.Wait"), "%+v", c)
		})
	}
}
