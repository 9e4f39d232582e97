package client

import (
	"sync"
	"time"

	"github.com/boursemq/bourse/internal/model"
	"github.com/boursemq/bourse/remote/internal/protocol"
)

const (
	// reportInterval is how often job problems are sent again. That updates their figures, and informs the server of a new session.
	reportInterval = 15 * time.Second
	// reportPause is the shortest time between two reports, however often the problems change.
	reportPause = time.Second
)

// problemReports is the state of the goroutine that sends job problems. It runs only while there are any.
type problemReports struct {
	mu      sync.Mutex // guards below; leaf lock
	running bool
	changed bool // since the goroutine last read the problems
}

// ReportProblems implements backend.ProblemReporter.
func (c *Client) ReportProblems(list func() []model.JobProblem) {
	r := &c.problems
	r.mu.Lock()
	defer r.mu.Unlock()
	r.changed = true
	if !r.running {
		r.running = true
		go c.reportProblems(list) // ends with the last problem, or when Close begins; it holds nothing that Close must wait for
	}
}

// takeChange reports whether the problems may have changed. If they have not and the goroutine is idle, it must end.
func (r *problemReports) takeChange(idle bool) (changed bool) {
	r.mu.Lock()
	defer r.mu.Unlock()
	changed = r.changed
	r.changed = false
	r.running = changed || !idle
	return changed
}

func (c *Client) reportProblems(list func() []model.JobProblem) {
	listed := false // the server may have problems of this client
	var sent time.Time
	for {
		changed := c.problems.takeChange(!listed)
		if !changed && !listed {
			return
		}
		if changed || time.Since(sent) >= reportInterval {
			if problems := list(); len(problems) > 0 || listed {
				// After an error the client is closing or refused. Its own log has the problems.
				_, _ = query(c.ctx, c, protocol.ReportProblems, protocol.Problems{Problems: problems})
				listed = len(problems) > 0
				sent = time.Now()
			}
		}
		select {
		case <-time.After(reportPause):
		case <-c.closing:
			return
		}
	}
}
