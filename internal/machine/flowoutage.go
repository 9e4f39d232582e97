package machine

import (
	"time"

	"github.com/boursemq/bourse/internal/model"
)

// An open flow is cancelled when its submitter has been silent for FlowOpenTimeout. During an outage no submitter can be heard. So under
// RulesFlowChecks that time starts again, for all open flows, when a broker begins to lead the log or finds that time has passed it by.

// outageGap is how late the tick for an open flow must be to show an outage.
const outageGap = model.Instant(10 * time.Second)

// resumeFlows restarts the time of all open flows.
func (m *Machine) resumeFlows() {
	if q := m.Queues[model.ParkingID]; m.rules >= RulesFlowChecks && q != nil {
		q.graph().Resume(m.Now)
	}
}

// resumeLateFlows is called when the time of m has jumped. It covers the outages that no open ends in time: a suspended process, a lost
// quorum, and commands of other nodes that precede the first one of a new leader. The clock of a test jumps without an outage.
func (m *Machine) resumeLateFlows() {
	q := m.Queues[model.ParkingID]
	if q == nil || q.graph() == nil || !m.Shared && !q.graph().RealTime() {
		return
	}
	if at, ok := q.graph().OpenTimeout(); ok && m.Now-at > outageGap {
		m.resumeFlows()
	}
}
