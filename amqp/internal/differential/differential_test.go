//go:build ci || long

package differential

import (
	"flag"
	"fmt"
	"maps"
	"os"
	"regexp"
	"slices"
	"strings"
	"sync"
	"sync/atomic"
	"testing"

	"github.com/stretchr/testify/require"

	"github.com/boursemq/bourse/internal/test/rabbittest"
	"github.com/boursemq/bourse/internal/test/testenv"
)

var (
	sequences = flag.Int("sequences", 200, "the number of sequences; their seeds count up from BOURSE_TEST_SEED")
	shrinks   = flag.Int("shrink", 2, "the number of failing sequences to shrink")
)

// workers is the number of sequences that run at a time. Most of them wait for RabbitMQ.
const workers = 8

// The bounds of what a run may leave uncompared, in percent. They apply from boundedFrom sequences on.
const (
	maxUnstable = 5  // of the sequences
	minCompared = 65 // of the steps
	minComplete = 75 // of the sequences; the goal is 80, and 200 sequences scatter by 3
	boundedFrom = 100
)

func TestSameAsRabbitMQ(t *testing.T) {
	r := &rabbit{node: rabbittest.Start(t, true), workers: workers, restarted: make(chan struct{})}
	for _, s := range scripts() {
		t.Run(s.name, func(t *testing.T) {
			if d := onRabbitMQ(t, r, onBourse(t, s.sequence), true).difference; d != nil {
				t.Error(d)
			}
		})
	}
	first := testenv.Seed()
	var next, failures atomic.Int64
	var stats statistics
	var all sync.WaitGroup
	for range workers {
		all.Go(func() { // ends when no sequence is left
			defer r.leave()
			for i := next.Add(1) - 1; i < int64(*sequences); i = next.Add(1) - 1 {
				t.Run(fmt.Sprint("seed=", first+i), func(t *testing.T) {
					d := stats.judge(t, r, onBourse(t, drawn(first+i)))
					if d == nil {
						return
					}
					if failures.Add(1) <= int64(*shrinks) {
						d = shrink(t, r, d)
					}
					t.Errorf("replay: .ci/check amqp/differential SEED=%d AMQP_SEQUENCES=1\n%v", first+i, d)
				})
			}
		})
	}
	all.Wait()
	fmt.Printf("seeds %d to %d\n%v", first, first+int64(*sequences)-1, &stats)
	fmt.Printf("%d%% of the sequences were compared to their end\n", 100*stats.counts[complete]/max(*sequences, 1))
	if *sequences >= boundedFrom {
		require.GreaterOrEqual(t, 100*stats.counts[complete], minComplete**sequences, "rules end too many sequences early")
		require.LessOrEqual(t, 100*stats.counts[unstable], maxUnstable**sequences, "too many sequences prove nothing")
		require.GreaterOrEqual(t, 100*stats.counts[comparedSteps], minCompared*stats.counts[allSteps], "rules end too many sequences early")
	}
}

// The names of the statistics that have bounds.
const (
	unstable      = "sequences: a broker disagrees with itself"
	complete      = "sequences: the same to the end"
	allSteps      = "steps: drawn"
	comparedSteps = "steps: the same on both"
)

// judge runs steps on RabbitMQ, and returns a difference that no rule tolerates and that is not a matter of timing.
func (s *statistics) judge(t *testing.T, r *rabbit, steps []*step) *difference {
	s.add(allSteps, len(steps))
	result := onRabbitMQ(t, r, steps, false)
	d := result.difference
	if d != nil && d.rule == nil {
		d = onRabbitMQ(t, r, steps, true).difference
		if d == nil || d.rule != nil || !repeats(t, r, d) {
			s.add(unstable, 1)
			t.Logf("proves nothing, since step %d is not repeatable: %v", len(result.steps), &result.last().operation)
			return nil
		}
		s.add("sequences: DIFFERENT", 1)
		return d
	}
	if d == nil {
		s.add(complete, 1)
	} else {
		s.add("sequences: the same up to a tolerated difference", 1)
		s.add("rule ends a sequence: "+d.rule.name, 1)
		steps = steps[:len(d.steps)-1]
	}
	for _, name := range result.adjusted {
		s.add("rule adjusts a step: "+name, 1)
	}
	s.add(comparedSteps, len(steps))
	s.addSteps(steps)
	return nil
}

