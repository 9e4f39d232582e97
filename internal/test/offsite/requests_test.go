package offsite_test

// Goal: whatever answer a request gets, its call succeeds in the end or names the cause, and nothing is lost. Method: a life of hosts runs
// once without faults, which shows its requests. Then it runs again for each of them, with each bad answer, once and until a call fails.

import (
	"cmp"
	"errors"
	"fmt"
	"maps"
	"regexp"
	"slices"
	"strings"
	"sync"
	"testing"
	"time"

	"github.com/stretchr/testify/assert"
	"github.com/stretchr/testify/require"

	"github.com/boursemq/bourse"
	"github.com/boursemq/bourse/internal/test/buckettest"
	"github.com/boursemq/bourse/internal/test/testenv"
)

// badAnswer is a fault, and a pattern for the errors that name it.
type badAnswer struct {
	name  string
	fault buckettest.Fault
	cause string
}

const cutShort = "503|omits|is corrupt|returns only"

var badAnswers = []badAnswer{
	{"stalled", buckettest.Hangs, "no answer within|has not taken the last records within"},
	{"lost", buckettest.Fails, "503"},
	{"lost after its effect", buckettest.AnswerLost, "503"},
	{"late", buckettest.Late, "503"},
	{"repeated", buckettest.Repeated, "^$"},
	{"refused", buckettest.Denied, "403"},
	{"cut in half", buckettest.Halved, cutShort},
	{"cut to nothing", buckettest.Emptied, cutShort},
}

// requestKind identifies requests across runs, in which concurrent ones change places and names have other random parts.
type requestKind struct {
	step string
	op   buckettest.Op
	name string
}

const (
	aLink    = links + "#"
	maxAlike = 4 // how many requests of one kind get faults, unless they are for links
)

var variable = regexp.MustCompile(`[0-9a-f]*[0-9][0-9a-f]*`)

// life is brokers that start, upload and close on one store, of which one request has a bad answer.
type life struct {
	t       *testing.T
	target  requestKind
	nth     int // of the requests of that kind; 0: none
	answer  badAnswer
	lasting bool // all later requests for that name get it too, until a call has failed

	mu     sync.Mutex // guards the fields below
	step   string
	seen   map[requestKind]int
	hit    buckettest.Request
	healed bool
}

func (l *life) String() string {
	return fmt.Sprintf("request %d of %+v is %s, lasting: %t", l.nth, l.target, l.answer.name, l.lasting)
}

func (l *life) rule(r buckettest.Request) buckettest.Fate {
	l.mu.Lock()
	defer l.mu.Unlock()
	kind := requestKind{l.step, r.Op, variable.ReplaceAllString(r.Name, "#")}
	request := buckettest.Request{Op: r.Op, Name: kind.name}
	if strings.HasPrefix(r.Name, links) && r.Op != buckettest.List {
		kind.name = aLink
		request.Name = r.Name
	}
	l.seen[kind]++
	isTarget := kind == l.target && l.seen[kind] == l.nth
	if isTarget {
		l.hit = request
	}
	if !l.healed && (isTarget || l.lasting && request == l.hit) {
		return buckettest.Fate{Fault: l.answer.fault, Takes: roundTrip}
	}
	return buckettest.Fate{Takes: time.Millisecond}
}

func (l *life) heal() {
	l.mu.Lock()
	defer l.mu.Unlock()
	l.healed = true
}

// do makes a call. If that fails as it may, the fault ends, and the call must succeed, or again if that is not nil.
func (l *life) do(step string, call, again func() error) {
	l.mu.Lock()
	l.step = step
	mayFail := !l.healed && (l.lasting || l.answer.fault == buckettest.Denied)
	l.mu.Unlock()
	watchdog := time.AfterFunc(10*time.Minute, l.heal)
	err := call()
	isWaitedFor := l.target.op == buckettest.List && l.answer.fault == buckettest.Hangs // The store answers other requests.
	require.True(l.t, watchdog.Stop() || isWaitedFor, "%s does not end; %v", step, l)
	if err == nil {
		return
	}
	require.True(l.t, mayFail, "%s: %v; %v", step, err, l)
	require.Regexp(l.t, l.answer.cause, err.Error(), "%s; %v", step, l)
	require.ErrorIs(l.t, err, bourse.ErrStorage, "%s; %v", step, l)
	l.heal()
	if again == nil {
		again = call
	}
	require.NoError(l.t, again(), "%s after the fault; %v", step, l)
}

