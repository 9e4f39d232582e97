package offsite

import (
	"fmt"
	"log/slog"
	"sync"
	"time"

	"github.com/boursemq/bourse/internal/backend"
	"github.com/boursemq/bourse/internal/clock"
)

// status is what an Uploader tells other goroutines.
type status struct {
	system *clock.Keeper // fixed, like log
	log    *slog.Logger

	mu          sync.Mutex // guards the fields below; leaf lock
	behind      time.Time  // since when a restore would lack something; zero: it would not
	failure     string     // the last failure since the last link
	baseProblem string     // why the bucket lacks a base that is due, with the remedy
	ended       string     // why the uploads have ended before Close
}

// fallBehind records that there is something to upload.
func (s *status) fallBehind() {
	now := s.system.Time()
	s.mu.Lock()
	defer s.mu.Unlock()
	if s.behind.IsZero() {
		s.behind = now
	}
}

// catchUp records that the bucket has all that was written before a time, or with the zero time all that was written.
func (s *status) catchUp(to time.Time) {
	s.mu.Lock()
	defer s.mu.Unlock()
	s.behind = to
}

// noteFailure logs only the first failure of an outage.
func (s *status) noteFailure(err error) {
	if s.swapFailure(err.Error()) == "" {
		s.log.Warn("an upload to the bucket has failed, and is retried", "err", err.Error())
	}
}

func (s *status) noteSuccess() {
	if s.swapFailure("") != "" {
		s.log.Info("uploads to the bucket work again")
	}
}

func (s *status) swapFailure(failure string) (before string) {
	s.mu.Lock()
	defer s.mu.Unlock()
	before = s.failure
	s.failure = failure
	return before
}

func (s *status) noteBaseFailure(err error) {
	s.log.Error("no full backup was uploaded to the bucket", "err", err.Error())
	s.noteBase("no full backup can be uploaded to the bucket; remove the cause, and it is tried again: " + err.Error())
}

func (s *status) noteBase(problem string) {
	s.mu.Lock()
	defer s.mu.Unlock()
	s.baseProblem = problem
}

func (s *status) noteEnd(why string) {
	s.mu.Lock()
	defer s.mu.Unlock()
	s.ended = why
}

// The values of bourse.OffsiteStats.State.
const (
	stateOK       = "ok"
	stateBehind   = "behind"
	stateReplaced = "replaced"
	stateFailed   = "failed"
)

// Stats may be called at any time, and does not block.
func (u *Uploader) Stats() backend.OffsiteStats {
	s := &u.status
	now := s.system.Time()
	lapse := u.ownership.lapse()
	s.mu.Lock()
	defer s.mu.Unlock()
	out := backend.OffsiteStats{State: stateOK, Wait: u.opts.Wait}
	if !s.behind.IsZero() {
		out.Lag = now.Sub(s.behind)
	}
	switch {
	case u.ownership.Replaced():
		out.State = stateReplaced
		out.Problem, _ = u.ownership.probes()
	case s.ended != "":
		out.State = stateFailed
		out.Problem = "the uploads to the bucket have ended; remove the cause, then restart the process: " + s.ended
	case s.baseProblem != "":
		out.State = stateBehind
		out.Problem = s.baseProblem
	case out.Lag > problemLag+u.opts.Interval:
		out.State = stateBehind
		out.Problem = fmt.Sprintf("the bucket lacks the last %v; check the store and the network", out.Lag.Round(time.Second))
		if s.failure != "" {
			out.Problem += ": " + s.failure
		}
	case u.ownership.Lapsed():
		out.State = stateBehind
		out.Problem = lapse
	default:
		out.Problem = u.storeProblem()
		if out.Problem != "" {
			out.State = stateBehind
		}
	}
	return out
}

// Health says why the bucket keeps the broker from being ready, if it does. Probes are public, so that has no error of the Bucket. With
// replaced the log is expected to have failed, and only live says whether a restart helps.
func (u *Uploader) Health() (notReady string, replaced, live bool) {
	s := u.Stats()
	if s.State == stateFailed {
		return "the log has failed, and its uploads to the bucket have ended: remove the cause, then restart the process", false, false
	}
	notReady, live = u.ownership.probes()
	return notReady, s.State == stateReplaced, live
}

const progressEvery = 10 * time.Second

// progress logs how far a long transfer has come. One goroutine uses it.
type progress struct {
	client client
	text   string
	logged time.Time
	bytes  int64
}

func newProgress(c client, text string) *progress {
	return &progress{client: c, text: text, logged: c.system.Time()}
}

func (p *progress) add(bytes int) {
	p.bytes += int64(bytes)
	if now := p.client.system.Time(); now.Sub(p.logged) >= progressEvery {
		p.logged = now
		p.client.log.Info(p.text, "bytes", p.bytes)
	}
}
