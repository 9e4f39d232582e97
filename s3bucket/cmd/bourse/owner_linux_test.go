package main

// Goal: a service without a disk gets through overlapping deploys, outages, a job that ends its process, and a rollback. Method: real
// processes with the default lease start on empty directories. Their output is compared with the confirmed jobs at the end.

import (
	"flag"
	"fmt"
	"maps"
	"slices"
	"strings"
	"syscall"
	"testing"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/boursemq/bourse"
)

var deploys = flag.Int("deploys", 20, "the number of overlapping deploys of a service")

// finish replaces the last instance by one that runs the remaining jobs. Then each confirmed job must have run, and none twice.
func (s *service) finish(last *process) {
	drain := s.launch(drains)
	require.Zero(s.t, s.status(drain), drain.output())
	if !last.hasExited() { // A standby exits by itself after its successor.
		last.cmd.Process.Signal(syscall.SIGTERM)
	}
	s.status(last)

	confirmed, started, succeeded := s.count("confirmed"), s.count("started", s.lost...), s.count("succeeded")
	s.t.Logf("%d instances have confirmed %d jobs", len(s.instances), len(confirmed))
	maps.DeleteFunc(confirmed, func(id string, _ int) bool { return succeeded[id] > 0 })
	maps.DeleteFunc(started, func(_ string, n int) bool { return n == 1 })
	require.Empty(s.t, confirmed, "these jobs are lost")
	require.Empty(s.t, started, "these jobs have run more than once")
	require.Empty(s.t, s.count("retried", s.heirs...), "these jobs have a failure")
}

// deploy starts the next instance, and stops the old one. Platforms differ in whether they do that when the new one has started, or when it
// works, so the number n chooses.
func (s *service) deploy(old *process, n int) *process {
	next := s.launch(busy)
	s.await(next, 1, []string{"job succeeded", "waiting for the owner"}[n%2])
	old.stop(s.t, syscall.SIGTERM)
	require.Zero(s.t, s.status(old), "deploy %d:\n%s", n+1, jobEvent.ReplaceAllString(old.output(), ""))
	return next
}

func (m *machine) deployService(t *testing.T) {
	s := m.newService(t)
	old := s.launch(busy)
	for n := range *deploys {
		s.awaitLoad(old)
		old = s.deploy(old, n)
	}
	s.awaitLoad(old)
	s.finish(old)
}

// The old release stays as a standby, and must not take the bucket back.
func (m *machine) outlastOutages(t *testing.T) {
	s := m.newService(t)
	s.insertLink()
	old := s.launch(busy)
	s.awaitLoad(old)
	owner := s.launch(busy)
	s.awaitLoad(owner)
	for _, length := range []time.Duration{5 * time.Second, 7500 * time.Millisecond, 30 * time.Second} {
		s.breakLink(length, owner)
		s.await(owner, strings.Count(owner.output(), "job confirmed")+1500, "job confirmed") // That takes longer than a lease.
		require.False(t, old.hasExited(), jobEvent.ReplaceAllString(old.output(), ""))
	}
	old.stop(t, syscall.SIGTERM)
	s.finish(owner)
}

// The old instance must end by itself, so that any supervisor restarts it.
func (m *machine) rollBack(release mode) func(*testing.T) {
	return func(t *testing.T) {
		s := m.newService(t)
		old := s.launch(busy)
		s.awaitLoad(old)
		broken := s.launch(release)
		require.NotZero(t, s.status(broken))
		require.Contains(t, broken.output(), "the directory is restored")
		require.NotZero(t, s.status(old))
		require.Contains(t, old.output(), "restart this process to take it back")
		restarted := s.launch(busy)
		s.awaitLoad(restarted)
		s.finish(restarted)
	}
}

func (m *machine) containPoison(t *testing.T) {
	const (
		retries   = 1
		uncounted = 2 // The first crash may be charged to other jobs, or to none.
	)
	s := m.newService(t)
	options := []string{"-offsite", s.url, "-offsite-wait"}
	seed := m.serve(t, t.TempDir(), "127.0.0.1:0", options...)
	client := seed.dial(t)
	require.NoError(t, client.Declare(bounded(t), bourse.JobQueue("mail")))
	var sound []string
	for n := range 80 { // More jobs are ahead of the poison than the service has handlers.
		job := bourse.Message{ID: poisonID, MaxRetries: retries}
		if n != 40 {
			job = bourse.Message{ID: fmt.Sprint("sound-", n)}
			sound = append(sound, job.ID)
		}
		_, err := client.Enqueue(bounded(t), "mail", job)
		require.NoError(t, err)
	}
	client.Close()
	seed.stop(t, syscall.SIGTERM)

	for crashed := 1; ; crashed++ {
		p := s.launch(drains)
		if s.status(p) == 0 {
			break
		}
		require.Equal(t, crashStatus, s.status(p), p.output())
		require.LessOrEqual(t, crashed, 1+retries+uncounted, "the crashes do not count as failures of the poison")
	}
	t.Logf("the poison has ended %d processes", s.count("started")[poisonID])
	require.NotZero(t, s.count("started")[poisonID])
	require.ElementsMatch(t, sound, slices.Collect(maps.Keys(s.count("succeeded"))))

	client = m.serve(t, t.TempDir(), "127.0.0.1:0", options...).dial(t)
	defer client.Close()
	var dead []string
	for letter, err := range client.Browse(bounded(t), bourse.ParkingQueue, bourse.BrowseOptions{}) {
		require.NoError(t, err)
		dead = append(dead, letter.ID)
	}
	require.Equal(t, []string{poisonID}, dead)
}
