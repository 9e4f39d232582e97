package amqp

import "time"

const (
	monitorInterval = 250 * time.Millisecond
	slowTicks       = 20 // some checks run only at every 20th tick, which is every five seconds
)

const stalledReason = "other publishers have waited too long for the memory that the unfinished messages and transactions of this " +
	"connection hold; commit sooner"

// monitor polls for the conditions that an idle connection would not learn of from a call: the broker is closed or has lost its cluster, an
// exclusive queue has expired or was lost, other connections are waiting for this connection's memory, or a permission has ended.
func (s *Server) monitor() {
	for tick := 1; s.timers.pause(s.running, monitorInterval); tick++ {
		if c := s.budget.stalled(monitorInterval); c != nil {
			c.close(&exception{code: resourceError, reason: stalledReason}, 0)
		}
		unavailable := map[*vhost]error{}
		for _, v := range s.allVHosts() {
			unavailable[v] = v.unavailable()
			if unavailable[v] == nil {
				v.checkSession()
			}
			if unavailable[v] == nil {
				v.upgradeSome(tick%slowTicks == 0)
			}
			if unavailable[v] == nil && tick%slowTicks == 0 {
				v.sweep()
			}
		}
		for _, c := range s.openConnections() {
			if err := unavailable[c.vhost]; err != nil {
				c.close(exceptionOf(err), 0)
			} else if tick%slowTicks == 0 {
				c.probe()
				c.recheckConsumers()
			}
		}
	}
}
