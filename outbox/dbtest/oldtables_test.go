package dbtest_test

// testdata/old-example.sql is a dump of what the code of the old example wrote. It is never regenerated.

import (
	"os"
	"regexp"
	"strings"
	"testing"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/boursemq/bourse"
	"github.com/boursemq/bourse/internal/test/brokertest"
	"github.com/boursemq/bourse/outbox"
)

// oldStatements returns the statements of the dump.
func oldStatements(t *testing.T, in *instance) []string {
	if dialectOf(in.data) == outbox.MySQL {
		t.Skip("the old example did not run on MySQL")
	}
	dump, err := os.ReadFile("testdata/old-example.sql")
	require.NoError(t, err)
	if dialectOf(in.data) == outbox.Postgres {
		dump = regexp.MustCompile(`x'([0-9a-f]+)'`).ReplaceAll(dump, []byte(`'\x$1'`))
	}
	return strings.Split(strings.TrimSuffix(string(dump), ";\n"), ";\n")
}

func TestTheRowsOfTheOldExampleAreRelayed(t *testing.T) {
	onEach(t, func(t *testing.T, in *instance) {
		statements := oldStatements(t, in)
		for _, statement := range statements {
			in.exec(statement)
		}
		in.exec("INSERT INTO outbox (id, route, created, message) VALUES ('corrupt', 'q', 1, ?)", []byte("no gob"))
		require.Equal(t, 7, in.stats().Rows)
		require.NoError(t, in.b.Update(t.Context(), bourse.Queue{Name: "q", Dedup: bourse.Dedup{UntilStarted: true}})) // one job is unique
		in.run()
		in.settled(3)
		require.Empty(t, in.column("SELECT id FROM outbox"))
		require.Equal(t, 1, brokertest.Stats(t, in.b, "q").Delayed)

		byGroup := map[string][]*bourse.Delivery{}
		for range 3 {
			d := in.next("q")
			byGroup[d.GroupID] = append(byGroup[d.GroupID], d)
		}
		ann, bob, full := byGroup[""][0], byGroup[""][1], byGroup["g"][0]
		name, err := welcome.Decode(ann.Message)
		require.NoError(t, err)
		require.Equal(t, "ann", name)
		in.requireAppliesOnce(ann)
		in.requireAppliesOnce(bob)
		require.Equal(t, bourse.Message{
			RoutingKey: "q", ID: "full", Priority: 3, GroupID: "g", Timeout: time.Minute, MaxRetries: 7, Body: []byte("\x00\xff"),
			Retry:   &bourse.Backoff{Min: time.Second, Max: time.Hour},
			Headers: map[string]any{"number": int64(1<<62 + 1), "bytes": []byte{0}, "time": time.Unix(1, 5).UTC()},
		}, full.Message)
		require.False(t, in.applies(full), "the table done has it")
		in.declare(bourse.Queue{Name: "missing"})
		require.Equal(t, "refused", in.next("missing").ID)

		// During a rolling deploy, old instances still insert rows and handle jobs.
		in.exec(statements[3])
		require.False(t, in.applies(in.next("q")))
		in.commit(job("q", "", "for an old handler"), job("q", "", "for a new handler"))
		d := in.next("q")
		in.exec("INSERT INTO done (queue, id, created) VALUES ('q', ?, 1)", d.ID)
		require.False(t, in.applies(d))
		d = in.next("q")
		require.True(t, in.applies(d))
		require.Contains(t, in.column("SELECT id FROM done"), d.ID)

		in.exec("DROP TABLE done")
		in.exec("DROP TABLE outbox")
		require.Error(t, in.box.Once(t.Context(), d, nil), "the first job finds out, and is retried")
		require.False(t, in.applies(d))
		in.commit(job("q", "", "afterwards"))
		in.requireAppliesOnce(in.next("q"))
	})
}

func TestOtherTablesOfTheOldNamesAreLeftAlone(t *testing.T) {
	onEach(t, func(t *testing.T, in *instance) {
		for _, statement := range oldStatements(t, in) {
			in.exec(statement)
		}
		untouched := func(in *instance, queue string) {
			stop := in.lead()
			in.idle(time.Second)
			require.NoError(t, stop())
			require.True(t, in.applies(delivery(queue, "full")))
			require.Zero(t, in.stats().Rows)
			require.Len(t, in.column("SELECT id FROM outbox"), 6)
			require.Len(t, in.column("SELECT id FROM done"), 1)
		}
		untouched(in.with(in.b, outbox.Options{IgnoreOldTables: true}), "q")
		in.exec("ALTER TABLE outbox ADD COLUMN other INTEGER")
		in.exec("ALTER TABLE done ADD COLUMN other INTEGER")
		untouched(in, "other")
	})
}
