package bootstrap

import (
	"errors"
	"fmt"
	"log/slog"
	"os"
	"path/filepath"
	"testing"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/boursemq/bourse"
	"github.com/boursemq/bourse/replicate/internal/clustermap"
	"github.com/boursemq/bourse/replicate/internal/datadir"
	"github.com/boursemq/bourse/replicate/internal/features"
	"github.com/boursemq/bourse/replicate/internal/fencing"
	"github.com/boursemq/bourse/replicate/internal/flowcontrol"
	"github.com/boursemq/bourse/replicate/internal/group"
	"github.com/boursemq/bourse/replicate/internal/identity"
	"github.com/boursemq/bourse/replicate/internal/membership"
	"github.com/boursemq/bourse/replicate/internal/peers"
	"github.com/boursemq/bourse/replicate/internal/problems"
	"github.com/boursemq/bourse/replicate/internal/rafthost"
	"github.com/boursemq/bourse/replicate/internal/stopper"
	"github.com/boursemq/bourse/replicate/internal/test/testkit"
	"github.com/boursemq/bourse/replicate/internal/timing"
	"github.com/boursemq/bourse/replicate/internal/transport"
)

// Goal: Dragonboat does not start on data that must not vote, and the operator is told why. Method: node 1 of three starts in virtual
// time, on a network in memory on which no other member runs.

var three = map[uint64]string{1: "127.0.0.1:7001", 2: "127.0.0.1:7002", 3: "127.0.0.1:7003"}

// newStarter returns a starter, and the channel that receives each call of Env.Exit.
func newStarter(t *testing.T, dir string) (*Starter, chan error) {
	views, log, exits := new(peers.Table), slog.New(slog.DiscardHandler), make(chan error, 10)
	env := Env{
		NodeID: 1, Address: three[1], Dir: dir, Members: three, Timing: timing.Timeouts{RTT: 50 * time.Millisecond}, Logger: log,
		Cluster: clustermap.New(1, three[1], three, views), Peers: views, Problems: problems.NewList(log), Stopper: stopper.New(),
		Features: features.New(features.Env{Dir: dir}), Groups: group.NewRegistry(group.Env{}),
		Admits: func() bool { return false },
		Exit:   func(err error) { exits <- err },
	}
	env.Followers = flowcontrol.New(env.Timing.RTT)
	env.Host = rafthost.New(1, env.Cluster)
	env.Identity = fencing.New(fencing.Env{NodeID: 1, Dir: dir, Cluster: env.Cluster, Peers: views, Announce: func() {}})
	network := testkit.NetworkOf(t)
	env.Transport = transport.New(transport.Env{
		NodeID: 1, Address: three[1], Dir: dir, Timing: env.Timing, Logger: log, TLS: transport.TLS{InsecureLoopback: true},
		Cluster: env.Cluster, Peers: views, Problems: env.Problems, Followers: env.Followers, Gate: env.Identity,
		Network: transport.Network{Listen: network.Listen, Dial: network.Dial},
	})
	env.HostConfig.Expert.TransportFactory = env.Transport
	s := New(env)
	t.Cleanup(func() {
		env.Stopper.Stop()
		env.Stopper.Wait()
		s.Release()
	})
	return s, exits
}

// run starts the node, and returns its problems after it has waited long enough to report them.
func run(t *testing.T, s *Starter) []problems.Problem {
	require.NoError(t, s.Start())
	s.env.Stopper.Go(s.Run)
	testkit.Passes(2 * s.env.Timing.Forming())
	require.False(t, s.env.Host.Running())
	return s.env.Problems.All()
}

func TestEmptyNodeWaitsAndNoticesDeletedFiles(t *testing.T) {
	testkit.Simulate(t, func(t *testing.T) {
		s, exits := newStarter(t, t.TempDir())
		require.Contains(t, fmt.Sprint(run(t, s)), "it needs 2 of the 3 members")
		require.Empty(t, exits)
		if err := os.Remove(filepath.Join(s.env.Dir, datadir.IdentityFile)); err != nil {
			t.Skip("this system cannot delete an open file:", err)
		}
		testkit.Passes(4 * tickInterval)
		require.Len(t, exits, 1)
		require.ErrorContains(t, <-exits, "was deleted")
	})
}

func TestCorruptDataNeverVotesAgain(t *testing.T) {
	testkit.Simulate(t, func(t *testing.T) {
		dir := t.TempDir()
		s, exits := newStarter(t, dir)
		s.env.KeepDamaged = true
		s.HandleCorruption(errors.New("a bad checksum"))
		require.Empty(t, exits)
		s.env.KeepDamaged = false
		s.HandleCorruption(errors.New("a bad checksum"))
		require.Len(t, exits, 1)

		s, _ = newStarter(t, dir)
		s.env.NoRejoin = true
		require.ErrorIs(t, s.Start(), datadir.ErrCorrupt)

		s, _ = newStarter(t, dir)
		require.Contains(t, fmt.Sprint(run(t, s)), "a bad checksum. It keeps its data, and cannot rejoin")
	})
}

func TestRemovedNodeDoesNotStart(t *testing.T) {
	testkit.Simulate(t, func(t *testing.T) {
		for replaced, want := range map[bool]error{false: datadir.ErrRemoved, true: ErrReplaced} {
			s, _ := newStarter(t, t.TempDir())
			s.env.NoRejoin = true
			s.env.Cluster.SetTable(tableWithout(1, replaced))
			require.ErrorIs(t, s.Start(), want)
		}
	})
}

// tableWithout returns the table of a cluster that has removed a node.
func tableWithout(node uint64, replaced bool) *membership.Table {
	left := map[uint64]string{2: three[2]}
	table := membership.First(9, left, left, 1)
	table.Gone = []membership.Gone{{Node: node, Replaced: replaced}}
	return table
}

func TestLocateKeepsTheIDUnlessTheNodeWasReplaced(t *testing.T) {
	for _, replaced := range []bool{false, true} {
		env := LocateEnv{Dir: t.TempDir(), Address: three[1], Logger: slog.New(slog.DiscardHandler)}
		file := datadir.NewIdentityStore(env.Dir)
		require.NoError(t, file.Write(identity.Record{Node: 1, Phase: identity.Member, Cluster: 9}))
		file.Close()
		require.NoError(t, datadir.Members{Node: 1, Table: tableWithout(1, replaced)}.Write(env.Dir))
		_, err := Locate(env)
		require.ErrorIs(t, err, bourse.ErrForeignDir, "a start with Config.Members")

		env.Joins = true
		env.NoRejoin = true
		at, err := Locate(env)
		require.NoError(t, err)
		require.Equal(t, replaced, at.NodeID != 1)
		require.Equal(t, replaced, at.File.Table == nil)
		require.Equal(t, replaced, datadir.Exists(env.Dir, datadir.RejoinFolder, datadir.IdentityFile), "the old data is kept")
	}
}
