package deploys

import (
	"cmp"
	"flag"
	"fmt"
	"regexp"
	"slices"
	"strings"
	"sync"
	"testing"
	"time"

	"github.com/boursemq/bourse/internal/test/buckettest"
)

var wholeTimeline = flag.Bool("timeline", false, "print every event of each case")

const (
	shownViolations = 5
	shownEvents     = 90 // up to the first violation
	shownAfter      = 10
)

// timeline has the events and the violations of one case.
type timeline struct {
	begin time.Time

	mu         sync.Mutex // guards the fields below; leaf lock
	events     []event
	violations []event
	states     map[string]string
}

type event struct {
	at        time.Duration
	who, what string
	job       string // if set, the event is shown only beside a violation about this job
	request   string // the method and the folder of a request
}

func newTimeline() *timeline { return &timeline{begin: time.Now(), states: map[string]string{}} }

func (l *timeline) add(e event) {
	e.at = time.Since(l.begin)
	l.mu.Lock()
	defer l.mu.Unlock()
	l.events = append(l.events, e)
}

func (l *timeline) note(who, format string, args ...any) {
	l.add(event{who: who, what: fmt.Sprintf(format, args...)})
}

// noteChange ignores a state that differs from the last one only in its figures.
func (l *timeline) noteChange(who, verb, state string) {
	key := state
	if i := strings.IndexAny(state, "0123456789"); i >= 0 {
		key = state[:i]
	}
	l.mu.Lock()
	changed := l.states[who+verb] != key
	l.states[who+verb] = key
	l.mu.Unlock()
	if changed {
		l.note(who, "%s %s", verb, state)
	}
}

func (l *timeline) noteRequest(who string, r buckettest.Request) {
	if !strings.Contains(r.Name, "log/") {
		folder := r.Name[:strings.LastIndex(r.Name, "/")+1]
		l.add(event{who: who, what: string(r.Op) + " " + r.Name, request: string(r.Op) + " " + cmp.Or(folder, r.Name)})
	}
}

// violate fails the case. job may be empty.
func (l *timeline) violate(job, format string, args ...any) {
	e := event{at: time.Since(l.begin), who: "VIOLATION", what: fmt.Sprintf(format, args...), job: job}
	l.mu.Lock()
	defer l.mu.Unlock()
	if !slices.ContainsFunc(l.violations, func(v event) bool { return v.what == e.what }) {
		l.violations = append(l.violations, e)
		l.events = append(l.events, e)
	}
}

func (e event) String() string {
	return fmt.Sprintf("%8.2fs %-9s %.220s", e.at.Seconds(), e.who, strings.ReplaceAll(e.what, "\n", "; "))
}

func (l *timeline) report(t *testing.T) {
	l.mu.Lock()
	defer l.mu.Unlock()
	shown := l.violations[:min(len(l.violations), shownViolations)]
	if len(shown) > 0 {
		t.Errorf("%d violations:\n%s", len(l.violations), lines(shown))
	}
	if *wholeTimeline {
		t.Logf("timeline:\n%s", lines(l.events))
		return
	}
	if !t.Failed() {
		return
	}
	events := mergeRequests(slices.DeleteFunc(slices.Clone(l.events), func(e event) bool {
		return e.job != "" && !slices.ContainsFunc(shown, func(v event) bool { return v.job == e.job })
	}))
	end := len(events)
	if len(shown) > 0 {
		end = slices.Index(events, shown[0])
	}
	t.Logf("timeline (all of it with -timeline):\n%s", lines(events[max(end-shownEvents, 0):min(end+shownAfter, len(events))]))
}

// mergeRequests makes one event of the requests of each instance between two other events.
func mergeRequests(events []event) (merged []event) {
	for len(events) > 0 {
		n := slices.IndexFunc(events, func(e event) bool { return e.request == "" })
		if n == 0 {
			merged = append(merged, events[0])
			events = events[1:]
			continue
		}
		if n < 0 {
			n = len(events)
		}
		for rest := slices.Clone(events[:n]); len(rest) > 0; {
			who := rest[0].who
			merged = append(merged, summary(rest))
			rest = slices.DeleteFunc(rest, func(e event) bool { return e.who == who })
		}
		events = events[n:]
	}
	return merged
}

// summary counts the requests of the instance that has made the first one.
func summary(requests []event) event {
	sum := requests[0]
	var kinds []string
	var last time.Duration
	counts := map[string]int{}
	for _, e := range requests {
		if e.who != sum.who {
			continue
		}
		if counts[e.request] == 0 {
			kinds = append(kinds, e.request)
		}
		counts[e.request]++
		last = e.at
	}
	for i, kind := range kinds {
		kinds[i] = fmt.Sprint(counts[kind], "× ", kind)
	}
	sum.what = fmt.Sprintf("  %s, until %.2fs", strings.Join(kinds, ", "), last.Seconds())
	return sum
}

func lines(events []event) string {
	var text strings.Builder
	for _, e := range events {
		fmt.Fprintln(&text, e)
	}
	return text.String()
}

var dirAttribute = regexp.MustCompile(` dir=\S+`)

// logWriter adds the log of an instance to the timeline.
type logWriter struct{ in *instance }

func (w logWriter) Write(line []byte) (int, error) {
	if !w.in.hasEnded() {
		_, text, _ := strings.Cut(strings.TrimSpace(string(line)), " level=")
		w.in.w.line.noteChange(w.in.name, "logs", dirAttribute.ReplaceAllString(text, ""))
		if strings.Contains(text, "cannot be released") && strings.Contains(text, "no answer within 0s") {
			w.in.w.line.violate("", "%s blames the bucket for a request that it has cancelled itself", w.in.name)
		}
	}
	return len(line), nil
}
