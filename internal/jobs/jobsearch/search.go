// Package jobsearch searches the jobs of many queues. A backend reads one page of one queue; this package chooses the queues, merges their
// histories by time, and bounds the work of a call.
package jobsearch

import (
	"cmp"
	"context"
	"encoding/base64"
	"encoding/json"
	"errors"
	"slices"
	"time"

	"github.com/boursemq/bourse/engine"
	"github.com/boursemq/bourse/internal/backend"
	"github.com/boursemq/bourse/internal/errtext"
	"github.com/boursemq/bourse/internal/model"
	"github.com/boursemq/bourse/internal/topology"
)

// The bounds of one call.
const (
	MaxScanned   = 250_000 // jobs that Find examines
	MaxCounted   = 10_000  // jobs of each state that Count examines
	maxPageBytes = 4 << 20
	requestCost  = 128 // a request to the backend, in jobs
)

// Search is a query. It serves one call of Find, Visit or Count.
type Search struct {
	Backend  backend.Records
	Topology *topology.Topology
	// DeadLetterQueues is the result of the broker's method of that name.
	DeadLetterQueues map[string][]string

	Queues []string // nil: all
	Filter backend.JobFilter
	// Keep, unless nil, is a further condition. It runs in this process, so all jobs that pass Filter are sent here.
	Keep     func(*backend.Job) bool
	LiveOnly bool // leaves out the histories

	page    Page
	limit   int
	bytes   int
	budget  int
	count   bool
	figures backend.JobFigures

	visit   func(*backend.Job) (room bool) // unless nil, it gets the jobs in place of page
	stopped bool                           // visit has no more room
}

// InstantOf converts a time for a filter. Times far away would overflow.
func InstantOf(t time.Time) model.Instant {
	if t.IsZero() {
		return 0
	}
	return min(max(model.Instant(t.Sub(time.Unix(0, 0))), 1), backend.AfterAllJobs.At)
}

// Page is the result of Find.
type Page struct {
	Jobs        []backend.Job
	Next        string
	Unreadable  int
	Unavailable []string // queues
}

// cursor says where a search goes on: in the messages of a queue, or without one in the histories.
type cursor struct {
	Queue  string              `json:"q,omitzero"`
	Live   backend.Cursor      `json:"l,omitzero"`
	Before backend.JobPosition `json:"b,omitzero"`
}

func (c cursor) String() string {
	if c == (cursor{}) {
		return ""
	}
	text, _ := json.Marshal(c) // it has only numbers and a string
	return base64.RawURLEncoding.EncodeToString(text)
}

func parseCursor(s string) (c cursor, _ error) {
	text, err := base64.RawURLEncoding.DecodeString(s)
	if s != "" && (err != nil || json.Unmarshal(text, &c) != nil || c == cursor{}) {
		return c, backend.ErrJobCursor
	}
	return c, nil
}

// Find returns up to limit jobs behind a cursor.
func (s *Search) Find(ctx context.Context, after string, limit int) (Page, error) {
	first := backend.JobSearch{Filter: s.Filter, Limit: limit}
	c, err := parseCursor(after)
	if s.LiveOnly && c.Before != (backend.JobPosition{}) {
		err = backend.ErrJobCursor
	}
	if err := cmp.Or(first.Check(), err, s.checkQueues()); err != nil {
		return Page{}, err
	}
	s.limit = limit
	s.budget = MaxScanned
	c, err = s.run(ctx, c)
	s.page.Next = c.String()
	return s.page, err
}

// Visit calls f with the jobs behind a cursor, and returns a page without jobs. After f has returned false, it is still called for the
// jobs that are read already, which are fewer than backend.MaxJobsLimit.
func (s *Search) Visit(ctx context.Context, after string, f func(*backend.Job) (room bool)) (Page, error) {
	s.visit = f
	return s.Find(ctx, after, backend.MaxJobsLimit)
}