// repeats reports whether both brokers do the same again. Concurrent events may have another order in each run of either.
func repeats(t *testing.T, r *rabbit, d *difference) bool {
	again := onBourse(t, replay(d.steps))
	same := slices.EqualFunc(again, d.steps, func(a, b *step) bool { return slices.Equal(a.seen, b.seen) })
	if !same { // that excuses bourse only if its other result is right
		other := onRabbitMQ(t, r, again, true).difference
		if other == nil || other.rule != nil {
			return false
		}
	}
	return d.equal(onRabbitMQ(t, r, d.steps, true).difference)
}

// shrink removes steps for as long as a difference remains.
func shrink(t *testing.T, r *rabbit, d *difference) *difference {
	for n := len(d.steps) / 4; n > 0; n /= 2 {
		for end := len(d.steps) - 1; end >= n; end = min(end-n, len(d.steps)-1) {
			steps := onBourse(t, replay(slices.Delete(slices.Clone(d.steps), end-n, end)))
			shorter := onRabbitMQ(t, r, steps, false).difference
			if shorter != nil && shorter.rule == nil && shorter.equal(onRabbitMQ(t, r, steps, false).difference) {
				d = shorter
			}
		}
	}
	return d
}

func (d *difference) String() string {
	var b strings.Builder
	var previous observation
	for i, s := range d.steps {
		if !s.skipped {
			news := s.seen.filter(func(e event) bool { return e.kind != replied && (e.kind != counted || !slices.Contains(previous, e)) })
			fmt.Fprintf(&b, "%3d %v\n%v", i+1, &s.operation, news)
		}
		previous = s.seen
	}
	fmt.Fprintf(&b, "In the last step, only bourse shows\n%vand only RabbitMQ shows\n%v", d.bourse, d.rabbit)
	return b.String()
}

// statistics counts what the sequences have reached.
type statistics struct {
	mu     sync.Mutex
	counts map[string]int
}

func (s *statistics) add(name string, n int) {
	s.mu.Lock()
	defer s.mu.Unlock()
	if s.counts == nil {
		s.counts = map[string]int{}
	}
	s.counts[name] += n
}

var deathReason = regexp.MustCompile(`x-last-death-reason='(\w+)'`)

func (s *statistics) addSteps(steps []*step) {
	for _, step := range steps {
		s.add("operation: "+methodNames[step.ID], 1)
		for _, e := range step.seen {
			if e.kind != counted {
				s.add("outcome: "+e.kind, 1)
			}
			if e.redelivered {
				s.add("outcome: redelivery", 1)
			}
			if strings.Contains(e.headers, "x-delivery-count") {
				s.add("outcome: delivery with x-delivery-count", 1)
			}
			if reason := deathReason.FindStringSubmatch(e.headers); reason != nil {
				s.add("outcome: dead letter, "+reason[1], 1)
			}
		}
	}
}

func (s *statistics) String() string {
	var b strings.Builder
	for _, name := range slices.Sorted(maps.Keys(s.counts)) {
		fmt.Fprintf(&b, "%8d  %s\n", s.counts[name], name)
	}
	return b.String()
}

// This test needs no RabbitMQ, so it also keeps the generator and the client working between the runs of TestSameAsRabbitMQ.
func TestDrawReachesEveryOperation(t *testing.T) {
	var missing []string
	for _, name := range methodNames {
		missing = append(missing, "operation: "+name)
	}
	for _, name := range []string{
		delivered, returned, confirmed, nacked, "redelivery", "cancel notification", "dead letter, rejected", "dead letter, maxlen",
		"dead letter, expired",
		"channel.close 403", "channel.close 404", "channel.close 405", "channel.close 406",
	} {
		missing = append(missing, "outcome: "+name)
	}
	var stats statistics
	for seed := int64(1); seed <= 200 && len(missing) > 0; seed++ {
		stats.addSteps(onBourse(t, drawn(seed)))
		missing = slices.DeleteFunc(missing, func(name string) bool { return stats.counts[name] > 0 })
	}
	require.Empty(t, missing)
}

func TestEveryRuleIsInTheManual(t *testing.T) {
	manual, err := os.ReadFile("../../../docs/rabbitmq/differences.md")
	require.NoError(t, err)
	_, table, _ := strings.Cut(string(manual), "\n## Differences for AMQP clients\n")
	table, _, _ = strings.Cut(table, "\n## ")
	for _, r := range rules {
		require.True(t, strings.Contains(table, "\n| "+r.topic+" | "), "the rule %q names no row: %s", r.name, r.topic)
	}
}
