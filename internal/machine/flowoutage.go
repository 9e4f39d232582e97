package machine

import (
	"time"

	"github.com/boursemq/bourse/internal/model"
)

// An open flow is cancelled when its submitter has been silent for FlowOpenTimeout. During an outage no submitter can reach the broker. So
// from RulesFlowChecks on, that timeout restarts for all open flows when a broker begins to lead the log, or finds that the time has
// jumped.

// flowOutageGap is how late the timeout of an open flow must be noticed for that to count as an outage.
const flowOutageGap = model.Instant(10 * time.Second)

// resumeFlows restarts the timeout of all open flows.
func (m *Machine) resumeFlows() {
	if q := m.Queues[model.ParkingID]; m.rules.restartsOpenFlows() && q != nil {
		q.graph().Resume(m.Now)
	}
}

// resumeLateFlows is called when the time of m has jumped. It covers the outages that are not followed by a CmdOpen or CmdLead in time: a
// suspended process, a lost quorum, and commands of other nodes that precede the first command of a new leader. The clock of a test jumps
// without an outage, and is ignored.
func (m *Machine) resumeLateFlows() {
	q := m.Queues[model.ParkingID]
	if q == nil || q.graph() == nil || !m.Shared && !q.graph().RealTime() {
		return
	}
	if at, ok := q.graph().OpenTimeout(); ok && m.Now-at > flowOutageGap {
		m.resumeFlows()
	}
}
