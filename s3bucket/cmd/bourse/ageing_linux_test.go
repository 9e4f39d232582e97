package main

// Goal: a service without a disk can be deployed for ever. Method: it is deployed under a steady load, and a fault follows each third
// deploy. No confirmed job may be lost. What an instance holds, its directory and the bucket must level off.

import (
	"context"
	"encoding/json"
	"flag"
	"fmt"
	"maps"
	"regexp"
	"slices"
	"strings"
	"syscall"
	"testing"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/boursemq/bourse"
	"github.com/boursemq/bourse/internal/test/levels"
)

var age = flag.Duration("age", 0, "for how long TestAgeing runs; 0: skip it")

// jobsOfInstance is how many jobs an instance confirms before it is replaced.
const jobsOfInstance = 500

// ageing is a service whose instances reach the store through a link that can break.
type ageing struct {
	*service
	owner   *process
	samples levels.Samples
}

func TestAgeing(t *testing.T) {
	if *age == 0 {
		t.Skip("it needs -age")
	}
	a := &ageing{service: newMachine(t).newService(t), samples: levels.Samples{}}
	a.options = []string{"-window=1m"}
	a.insertLink()
	a.owner = a.launch(busy)
	outage := func(d time.Duration) func() { return func() { a.breakLink(d, a.owner) } }
	faults := []func(){a.killOwner, outage(8 * time.Second), a.pauseOwner, outage(30 * time.Second)}
	rounds := 0
	for end := time.Now().Add(*age); time.Now().Before(end); rounds++ {
		for range 3 {
			a.sample()
			a.owner = a.deploy(a.owner, len(a.instances))
		}
		a.awaitLoad(a.owner)
		faults[rounds%len(faults)]()
	}
	a.awaitLoad(a.owner)
	a.finish(a.owner)
	report, err := a.samples.Judge()
	t.Logf("%d deploys and %d faults\n%s", 3*rounds, rounds, strings.Join(report, "\n"))
	require.NoError(t, err)
}

func (a *ageing) killOwner() {
	a.owner.stop(a.t, syscall.SIGKILL)
	a.replaceLost()
}

// pauseOwner lets the owner run again only when another instance has the bucket.
func (a *ageing) pauseOwner() {
	paused := a.owner
	require.NoError(a.t, paused.cmd.Process.Signal(syscall.SIGSTOP))
	a.replaceLost()
	require.NoError(a.t, paused.cmd.Process.Signal(syscall.SIGCONT))
	a.await(paused, 1, "taken over")
	_ = paused.cmd.Process.Signal(syscall.SIGTERM) // It may have ended by itself.
	a.status(paused)
}

func (a *ageing) replaceLost() {
	a.lost = append(a.lost, a.owner)
	a.owner = a.launch(busy)
	a.heirs = append(a.heirs, a.owner)
	a.awaitLoad(a.owner)
}

// holdings is what an instance prints at SIGUSR1.
type holdings struct {
	levels.Resources
	DirectoryKiB float64
	Objects      map[string]int // in the bucket, by the first part of their names
}

var holdingsLine = regexp.MustCompile(`(?m)^holds (.*)\n`)

func printHoldings(ctx context.Context, bucket bourse.Bucket, dir string) error {
	h := holdings{DirectoryKiB: levels.DirectoryKiB(dir), Objects: map[string]int{}}
	var err error
	h.Resources, err = levels.Own()
	if err != nil {
		return err
	}
	for name, err := range bucket.List(ctx, "") {
		if err != nil {
			return err
		}
		kind, _, _ := strings.Cut(name, "/")
		h.Objects[kind]++
	}
	text, err := json.Marshal(h)
	fmt.Printf("holds %s\n", text)
	return err
}

func (a *ageing) sample() {
	a.await(a.owner, jobsOfInstance, "job confirmed")
	require.NoError(a.t, a.owner.cmd.Process.Signal(syscall.SIGUSR1))
	a.await(a.owner, 1, "holds {")
	var h holdings
	require.NoError(a.t, json.Unmarshal([]byte(holdingsLine.FindStringSubmatch(a.owner.output())[1]), &h))
	a.t.Logf("%+v", h)
	a.samples.AddResources("instance", h.Resources, levels.Resources{HeapBytes: 1 << 20, Goroutines: 10, Files: 4})
	a.samples.Add(levels.Gauge{Name: "KiB on disk", Slack: 1024}, h.DirectoryKiB)
	for kind, slack := range objectSlack {
		a.samples.Add(levels.Gauge{Name: "objects in " + kind, Slack: slack}, float64(h.Objects[kind]))
	}
	require.Subset(a.t, slices.Collect(maps.Keys(objectSlack)), slices.Collect(maps.Keys(h.Objects)))
}

// objectSlack has each kind of object. It allows for one more base with the links that follow it, and for the renewals of one lease.
var objectSlack = map[string]float64{"base": 1, "log": 1024, "lease": 8, "probe": 0, "probes": 0}
