package backend

import (
	"cmp"
	"context"
	"errors"
	"slices"
	"sync"

	"github.com/boursemq/bourse/engine"
	"github.com/boursemq/bourse/internal/model"
)

type readsKey struct{}

// OnlyIn returns the context for a caller who may read only the queues that reads accepts. It is for a server that checks permissions
// itself. A search then skips the other queues, and a broker leaves out the parked messages that come from them.
func OnlyIn(ctx context.Context, reads func(queue string) bool) context.Context {
	return context.WithValue(ctx, readsKey{}, reads)
}

// MayRead reports whether the caller with this context may read a queue; see OnlyIn.
func MayRead(ctx context.Context, queue string) bool {
	reads, limited := ctx.Value(readsKey{}).(func(string) bool)
	return !limited || reads(queue)
}

// VisibleIn returns b as the caller with this context sees it; see OnlyIn.
func VisibleIn(ctx context.Context, b Backend) Backend {
	if reads, limited := ctx.Value(readsKey{}).(func(string) bool); limited {
		return VisibleTo(reads, b)
	}
	return b
}

// VisibleTo returns b without the parked messages that ParkedAccess denies to a caller. It checks no other permission and no delivery, and
// serves one request.
func VisibleTo(reads func(queue string) bool, b Backend) Backend {
	return &parkedView{Backend: b, access: NewParkedAccess(b, reads)}
}

// parkedView implements VisibleTo. Replace and Replay need no check, since their arguments come from Browse or Peek. Track, Watch and
// Finished find nothing in the parking queue, which has no Status.
type parkedView struct {
	Backend
	access *ParkedAccess
}

// keepVisible removes the messages that the caller may not have.
func (v *parkedView) keepVisible(ctx context.Context, all []Browsed) (_ []Browsed, failure error) {
	return slices.DeleteFunc(all, func(m Browsed) bool {
		allowed, err := v.access.allows(ctx, originOf(&m.Message, m.Deaths))
		failure = cmp.Or(failure, err)
		return !allowed
	}), failure
}

func (v *parkedView) Browse(ctx context.Context, r BrowseRequest, page []Browsed) ([]Browsed, Cursor, error) {
	if r.Queue != model.ParkingQueue {
		return v.Backend.Browse(ctx, r, page)
	}
	for {
		all, next, err := v.Backend.Browse(ctx, r, page)
		visible, failure := v.keepVisible(ctx, all[len(page):])
		all = all[:len(page)+len(visible)]
		if err := cmp.Or(err, failure); err != nil || !r.Wanted.Narrows() {
			return all, next, err
		}
		// Any other end of the page would tell whether a hidden message is among the wanted ones.
		if len(visible) > 0 {
			return all, cursorAt(next, visible[len(visible)-1].Position), nil
		}
		if next.Done {
			return all, Cursor{Done: true}, nil
		}
		r.Cursor = next
	}
}

// cursorAt returns the cursor of a page, as if the page had ended with its message at p.
func cursorAt(next Cursor, p model.Position) Cursor {
	next.After = p
	next.Done = false
	return next
}

func (v *parkedView) Peek(ctx context.Context, l Locator) (Browsed, error) {
	m, err := v.Backend.Peek(ctx, l)
	if err != nil || l.Queue != model.ParkingQueue {
		return m, err
	}
	if allowed, err := v.access.allows(ctx, originOf(&m.Message, m.Deaths)); !allowed {
		return Browsed{}, cmp.Or(err, engine.ErrNotFound)
	}
	return m, nil
}

func (v *parkedView) Arrivals(ctx context.Context, queue, after string, limit int) (Arrivals, error) {
	a, err := v.Backend.Arrivals(ctx, queue, after, limit)
	if queue != model.ParkingQueue {
		return a, err
	}
	visible, failure := v.keepVisible(ctx, a.Messages)
	a.Messages = visible
	return a, cmp.Or(err, failure)
}

func (v *parkedView) Change(ctx context.Context, l Locator, c Change) error {
	if l.Queue == model.ParkingQueue {
		m, err := v.Peek(ctx, l)
		if err != nil {
			return err
		}
		l.Position = m.Position
	}
	return v.Backend.Change(ctx, l, c)
}

// Purge cancels the caller's messages one by one, unless all are the caller's. The permission for the declared queues does not prove that,
// since a message may come from one that was deleted.
func (v *parkedView) Purge(ctx context.Context, queue string) (purged int, _ error) {
	if queue != model.ParkingQueue {
		return v.Backend.Purge(ctx, queue)
	}
	err := v.access.CheckAll(ctx)
	if err == nil {
		err = eachWaitingPage(ctx, v.Backend, func(page []Browsed) error {
			for i := range page {
				if err := v.access.Check(ctx, &page[i].Message, page[i].Deaths); err != nil {
					return err
				}
			}
			return nil
		})
	}
	if err == nil {
		return v.Backend.Purge(ctx, queue)
	}
	if !errors.Is(err, ErrDenied) {
		return 0, err
	}
	err = eachWaitingPage(ctx, v, func(page []Browsed) error {
		n, err := v.cancelAll(ctx, page)
		purged += n
		return err
	})
	if err != nil && purged > 0 {
		err = UnknownOutcome(err)
	}
	return purged, err
}

