package server

import (
	"sync"

	"github.com/boursemq/bourse/internal/jobs/suspect"
	"github.com/boursemq/bourse/internal/model"
)

// maxWaiverNames bounds the clients that a server remembers. If it forgets them, each worker postpones its suspects for one more run.
const maxWaiverNames = 4096

// waivers has what the last session of each client has earned for the next one; see suspect.Probation. A session takes its waiver away, so
// a crash leaves none behind, although the server learns of it only with the end of the lease. The zero value is ready for use.
type waivers struct {
	mu     sync.Mutex // guards the fields below; leaf lock
	byName map[clientName]bool
	// forNewcomer is for workers that have a new name in each run, such as the pods of a CronJob with their own certificates.
	forNewcomer bool
}

// clientName has the program too, since the clients on a Unix socket have no names.
type clientName struct{ name, program string }

// take passes the waiver of a client to the probation of its new session. It reports whether the name is new to this server.
func (w *waivers) take(who clientName, p *suspect.Probation) (newcomer bool) {
	w.mu.Lock()
	waived, known := w.byName[who]
	if !known {
		waived = w.forNewcomer
		w.forNewcomer = false
	}
	w.setLocked(who, false)
	w.mu.Unlock()
	if waived {
		p.Waive()
	}
	return !known
}

// leave keeps the waiver that a session has earned, if any. Its client has closed in order.
func (w *waivers) leave(who clientName, newcomer bool, p *suspect.Probation, own model.Instant) {
	if !p.EarnsWaiver(own) {
		return
	}
	forNewcomer := newcomer && p.NeedsWaiver(own)
	w.mu.Lock()
	defer w.mu.Unlock()
	w.setLocked(who, true)
	w.forNewcomer = w.forNewcomer || forNewcomer
}

func (w *waivers) setLocked(who clientName, waived bool) {
	if w.byName == nil || len(w.byName) == maxWaiverNames {
		w.byName = map[clientName]bool{}
	}
	w.byName[who] = waived
}

func (c *session) clientName() clientName { return clientName{c.who.Name, c.who.Program} }
