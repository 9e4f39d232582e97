package pool

import (
	"time"

	"github.com/boursemq/bourse/internal/model"
)

// lookaheadSize decides how many jobs a pool fetches beyond its handlers. That is the lower of two numbers:
//
//   - What the handlers could finish in one commit: handlers × commit / the mean time of a job. Long jobs get no lookahead.
//   - What they have lately finished in three commits, less the free handlers, which need no lookahead. So the lookahead about doubles with
//     each commit while it is the bottleneck. Handlers that are stuck in long jobs add nothing to it, and a recall requeues no more than a
//     few jobs for each one that was handled.
//
// Only a finished job changes it, so an idle pool changes no window. The zero value means no lookahead.
type lookaheadSize struct {
	jobs int

	mean    float64 // the time of a job, in nanoseconds
	samples int     // how many jobs the mean spans

	since             model.Instant // the beginning of the current period
	current, previous period
}

// period counts what has happened during periodCommits commits.
type period struct {
	finished int
	free     int // the most handlers that were free at once
}

const (
	periodCommits  = 2
	longJobCommits = 2 // from this mean time on there is no lookahead
	minSamples     = 8
)

// finished counts a job that has taken the time took. commit is 0 if it is not known.
func (s *lookaheadSize) finished(now model.Instant, took, commit time.Duration, handlers, free int) {
	if commit <= 0 {
		*s = lookaheadSize{}
		return
	}
	// One job of an hour must not outweigh all short jobs of the next hour.
	took = min(max(took, 0), waitLimitCommits*commit)
	s.samples = min(s.samples+1, max(s.jobs, minSamples))
	s.mean += (float64(took) - s.mean) / float64(s.samples)

	if length := model.Instant(periodCommits * commit); now-s.since >= length {
		s.previous = s.current
		if now-s.since >= 2*length {
			s.previous = period{}
		}
		s.current = period{}
		s.since = now
	}
	s.current.finished++
	s.current.free = max(s.current.free, free)

	if s.mean > float64(longJobCommits*commit) {
		s.jobs = 0
		return
	}
	possible := min(float64(handlers)*float64(commit)/max(s.mean, 1)+0.5, model.MaxLookahead)
	finished := max(s.current.finished, s.previous.finished)
	proven := (3*finished+1)/periodCommits - max(s.current.free, s.previous.free)
	s.jobs = max(min(int(possible), proven), 0)
}
