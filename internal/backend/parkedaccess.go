package backend

import (
	"context"
	"strings"
	"sync"

	"github.com/boursemq/bourse/internal/errtext"
	"github.com/boursemq/bourse/internal/model"
	"github.com/boursemq/bourse/internal/route"
)

// The dead letters of all queues meet in model.ParkingQueue, so the permission for that queue alone would reveal the messages of every
// other. A parked message therefore also needs the permission for the queue that it comes from. This file has that rule, and parkedview.go
// applies it to queries and changes. Packages remote and amqp apply it to their deliveries.

// ParkedAccess decides which parked messages one caller may have. It asks once for each queue, so it must be replaced when the permissions
// may have changed. It is safe for concurrent use.
type ParkedAccess struct {
	declared Follower                // fixed, like reads
	reads    func(queue string) bool // user code

	mu      sync.Mutex // guards answers; leaf lock
	answers map[string]bool
}

// unknownOrigin stands for the queue of a message that may come from any. Such a message needs the permission for all queues.
const unknownOrigin = ""

// maxAnswers bounds the memory of a consumer that meets the dead letters of many short-lived queues.
const maxAnswers = 4096

// NewParkedAccess returns the access of a caller who may read the queues that reads accepts.
func NewParkedAccess(declared Follower, reads func(queue string) bool) *ParkedAccess {
	return &ParkedAccess{declared: declared, reads: reads, answers: map[string]bool{}}
}

// originOf returns the queue that a parked message comes from. That is the queue of its latest death, whose consumers could read it
// wherever it had died before. Only the broker writes deaths, and an edit keeps them and the routing key.
func originOf(m *model.Message, deaths []model.Death) string {
	for i := range deaths {
		if route.IsDelayQueue(deaths[i].Queue) { // it was meant for another queue, whose binding may be gone
			return unknownOrigin
		}
		if deaths[i].Queue != model.ParkingQueue { // a message that is rejected there is parked again
			return deaths[i].Queue
		}
	}
	// It was published to the parking queue, or a repair has taken it from another queue. An unreadable message has no key either.
	if m.Exchange == "" {
		return m.RoutingKey
	}
	return unknownOrigin
}

// Check returns ErrDenied unless the caller may have a parked message. It may run user code, and ask a server for the declarations.
func (a *ParkedAccess) Check(ctx context.Context, m *model.Message, deaths []model.Death) error {
	origin := originOf(m, deaths)
	switch allowed, err := a.allows(ctx, origin); {
	case allowed || err != nil:
		return err
	case origin == unknownOrigin:
		return errtext.Errorf("%w: the next parked message may come from any queue, and needs the permission to read all", ErrDenied)
	}
	return errtext.Errorf("%w: the next parked message comes from queue %.255q, and needs the permission to read that", ErrDenied, origin)
}

// Granted reports whether an earlier Check has shown that the caller may have a parked message. It never blocks.
func (a *ParkedAccess) Granted(m *model.Message, deaths []model.Death) bool {
	allowed, _ := a.answer(originOf(m, deaths))
	return allowed
}

// CheckAll returns ErrDenied unless the caller may read all declared queues. It is for what concerns the parked messages as a whole, such
// as the IDs of their groups, or a limit that drops them.
func (a *ParkedAccess) CheckAll(ctx context.Context) error {
	if allowed, err := a.allows(ctx, unknownOrigin); allowed || err != nil {
		return err
	}
	return errtext.Errorf("%w: in %s this needs the permission to read all queues", ErrDenied, model.ParkingQueue)
}

func (a *ParkedAccess) allows(ctx context.Context, origin string) (allowed bool, err error) {
	if allowed, known := a.answer(origin); known {
		return allowed, nil
	}
	if origin == unknownOrigin {
		allowed, err = a.readsAll(ctx)
	} else {
		allowed = a.reads(origin)
	}
	if err != nil {
		return false, err
	}
	a.mu.Lock()
	defer a.mu.Unlock()
	if len(a.answers) >= maxAnswers {
		clear(a.answers)
	}
	a.answers[strings.Clone(origin)] = allowed // a routing key may share the memory of its message
	return allowed, nil
}

func (a *ParkedAccess) answer(origin string) (allowed, known bool) {
	a.mu.Lock()
	defer a.mu.Unlock()
	allowed, known = a.answers[origin]
	return allowed, known
}

func (a *ParkedAccess) readsAll(ctx context.Context) (bool, error) {
	t, err := a.declared.Topology(ctx)
	if err != nil {
		return false, err
	}
	for def := range t.AllNamed {
		if !a.reads(def.Name) {
			return false, nil
		}
	}
	return true, nil
}
