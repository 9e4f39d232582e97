package server

import (
	"cmp"
	"context"
	"fmt"
	"slices"
	"strings"
	"time"

	"github.com/boursemq/bourse/internal/jobhealth"
	"github.com/boursemq/bourse/internal/model"
	"github.com/boursemq/bourse/remote/internal/protocol"
)

func init() { handleAction(protocol.ReportProblems, atOnce, (*session).reportProblems) }

// problemReport is the latest report of a client. It is immutable.
type problemReport struct {
	problems []model.JobProblem
	received time.Time
}

// reportProblems keeps the problems that the client could have met, so that it cannot raise or refute an alarm for the queues of others. It
// returns the first refusal.
func (c *session) reportProblems(_ context.Context, a protocol.Problems) (refusal error) {
	for i := range a.Problems {
		a.Problems[i].Worker = "" // a client cannot blame another one
	}
	problems := slices.DeleteFunc(jobhealth.Checked(a.Problems, c.processName()), func(p model.JobProblem) bool {
		err := c.may(Access{Action: Consume, Queue: p.Queue})
		exchange, isExchange := strings.CutPrefix(p.Queue, "exchange ")
		switch {
		case err == nil:
		case p.Reason == model.ProblemOutboxStalled && isExchange:
			err = c.may(Access{Action: Publish, Exchange: exchange})
		case p.Reason == model.ProblemOutboxStalled, p.Reason == model.ProblemOptionIgnored:
			err = c.may(Access{Action: Publish, Queue: p.Queue})
		}
		refusal = cmp.Or(refusal, err)
		return err != nil
	})
	c.problems.Store(&problemReport{problems, time.Now()})
	c.jobHealth.Changed()
	return refusal
}

// processName describes the process of the client, as far as it is known.
func (c *session) processName() string {
	name := cmp.Or(c.who.Name, c.who.Program, c.who.ID)
	if c.who.Host == "" {
		return name
	}
	return fmt.Sprintf("%s on %s, pid %d", name, c.who.Host, c.who.PID)
}

// reportedProblems lists the problems of all sessions. Those of a client therefore end with its session.
func (s *Server) reportedProblems() (all []model.JobProblem) {
	for _, c := range s.list() {
		report := c.problems.Load()
		if report == nil {
			continue
		}
		for _, p := range report.problems {
			p.Age += time.Since(report.received)
			all = append(all, p)
		}
	}
	return all
}