// Count returns the figures of the jobs that match, and the states of which it has not examined all. Each state has a bound of its own, so
// that a long backlog hides no dead job.
func (s *Search) Count(ctx context.Context) (_ backend.JobFigures, partial []backend.JobState, _ error) {
	if err := cmp.Or(s.Filter.Check(), s.checkQueues()); err != nil {
		return nil, nil, err
	}
	s.count = true
	s.limit = 1
	if s.Keep != nil || s.Filter.Text != "" { // Figures from a backend could not be checked here.
		s.limit = backend.MaxJobsLimit
		s.visit = func(j *backend.Job) bool {
			s.figures.Add(j.Figure())
			return true
		}
	}
	wanted := s.Filter
	for _, state := range backend.JobStates {
		if !wanted.Wants(state) {
			continue
		}
		s.Filter.States = []backend.JobState{state}
		s.budget = MaxCounted
		rest, err := s.run(ctx, cursor{})
		if err != nil {
			return nil, nil, err
		}
		if rest != (cursor{}) || len(s.page.Unavailable) > 0 {
			partial = append(partial, state)
		}
	}
	return s.figures, partial, nil
}

func (s *Search) checkQueues() error {
	for _, name := range s.Queues {
		def, exists := s.Topology.Named(name)
		if exists && def.DeclaredName() != name {
			return engine.Invalid("JobQuery.Queues", "has the shard %q; name its queue, %q", name, def.DeclaredName())
		}
		if !exists {
			return errtext.Errorf("queue %.255q: %w", name, engine.ErrNotFound)
		}
	}
	return nil
}

func (s *Search) isFull() bool {
	return len(s.page.Jobs) >= s.limit || s.bytes >= maxPageBytes || s.budget <= 0 || s.stopped
}

func (s *Search) add(j *backend.Job) {
	if s.visit != nil {
		s.stopped = !s.visit(j) || s.stopped
		return
	}
	s.page.Jobs = append(s.page.Jobs, *j)
	s.bytes += j.Bytes()
}

// selectsNothing reports whether a list is empty but not nil. That is decided here, since the encoding of a filter loses the difference.
func (s *Search) selectsNothing() bool {
	return slices.ContainsFunc([][]string{s.Queues, s.Filter.States, s.Filter.Args}, func(list []string) bool {
		return list != nil && len(list) == 0
	})
}

// run returns the cursor for the next call, or the zero value at the end.
func (s *Search) run(ctx context.Context, c cursor) (_ cursor, err error) {
	if s.selectsNothing() {
		return cursor{}, nil
	}
	if c.Before == (backend.JobPosition{}) {
		c, err = s.readMessages(ctx, c)
		if err != nil || c.Queue != "" || s.LiveOnly {
			return c, err
		}
		c.Before = backend.AfterAllJobs
	}
	c.Before, err = s.readHistories(ctx, c.Before)
	return c, err
}

func (s *Search) isNamed(queue string) bool {
	return len(s.Queues) == 0 || slices.Contains(s.Queues, queue)
}

// deadLettersAnywhere returns the queues whose dead letters each go to the queue that their own key names. DeadLetterQueues lacks those.
func (s *Search) deadLettersAnywhere() (names []string) {
	for def := range s.Topology.AllNamed {
		if def.DeadLetter.DefaultExchange && !def.DeadLetter.EmptyKey {
			names = append(names, def.Name)
		}
	}
	return names
}

// sources returns the queues in which a wanted job can be, by name.
func (s *Search) sources() (names []string) {
	anywhere := slices.ContainsFunc(s.deadLettersAnywhere(), s.isNamed)
	for def := range s.Topology.AllNamed {
		from, takesDead := s.DeadLetterQueues[def.Name]
		const listed = 100 // a list of that length may be incomplete
		takesDead = takesDead && (def.Name == model.ParkingQueue || len(from) >= listed || slices.ContainsFunc(from, s.isNamed))
		if s.isNamed(def.Name) || (takesDead || anywhere) && s.Filter.Wants(backend.JobDead) {
			names = append(names, def.Name)
		}
	}
	slices.Sort(names)
	return names
}