// awaitOK returns the problem of a broker that does not reach the state "ok" without a lag.
func (h *host) awaitOK() error {
	for pause := 100 * time.Millisecond; pause < 2*time.Minute; pause *= 2 {
		elapse(pause)
		if s := h.stats(); s.State == "ok" && s.Lag == 0 {
			return nil
		}
	}
	return fmt.Errorf("%w: %s", bourse.ErrStorage, h.stats().Problem)
}

// serve starts a broker, adds the last of jobs, and closes it.
func (l *life) serve(h *host, on string, jobs ...string) {
	l.do("the start on "+on, h.open, nil)
	var confirm func() error
	l.do("the upload on "+on, func() error {
		if confirm == nil {
			elapse(time.Second) // The job does not race with what the start has left to do.
			c := h.PublishAsync(ctx, job("kept", jobs[len(jobs)-1]))
			confirm = func() error { return c.Wait(ctx) }
		}
		if err := h.awaitOK(); err != nil {
			return err
		}
		return confirm()
	}, nil)
	require.Equal(l.t, jobs, h.jobs(), "%v", l)
	require.Equal(l.t, jobs, h.backedUp(), "in the state ok; %v", l)
	closeBroker := func() error {
		defer func() { h.Broker = nil }()
		return h.Close()
	}
	l.do("the Close on "+on, closeBroker, func() error {
		if err := h.open(); err != nil {
			return err
		}
		return errors.Join(h.awaitOK(), closeBroker())
	})
}

// run lives from a directory that has the job a, and has never had a bucket.
func (l *life) run(origin *host) {
	l.seen = map[requestKind]int{}
	connect := func(h *host) *host {
		h.bucket.SetRule(l.rule)
		return h
	}
	first := origin.another()
	first.disk = origin.copyOfDisk()
	first.bucket = buckettest.New()
	l.serve(connect(first), "a new bucket", "a", "b")

	reader := connect(first.another())
	l.do("the restore", func() error { return reader.restore(latest) }, nil)
	require.NoError(l.t, readDisk(reader.disk, func(b *bourse.Broker) error {
		ids, err := jobsIn(b, "kept")
		require.Equal(l.t, []string{"a", "b"}, ids, "%v", l)
		return err
	}))

	second := connect(first.another())
	l.serve(second, "an empty disk", "a", "b", "c")
	l.serve(second, "its own disk", "a", "b", "c", "d")
	require.Equal(l.t, []string{"a", "b", "c", "d"}, second.backedUp(), "%v", l)
}

func liveInBubble(t *testing.T, wait bool, l *life) {
	inBubble(t, wait, func(t *testing.T, h *host) {
		l.t = t
		h.tuning.PartBytes = 512
		h.withoutBucket(func() { h.send("a") })
		l.run(h)
		elapse(time.Second) // Late requests land.
	})
}

// The default size runs a sample of the lives, which the seed shifts.
func TestEveryRequestFails(t *testing.T) {
	every := testenv.Size(testenv.Quick(101, 17), 1)
	seed := testenv.Seed()
	next := int(seed % int64(every))
	for _, wait := range []bool{false, true} {
		sound := new(life)
		liveInBubble(t, wait, sound)
		kinds := slices.SortedFunc(maps.Keys(sound.seen), func(a, b requestKind) int { return cmp.Compare(fmt.Sprint(a), fmt.Sprint(b)) })
		var lives []*life
		for _, kind := range kinds {
			for nth := range sound.seen[kind] {
				if nth == maxAlike && kind.name != aLink {
					break
				}
				for _, answer := range badAnswers {
					lives = append(lives,
						&life{target: kind, nth: nth + 1, answer: answer}, &life{target: kind, nth: nth + 1, answer: answer, lasting: true})
				}
			}
		}
		ran, reached, failed := 0, 0, 0
		for _, l := range lives {
			next++
			if next%every != 0 || failed >= 10 {
				continue
			}
			if !t.Run(fmt.Sprint("wait=", wait, " ", l), func(t *testing.T) { liveInBubble(t, wait, l) }) {
				failed++
			}
			ran++
			if l.seen[l.target] >= l.nth {
				reached++
			}
		}
		t.Logf("wait=%t, seed %d: %d of %d lives have run, and %d have met their fault", wait, seed, ran, len(lives), reached)
		assert.Greater(t, reached, ran*9/10, "the lives do not repeat their requests")
	}
}
