package brokertest

import (
	"context"
	"sync/atomic"

	"github.com/boursemq/bourse/internal/logapi"
	"github.com/boursemq/bourse/internal/machine"
)

// Recorder is an engine with one log that shows each state of its machine, except those of the replay. A test compares a recovered state
// with them.
type Recorder struct {
	Watched
	Opened  func(logapi.Log)                      // may be nil
	Applied func(*logapi.Entry, *machine.Machine) // called on the log's goroutine, with a command and a copy of the state after it

	replayed atomic.Bool
}

// Open implements bourse.Engine.
func (r *Recorder) Open(ctx context.Context, logNumber uint64, m logapi.Machine) (logapi.Log, error) {
	r.Machine = m
	log, err := r.Engine.Open(ctx, logNumber, recordedMachine{m, r})
	if err == nil && r.Opened != nil {
		r.Opened(log)
	}
	return log, err
}

type recordedMachine struct {
	logapi.Machine
	r *Recorder
}

func (m recordedMachine) Lead(leads bool) {
	m.r.replayed.Store(true)
	m.Machine.Lead(leads)
}

func (m recordedMachine) Apply(bodies logapi.Bodies, entries []logapi.Entry) {
	if !m.r.replayed.Load() {
		m.Machine.Apply(bodies, entries)
		return
	}
	for i := range entries {
		m.Machine.Apply(bodies, entries[i:i+1])
		state, err := m.r.State()
		if err != nil {
			panic(err)
		}
		m.r.Applied(&entries[i], state)
	}
}
