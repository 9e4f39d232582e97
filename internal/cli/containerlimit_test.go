package cli

import (
	"log/slog"
	"math"
	"os"
	"runtime/debug"
	"strings"
	"testing"

	"github.com/KimMachineGun/automemlimit/memlimit"
	"github.com/stretchr/testify/require"
)

func TestContainerLimit(t *testing.T) {
	before := debug.SetMemoryLimit(-1)
	t.Cleanup(func() { debug.SetMemoryLimit(before) })
	for name, c := range map[string]struct {
		variable string
		limit    uint64
		err      error
		want     int64
		logged   string
	}{
		"a limit":         {limit: 100e9, want: 90e9, logged: "bytes=90000000000"},
		"GOMEMLIMIT wins": {variable: "off", limit: 100e9, want: math.MaxInt64, logged: "^$"},
		"no limit":        {err: memlimit.ErrNoLimit, want: math.MaxInt64, logged: "^$"},
		"unreadable":      {err: os.ErrPermission, want: math.MaxInt64, logged: "set GOMEMLIMIT.*permission denied"},
	} {
		t.Setenv("GOMEMLIMIT", c.variable)
		debug.SetMemoryLimit(math.MaxInt64)
		var log strings.Builder
		applyContainerLimit(func() (uint64, error) { return c.limit, c.err }).report(slog.New(slog.NewTextHandler(&log, nil)))
		require.Equal(t, c.want, debug.SetMemoryLimit(-1), name)
		require.Regexp(t, c.logged, log.String(), name)
	}
}
