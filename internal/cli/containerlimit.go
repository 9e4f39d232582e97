package cli

import (
	"errors"
	"log/slog"
	"math"
	"os"
	"runtime/debug"

	"github.com/KimMachineGun/automemlimit/memlimit"
)

// containerLimit is the outcome of telling Go the memory limit of the process's cgroup. The garbage collector would otherwise let the heap
// grow to twice the live data, and the kernel would kill a process whose data fits.
type containerLimit struct {
	bytes int64 // that Go was given; 0 if the limit was left as it was
	err   error // why the limit of the cgroup is unknown
}

// applyContainerLimit gives Go 90% of the limit that read returns. The rest is for the memory that Go does not count, such as the program's
// code and the page cache. A GOMEMLIMIT that is set wins.
func applyContainerLimit(read func() (uint64, error)) containerLimit {
	if os.Getenv("GOMEMLIMIT") != "" {
		return containerLimit{}
	}
	limit, err := read()
	switch {
	case errors.Is(err, memlimit.ErrNoLimit), errors.Is(err, memlimit.ErrNoCgroup), errors.Is(err, memlimit.ErrCgroupsNotSupported):
		return containerLimit{}
	case err != nil:
		return containerLimit{err: err}
	case limit == 0, limit > math.MaxInt64:
		return containerLimit{}
	}
	bytes := int64(limit) / 10 * 9
	debug.SetMemoryLimit(bytes)
	return containerLimit{bytes: bytes}
}

// report logs the outcome for a server. Other commands are short, and their stderr is for their own results.
func (l containerLimit) report(log *slog.Logger) {
	if l.err != nil {
		log.Info("the memory limit of the container cannot be read; if it has one, set GOMEMLIMIT a little below it", "err", l.err)
	}
	if l.bytes != 0 {
		log.Info("Go's memory limit follows that of the container; GOMEMLIMIT overrides it", "bytes", l.bytes)
	}
}
