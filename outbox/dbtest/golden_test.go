package dbtest_test

// Goal: every later release works with the tables that 3b12fdf3 has left. Method: testdata/tables-sqlite.sql is a dump of an outbox with
// the name "golden", whose relay has died. The files for the servers have only the schema. None is ever rewritten.

import (
	"os"
	"strings"
	"testing"

	"github.com/stretchr/testify/require"

	"github.com/boursemq/bourse"
	"github.com/boursemq/bourse/outbox"
)

var goldenSchemas = map[outbox.Dialect]string{outbox.Postgres: "testdata/tables-postgres.sql", outbox.MySQL: "testdata/tables-mysql.sql"}

func TestGoldenTables(t *testing.T) {
	inVirtualTime(t, func(t *testing.T, in *instance) {
		dump, err := os.ReadFile("testdata/tables-sqlite.sql")
		require.NoError(t, err)
		for statement := range strings.SplitSeq(strings.TrimSuffix(string(dump), ";\n"), ";\n") {
			in.exec(statement)
		}
		in = in.with(in.b, outbox.Options{Table: "golden"})
		require.Equal(t, 4, in.stats().Rows)
		require.Equal(t, 2, in.stats().Held)
		require.False(t, in.applies(delivery("q", "applied")))

		// Once has applied this job, and the queue has dropped the next row as its duplicate. So the job stands in for that row.
		in.declare(bourse.Queue{Name: "unique", Dedup: untilDone})
		applied := runOf("1")
		applied.Headers = map[string]any{outbox.Header: in.column("SELECT id FROM applied_row")[0]}
		require.NoError(t, in.b.Publish(t.Context(), applied))
		require.Equal(t, []string{"1"}, in.runs())

		in.run()
		require.Equal(t, []string{"new0", "new1"}, in.take("q", 2))
		in.commit(job("missing", "held", "after the upgrade"))
		in.settled(3)
		in.declare(bourse.Queue{Name: "missing"})
		require.Equal(t, []string{"held0", "held1", "after the upgrade"}, in.take("missing", 3))
		in.settled(0)
	})
}

func TestGoldenSchemas(t *testing.T) {
	inVirtualTime(t, func(t *testing.T, in *instance) {
		for dialect, file := range goldenSchemas {
			released, err := os.ReadFile(file)
			require.NoError(t, err)
			box, err := outbox.New(in.db, in.b, outbox.Options{Dialect: dialect, Table: "golden"})
			require.NoError(t, err)
			for statement := range strings.SplitSeq(string(released), ";\n") {
				require.Contains(t, box.Schema(), statement, "existing databases have this, and CreateTables does not alter it")
			}
		}
	})
}
