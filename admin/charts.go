package admin

import (
	"iter"
	"slices"
	"time"
)

// chartRange is a span of time that the charts can show. A longer one has longer steps, which bounds the memory: the 216 points of all
// ranges take 6.75 KiB.
type chartRange struct {
	name   string
	step   time.Duration
	points int
}

// chartRanges begins with the default, whose step is one sample.
var chartRanges = [...]chartRange{{"5m", historyStep, 60}, {"1h", time.Minute, 60}, {"24h", 15 * time.Minute, 96}}

// chartAxis is the time axis of one range, which all lines share. A step consists of whole samples.
type chartAxis struct {
	ended   int           // the number of finished steps
	times   []time.Time   // the end times of the last chartRange.points steps
	elapsed time.Duration // the duration so far of the step that has the last sample
	open    bool          // that step is not finished
}

// advance adds a sample that covers the time elapsed.
func (a *chartAxis) advance(r chartRange, at time.Time, elapsed time.Duration) {
	if !a.open {
		a.elapsed = 0
	}
	a.elapsed += elapsed
	a.open = a.elapsed < r.step-historyStep/2
	if !a.open {
		a.ended++
		a.times = append(a.times[max(0, len(a.times)+1-r.points):], at)
	}
}

// chartCounts are numbers of messages: published, delivered, acked, failed, dead.
type chartCounts [5]uint64

// chartLine is the history of one queue, or of the broker, in one range. It has no point for a step in which nothing changed, so an idle
// queue takes almost no memory.
type chartLine struct {
	moved          chartCounts // the messages in the open step
	ready, unacked uint32      // the peaks of the open step: a mean would hide a short backlog
	points         []chartPoint
}

type chartPoint struct {
	step           int32      // from 1
	rates          [5]float32 // per second, in the order of chartCounts
	ready, unacked uint32
}

// add adds the sample by which a has just advanced.
func (l *chartLine) add(r chartRange, a *chartAxis, moved chartCounts, ready, unacked int) {
	for k, n := range moved {
		l.moved[k] += n
	}
	l.ready = max(l.ready, uint32(ready))
	l.unacked = max(l.unacked, uint32(unacked))
	if a.open {
		return
	}
	p, last := l.point(a.ended, a.elapsed), chartPoint{}
	if len(l.points) > 0 {
		last = l.points[len(l.points)-1]
	}
	*l = chartLine{points: l.points}
	// The point before the first visible step is kept, because it gives the backlog until the next point.
	if first := a.ended - r.points + 1; len(l.points) > 1 && int(l.points[1].step) <= first {
		l.points = slices.Delete(l.points, 0, 1)
		if len(l.points) == 1 {
			l.points = slices.Clone(l.points) // This frees the unused capacity.
		}
	}
	if p.rates == [5]float32{} && p.ready == last.ready && p.unacked == last.unacked {
		return
	}
	if len(l.points) == cap(l.points) { // append would allocate more than the range needs.
		l.points = append(make([]chartPoint, 0, min(2*len(l.points)+1, r.points)), l.points...)
	}
	l.points = append(l.points, p)
}

// point sums up the samples since the last step ended.
func (l *chartLine) point(step int, elapsed time.Duration) chartPoint {
	p := chartPoint{step: int32(step), ready: l.ready, unacked: l.unacked}
	for k, n := range l.moved {
		p.rates[k] = float32(float64(n) / elapsed.Seconds())
	}
	return p
}

// all yields a point for each step of a, oldest first. The last is the open step as of now, so that a long range is up to date too.
func (l *chartLine) all(a *chartAxis, now time.Time) iter.Seq2[time.Time, chartPoint] {
	return func(yield func(time.Time, chartPoint) bool) {
		var p chartPoint
		points := l.points
		for i, at := range a.times {
			step := a.ended - len(a.times) + 1 + i
			for len(points) > 0 && int(points[0].step) <= step {
				p = points[0]
				points = points[1:]
			}
			if int(p.step) != step {
				p.rates = [5]float32{}
			}
			if !yield(at, p) {
				return
			}
		}
		if a.open {
			yield(now, l.point(a.ended+1, a.elapsed))
		}
	}
}
