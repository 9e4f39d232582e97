package admin

import (
	"cmp"
	"context"
	"errors"
	"slices"
	"sync"

	"github.com/boursemq/bourse"
	"github.com/boursemq/bourse/admin/internal/apierror"
	"github.com/boursemq/bourse/internal/outbound"
)

// maxPasses bounds an action on a queue whose messages never stop changing state.
const maxPasses = 10

// inPasses repeats pass, which browses the queue once and adds to j, until no matching message is left. One pass is not enough, because
// Browse misses a message that moves to a part of the queue that it has already passed, such as a delayed message that becomes ready.
func (s *server) inPasses(r *request, f *filter, pass func(j *resultJSON) error) (any, error) {
	j := &resultJSON{Complete: true}
	for n := range maxPasses {
		before := f.visited.size()
		err := pass(j)
		if err != nil || !j.Complete {
			return j.respond(err)
		}
		more := n == 0 || f.visited.size() > before
		if f.selected != nil {
			more, err = s.selectedRemain(r.Context(), r.name, f)
			if err != nil {
				return j.respond(err)
			}
		}
		if !more {
			j.skipUnseen(f)
			return j.respond(nil)
		}
	}
	return j.respond(apierror.New("interrupted",
		"messages kept changing state during %d passes over the queue, so some that match may be left; repeat the action", maxPasses))
}

// selectedRemain reports whether a selected message that the action has not visited is still in the queue and passes the filter. It looks
// up each message by its sequence number, which finds it in any state.
func (s *server) selectedRemain(ctx context.Context, queue string, f *filter) (bool, error) {
	for word := range f.selected.words {
		var (
			lookups sync.WaitGroup // The lookups are concurrent, since each is a round trip in a cluster.
			remains [64]bool
			errs    [64]error
		)
		for i, l := range f.selected.locators(queue, word) {
			lookups.Go(func() {
				var account outbound.Account
				defer account.Release()
				switch m, err := s.b.Peek(outbound.WithAccount(ctx, &account), l); {
				case m != nil:
					remains[i] = f.selected.has(m) && f.matches(m, err == nil) && (err == nil || !f.readableOnly)
				case !errors.Is(err, bourse.ErrNotFound) && !errors.Is(err, bourse.ErrQueueGone):
					errs[i] = err
				}
			})
		}
		lookups.Wait()
		if err := cmp.Or(cmp.Or(errs[:]...), ctx.Err()); err != nil || slices.Contains(remains[:], true) {
			return true, err
		}
	}
	return false, nil
}
