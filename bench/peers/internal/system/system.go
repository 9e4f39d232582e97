package system

import (
	"context"
	"errors"
	"os"
	"runtime/debug"
	"time"

	"golang.org/x/sys/unix"

	"github.com/boursemq/bourse/bench"
	"github.com/boursemq/bourse/bench/peers/internal/process"
	"github.com/boursemq/bourse/bench/peers/internal/results"
	"github.com/boursemq/bourse/bench/peers/internal/workload"
)

// Setup is a configuration that can be started, such as a cluster of three NATS servers.
type Setup struct {
	Rows   []Row
	server *server // nil: it needs no other program
	start  func(context.Context, *Running) (client, error)
}

// Row is a way to use a Setup. It is what the tables call a system.
type Row struct {
	results.About
	Style        workload.Style
	AutoPrefetch bool
	Workloads    []string
}

// Env is where systems run.
type Env struct {
	Dir      string        // the parent of the data directories; default: the temporary directory
	Programs Programs      // where the servers are
	Round    time.Duration // how long a workload publishes, which sizes the preallocated logs
	Delays   results.Delays
}

type client interface {
	workload.Client
	Close() error
}

// Running is a Setup that was started.
type Running struct {
	Version string // of the server and its client

	env      Env
	server   installed
	group    *process.Group
	delays   delays
	client   client
	children []*child // bourse's servers
}

// Start starts the set-up with empty data, and returns when it takes calls. It returns a *MissingError if its server is not installed.
// Only one set-up may run at a time, since the delay of an fsync applies to the whole process.
func (s *Setup) Start(ctx context.Context, env Env) (_ *Running, err error) {
	r := &Running{env: env, delays: delays{Delays: env.Delays}}
	if s.server != nil {
		r.server, err = env.Programs.find(ctx, s.server)
		if err != nil {
			return nil, err
		}
		r.Version = s.server.title + " " + r.server.version
	}
	dir, err := bench.Dir(env.Dir)
	if err != nil {
		return nil, err
	}
	r.group = &process.Group{Dir: dir}
	err = r.delays.slowDisks(dir, s.Rows[0].Nodes)
	if err == nil {
		r.client, err = s.start(ctx, r)
	}
	if err != nil {
		return nil, errors.Join(err, r.group.Close(), r.delays.end())
	}
	return r, nil
}

// Target returns the system for the workloads of a row.
func (r *Running) Target(row Row) workload.Target {
	return workload.Target{Client: r.client, Style: row.Style, AutoPrefetch: row.AutoPrefetch, Meter: r.group}
}

// Watch returns a context that also ends when a server exits by itself. Close then says why.
func (r *Running) Watch(ctx context.Context) (context.Context, context.CancelFunc) {
	return r.group.Watch(ctx)
}

// Flush writes the dirty pages of the data's file system, so that a measurement does not pay for the one before. It does
// nothing for the tiny rounds of tests, since it waits for the writes of all other programs too.
func (r *Running) Flush() error {
	if r.env.Round < 100*time.Millisecond {
		return nil
	}
	dir, err := os.Open(r.group.Dir)
	if err != nil {
		return err
	}
	defer dir.Close()
	return unix.Syncfs(int(dir.Fd()))
}

// Close stops the clients and servers, and removes their data. It also reports servers that have exited by themselves.
func (r *Running) Close() error {
	failure := r.group.Failure()
	return errors.Join(failure, r.client.Close(), r.group.Close(), r.delays.end())
}

// uses adds the version of a Go module to r.Version. A test binary does not know it.
func (r *Running) uses(title, module string) {
	if info, ok := debug.ReadBuildInfo(); ok {
		for _, m := range info.Deps {
			if m.Path == module {
				title += " " + m.Version
			}
		}
	}
	if r.Version != "" {
		r.Version += ", "
	}
	r.Version += title
}
