package cli

// Goal: every option and input of a command takes effect as it was written or is refused, and a dry run counts what the real run changes.

import (
	"io"
	"os"
	"path/filepath"
	"runtime"
	"strings"
	"testing"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/boursemq/bourse"
)

func TestOptionsAreNotIgnored(t *testing.T) {
	p := running(t, filled(t))
	p.fails("given twice", "publish", "mail", "x", "-id", "a", "-id", "b")
	p.fails("given twice", "cancel", "jobs", "-seq", "1", "-seq", "2")
	p.fails("given twice", "cancel", "jobs", "-all", "-dry-run", "-dry-run=false")
	p.fails("the standard input is empty", "publish", "mail")
	p.fails("not UTF-8", "cancel", "jobs", "-text", "\xfc")
	p.fails("would change", "publish", "mail", "x", "-header", "n:=9007199254740993.0")
	p.fails("-id is empty", "publish", "mail", "x", "-id", "")
	p.fails("such as 90s, 1h30m or 7d", "publish", "mail", "x", "-delay", "7")
	testBroker{t: t, dir: filled(t)}.fails("-header NAME=VALUE", "publish", "mail", "x", "-H", "tenant: acme")
	require.Empty(t, p.ids("mail"))
	require.Len(t, p.ids("jobs"), 3)

	p.ok("publish", "mail", `"AT\u0026T"`, "-priority", "010", "-delay", "7d", "-ttl", "3000d1ns", "-timeout", "1d", "-json", "-json")
	m := p.messages("mail")[0]
	require.Equal(t, []any{uint8(10), 7 * 24 * time.Hour, 3000*24*time.Hour + 1},
		[]any{m.Priority, m.ReadyAt.Sub(m.EnqueuedAt).Round(time.Hour), m.TTL})
	require.Equal(t, []any{m.ID}, column(t, p.ok("find", "-text", "AT&T", "-newer", "7d", "-json"), "message_id"))
	p.ok("top", "-every", "1d", "-count", "1")
	p.ok("publish", "mail", "-file", "-") // empty on purpose
}

func TestDryRunCountsWhatWouldChange(t *testing.T) {
	p := running(t, filled(t))
	p.ok("publish", bourse.ParkingQueue, "never died")
	require.Equal(t, "1 message would be replayed\n", p.ok("replay", "-all", "-dry-run"))
	require.Equal(t, "0 messages would be replayed\n", p.ok("replay", "-seq", "2", "-dry-run"))

	mark, _ := column(t, p.ok("cancel", "jobs", "-all", "-dry-run", "-json"), "mark")[0].(string)
	_, _, errs := p.run("", "cancel", "jobs", "-all", "-dry-run")
	require.Contains(t, errs, "-until "+mark)
	p.ok("publish", "jobs", "-id", "new", "x")
	p.fails("or -all", "cancel", "jobs", "-until", mark)
	require.Equal(t, "3 messages cancelled\n", p.ok("cancel", "jobs", "-all", "-until", mark))
	require.Equal(t, []string{"new"}, p.ids("jobs"))
}

type endless struct{}

func (endless) Read(b []byte) (int, error) { return len(b), nil }

func TestOversizeBody(t *testing.T) {
	p, file := running(t, filled(t)), filepath.Join(t.TempDir(), "large")
	require.NoError(t, os.WriteFile(file, nil, 0o600))
	require.NoError(t, os.Truncate(file, 40<<20))
	for source, most := range map[string]uint64{file: 1 << 20, "-": 128 << 20} {
		var errs strings.Builder
		var before, after runtime.MemStats
		runtime.ReadMemStats(&before)
		status := runOn(console{ctx, endless{}, io.Discard, &errs}, p.args([]string{"publish", "mail", "-file", source}))
		runtime.ReadMemStats(&after)
		require.Equal(t, exitError, status)
		require.Less(t, after.TotalAlloc-before.TotalAlloc, most, source)
		require.Contains(t, errs.String(), "the input has more than 25165824 bytes")
	}
}
