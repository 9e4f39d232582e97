package jobhealth

import (
	"strings"

	"github.com/boursemq/bourse/internal/model"
)

// Stuck lists the handler of j as a problem until returned is called. where is the code that it is in, if that is known.
func (m *Monitor) Stuck(j Job, where string) (returned func()) {
	p := &model.JobProblem{
		Reason: model.ProblemHandlerStuck, Queue: j.Queue, Kind: keyOf(j.Queue, j.Kind).kind, Job: strings.Clone(j.ID), Count: 1,
		Detail: model.ClipError(where),
	}
	now := m.env.Clock.Own()
	m.mu.Lock()
	m.stuck[p] = now
	m.mu.Unlock()
	m.Changed()
	return func() {
		m.mu.Lock()
		delete(m.stuck, p)
		m.mu.Unlock()
		m.Changed()
	}
}
