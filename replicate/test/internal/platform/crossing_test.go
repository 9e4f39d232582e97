// Package platform tests that the instances of an application may come and go. They run the program of docs/cluster/start.md, and the test
// plays their platform, which knows only signals and probes.
package platform

// Goal: whatever a platform does, and however it does it, the oracle in oracle_test.go holds. Method: the lists below are crossed, in
// virtual time. The seed draws the pauses, the random orders and the instance that is killed.
//
// The cases do not run in parallel, because Dragonboat's warnings go to the node that was started last in the process.

import (
	"flag"
	"fmt"
	"slices"
	"testing"
	"time"

	"github.com/boursemq/bourse"
	"github.com/boursemq/bourse/internal/test/testenv"
	"github.com/boursemq/bourse/replicate/internal/test/testkit"
)

var nth = flag.Int("nth", 0, "run every nth case of TestPlatform, from one that the seed chooses; 0 runs a few small ones")

// action is what a platform does.
type action struct {
	name     string
	sizes    []int // the numbers of instances, one after the other
	renews   bool  // each instance is succeeded by a new one
	machines bool  // its successor has to wait for a new machine
}

var actions = []action{
	{name: "scale-3-5-3", sizes: []int{3, 5, 3}},
	{name: "scale-3-7-4-6-3", sizes: []int{3, 7, 4, 6, 3}},
	{name: "scale-3-20-3", sizes: []int{3, 20, 3}},
	{name: "deploy-3", sizes: []int{3}, renews: true},
	{name: "deploy-5", sizes: []int{5}, renews: true},
	{name: "replace-3", sizes: []int{3}, renews: true, machines: true},
	{name: "replace-5", sizes: []int{5}, renews: true, machines: true},
}

// pace is how many instances a platform changes at a time.
type pace string

const (
	// oneByOne waits for each exit, and for each new instance to be ready.
	oneByOne pace = "one-by-one"
	// surge starts a further instance before it stops one, and does not wait for an exit. It scales by one instance each second.
	surge pace = "surge"
	// atOnce stops all that must go, and then starts all that are missing.
	atOnce pace = "at-once"
)

// order is which instance a platform stops first.
type order string

const (
	oldest   order = "oldest"
	newest   order = "newest"
	anyOrder order = "any"
)

// inheritance is what an instance gets from the one that it succeeds.
type inheritance string

const (
	nameAndVolume inheritance = "name-and-volume"
	nameOnly      inheritance = "name"
	nothing       inheritance = "nothing"
)

// script is one case.
type script struct {
	action
	pace     pace
	first    order
	inherits inheritance
}

func (s script) String() string {
	return fmt.Sprintf("%s,%s,%s,%s", s.name, s.pace, s.first, s.inherits)
}

// isException reports whether the oracle cannot hold for a case: voters without volumes that stop at once take all copies with them.
func (s script) isException() bool {
	return s.renews && s.pace == atOnce && s.inherits != nameAndVolume
}

// smallCases run without the flag -nth.
var smallCases = []string{
	"scale-3-5-3,at-once,oldest,nothing",
	"deploy-3,one-by-one,newest,name",
}

func allScripts() (all []script) {
	for _, what := range actions {
		for _, how := range []pace{oneByOne, surge, atOnce} {
			for _, first := range []order{oldest, newest, anyOrder} {
				for _, inherits := range []inheritance{nameAndVolume, nameOnly, nothing} {
					all = append(all, script{action: what, pace: how, first: first, inherits: inherits})
				}
			}
		}
	}
	return all
}

func TestPlatform(t *testing.T) {
	seed := testenv.Seed()
	for i, s := range allScripts() {
		chosen := slices.Contains(testenv.Sample(t, 2, smallCases), s.String())
		if *nth > 0 {
			chosen = (seed+int64(i))%int64(*nth) == 0
		}
		if !chosen || s.isException() {
			continue
		}
		t.Run(s.String(), func(t *testing.T) {
			testkit.InBubble(t, func(t *testing.T) { s.play(newPlatform(t, s, seed, newOracle(t))) })
			if t.Failed() {
				t.Logf("repeat it with: BOURSE_TEST_SEED=%d go test ./test/internal/platform -nth 1 -run '%s$'", seed, t.Name())
			}
		})
	}
}

// Each Work waits for its handlers, so the instances call Shutdown seconds apart, and the voters first. Those must neither take the
// majority away from the last acks, nor hand over to spares that are about to stop.
func TestStopOfAllWithRunningJobs(t *testing.T) {
	for _, size := range []int{3, 5} {
		testkit.InBubble(t, func(t *testing.T) {
			s := script{action: action{sizes: []int{expect}}, pace: atOnce, inherits: nameAndVolume}
			p := newPlatform(t, s, 1, newOracle(t))
			p.install()
			p.oracle.setLoad(false)
			p.scale(size)
			time.Sleep(time.Second)
			for i := range 2 * size {
				_, err := p.running[0].broker().Enqueue(t.Context(), "mail", bourse.Message{Body: fmt.Append(nil, 5*i)})
				testkit.Check(t).OK(err)
			}
			time.Sleep(100 * time.Millisecond)
			for _, in := range p.inOrder() {
				p.terminate(in, false)
			}
			p.awaitExits()
			if p.oracle.hasNoted("hands over") {
				t.Errorf("one of %d instances has handed over", size)
			}
		})
	}
}

func (s script) play(p *platform) {
	p.install()
	for _, size := range s.sizes[1:] {
		p.pause()
		p.scale(size)
	}
	if s.renews {
		p.pause()
		p.renew()
	}
	p.awaitExits()

	p.oracle.note("the last change is over")
	time.Sleep(time.Minute)
	p.oracle.checkRedundancy(p.running)
	p.killOne()
	time.Sleep(2 * publishTimeout)
	p.oracle.checkMessages(p.running)
}