// ask returns one page. A queue that the caller has not named counts as empty if it is gone, unavailable, or not the caller's to read.
func (s *Search) ask(ctx context.Context, req backend.JobSearch) (backend.FoundJobs, error) {
	req.Filter = s.Filter
	req.Count = s.count && s.visit == nil
	if !s.isNamed(req.Queue) {
		req.DiedIn = s.Queues
	}
	found, err := backend.FoundJobs{}, backend.ErrDenied
	if backend.MayRead(ctx, req.Queue) {
		found, err = s.read(ctx, req)
	}
	hidden := errors.Is(err, backend.ErrDenied) || errors.Is(err, engine.ErrLocked) || errors.Is(err, engine.ErrNotFound) ||
		errors.Is(err, engine.ErrQueueGone)
	unavailable := errors.Is(err, engine.ErrNoQuorum) && ctx.Err() == nil
	if unavailable && !slices.Contains(s.page.Unavailable, req.Queue) {
		s.page.Unavailable = append(s.page.Unavailable, req.Queue)
	}
	if (hidden || unavailable) && !slices.Contains(s.Queues, req.Queue) {
		return backend.FoundJobs{Cursor: backend.Cursor{Done: true}}, nil
	}
	if err != nil {
		return found, errtext.Errorf("queue %q: %w", req.Queue, err)
	}
	s.budget -= found.Scanned
	if req.Scan > 0 && !s.count {
		s.budget -= requestCost
	}
	s.page.Unreadable += found.Unreadable
	for _, f := range found.Figures {
		s.figures.Add(f)
	}
	return found, nil
}

// read returns a page of the backend without the jobs that fail the conditions which are checked in this process.
func (s *Search) read(ctx context.Context, req backend.JobSearch) (backend.FoundJobs, error) {
	wanted := req.Limit
	if s.Keep != nil { // Otherwise the search for the last job of a page would take a request for each job.
		req.Limit = backend.MaxJobsLimit
	}
	for {
		found, err := s.Backend.SearchJobs(ctx, req)
		kept := 0
		surplus := slices.IndexFunc(found.Jobs, func(j backend.Job) bool {
			if s.Keep != nil && !s.Keep(&j) {
				return false
			}
			found.Jobs[kept] = j
			kept++
			return kept > wanted
		})
		if err != nil || surplus < 0 {
			found.Jobs = slices.Delete(found.Jobs, kept, len(found.Jobs))
			return found, err
		}
		req.Limit = min(surplus, req.Limit-1) // Only the backend can make the cursor of a shorter page.
	}
}

// readMessages reads the jobs that are in queues. It returns the zero value when it has read them all.
func (s *Search) readMessages(ctx context.Context, c cursor) (cursor, error) {
	if !s.Filter.Wants(backend.JobScheduled, backend.JobWaiting, backend.JobRunning, backend.JobRetrying, backend.JobDead) {
		return cursor{}, nil
	}
	anywhere := len(s.deadLettersAnywhere()) > 0
	for _, name := range s.sources() {
		if name < c.Queue {
			continue
		}
		if name != c.Queue {
			c = cursor{Queue: name}
		}
		for !c.Live.Done {
			if s.isFull() {
				return c, nil
			}
			req := backend.JobSearch{Queue: name, Cursor: c.Live, Limit: s.limit - len(s.page.Jobs), Scan: min(s.budget, backend.MaxJobScan)}
			_, takesDead := s.DeadLetterQueues[name]
			req.DeadLetters = takesDead || anywhere
			found, err := s.ask(ctx, req)
			if err != nil {
				return c, err
			}
			for i := range found.Jobs {
				s.add(&found.Jobs[i])
			}
			c.Live = found.Cursor
		}
	}
	return cursor{}, nil
}