// eachWaitingPage calls f with the ready and delayed messages of the parking queue, until f fails.
func eachWaitingPage(ctx context.Context, from Querier, f func([]Browsed) error) (err error) {
	r := BrowseRequest{Queue: model.ParkingQueue, States: 1<<model.StateReady | 1<<model.StateDelayed}
	r.Cursor.After = model.FirstPosition(model.StateReady)
	for err == nil && !r.Cursor.Done {
		var page []Browsed
		page, r.Cursor, err = from.Browse(ctx, r, nil)
		if err == nil {
			err = f(page)
		}
	}
	return err
}

// cancelAll cancels parked messages concurrently, so that they share an fsync.
func (v *parkedView) cancelAll(ctx context.Context, page []Browsed) (cancelled int, failure error) {
	errs := make([]error, len(page))
	var cancelling sync.WaitGroup
	for i := range page {
		l := Locator{Queue: model.ParkingQueue, QueueID: page[i].QueueID, Position: page[i].Position, Origin: page[i].Origin}
		cancelling.Go(func() { errs[i] = v.Backend.Change(ctx, l, Change{What: model.ChangeCancel}) }) // ends with ctx at the latest
	}
	cancelling.Wait()
	for _, err := range errs {
		if err == nil {
			cancelled++
		} else if !errors.Is(err, engine.ErrNotFound) {
			failure = cmp.Or(failure, err)
		}
	}
	return cancelled, failure
}

// SearchJobs applies the conditions on the content of parked jobs itself. If the backend applied them, its figures, and the places where
// its pages end, would tell whether a hidden job matches. The backend needs an ID for its index, though. Such a search therefore reports no
// work, and its page ends only with a visible job or with the queue.
func (v *parkedView) SearchJobs(ctx context.Context, s JobSearch) (found FoundJobs, _ error) {
	if s.Queue != model.ParkingQueue {
		return v.Backend.SearchJobs(ctx, s)
	}
	if err := s.Check(); err != nil {
		return found, err
	}
	wide := s
	wide.Filter = JobFilter{States: s.Filter.States, Seq: s.Filter.Seq, Since: s.Filter.Since, Until: s.Filter.Until}
	wide.Limit = MaxJobsLimit
	wide.Count = false
	byID := s.Filter.ID != "" && s.Filter.Seq == 0 && s.Finished == 0 && s.Scan > 0
	if byID {
		wide.Filter.ID = s.Filter.ID
	}
	for bytes := 0; ; {
		page, err := v.Backend.SearchJobs(ctx, wide)
		if err != nil {
			return FoundJobs{}, err
		}
		found.Cursor = page.Cursor
		if !byID {
			found.Scanned += page.Scanned
		}
		found.Unreadable += page.Unreadable
		for i := range page.Jobs {
			j := &page.Jobs[i]
			switch wanted, err := v.offers(ctx, &s, j); {
			case err != nil:
				return FoundJobs{}, err
			case !wanted:
			case s.Count:
				found.Figures.Add(j.Figure())
			default:
				found.Jobs = append(found.Jobs, *j)
				bytes += j.Bytes()
			}
			if len(found.Jobs) == s.Limit && (byID || i < len(page.Jobs)-1) || byID && bytes >= PageBytes {
				found.Cursor = cursorAt(found.Cursor, j.Position)
				return found, nil
			}
		}
		if byID && found.Cursor.Done {
			found.Cursor = Cursor{Done: true}
		}
		if found.Cursor.Done || s.Finished != 0 || found.Scanned >= s.Scan || len(found.Jobs) == s.Limit || bytes >= PageBytes {
			return found, nil
		}
		wide.Cursor = page.Cursor
		wide.Scan = s.Scan - found.Scanned
	}
}

// offers reports whether the caller may have j, and s selects it. Only a search by ID shows the large values of a journal, so j is then
// read again.
func (v *parkedView) offers(ctx context.Context, s *JobSearch, j *Job) (bool, error) {
	f := &s.Filter
	allowed, err := v.access.allows(ctx, originOf(&j.Message, j.Deaths))
	if !allowed || !f.MatchesMessage(&j.Message) || !f.MatchesError(j) || !f.MatchesText(j) {
		return false, err
	}
	if f.ID == "" || j.Journal == "" || s.Count {
		return true, nil
	}
	one := JobSearch{Queue: s.Queue, DeadLetters: s.DeadLetters, Filter: JobFilter{ID: f.ID, Seq: j.Position.Number()}, Limit: 1, Scan: 1}
	again, err := v.Backend.SearchJobs(ctx, one)
	if len(again.Jobs) > 0 {
		j.Journal = again.Jobs[0].Journal
	}
	return true, err
}

// checkGroups refuses a query of the parking queue's message groups, which may come from any queue.
func (v *parkedView) checkGroups(ctx context.Context, queue string) error {
	if queue != model.ParkingQueue {
		return nil
	}
	return v.access.CheckAll(ctx)
}

func (v *parkedView) LargestGroups(ctx context.Context, queue string, n int) ([]model.GroupStats, error) {
	if err := v.checkGroups(ctx, queue); err != nil {
		return nil, err
	}
	return v.Backend.LargestGroups(ctx, queue, n)
}

func (v *parkedView) GroupStats(ctx context.Context, queue, group string) (model.GroupStats, error) {
	if err := v.checkGroups(ctx, queue); err != nil {
		return model.GroupStats{}, err
	}
	return v.Backend.GroupStats(ctx, queue, group)
}

func (v *parkedView) ConfiguredGroups(ctx context.Context, queue, after string, n int) ([]model.GroupStats, error) {
	if err := v.checkGroups(ctx, queue); err != nil {
		return nil, err
	}
	return v.Backend.ConfiguredGroups(ctx, queue, after, n)
}
