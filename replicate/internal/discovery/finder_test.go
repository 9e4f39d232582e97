package discovery

import (
	"context"
	"errors"
	"log/slog"
	"net/netip"
	"os"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/boursemq/bourse"
	"github.com/boursemq/bourse/replicate/internal/clustermap"
	"github.com/boursemq/bourse/replicate/internal/datadir"
	"github.com/boursemq/bourse/replicate/internal/membership"
	"github.com/boursemq/bourse/replicate/internal/peers"
	"github.com/boursemq/bourse/replicate/internal/stopper"
	"github.com/boursemq/bourse/replicate/internal/test/testkit"
	"github.com/boursemq/bourse/replicate/internal/timing"
	"github.com/boursemq/bourse/replicate/internal/transport"
)

// Goal: a node forms, joins and watches its cluster as the package comment says. Method: node 1 runs against a fake network, in which
// the test decides what each address replies.

const self, second = "127.0.0.1:1", "127.0.0.1:2"

// fixture is the Transport and the Tables of its Finder.
type fixture struct {
	*Finder
	replies  map[string]transport.Reply // by address; nothing answers at any other
	names    map[string][]netip.Addr
	refusals atomic.Int32
}

func newFixture(t *testing.T, join ...string) *fixture {
	f, views := &fixture{replies: map[string]transport.Reply{}}, new(peers.Table)
	f.Finder = New(Env{
		NodeID: 1, Address: self, Join: join, Dir: t.TempDir(), Timing: timing.Timeouts{RTT: 50 * time.Millisecond},
		Logger:  slog.New(slog.DiscardHandler),
		Cluster: clustermap.New(1, self, map[uint64]string{1: self}, views), Peers: views, Stopper: stopper.New(),
		Transport: f, Tables: f,
	})
	f.env.Arbiter = NewArbiter(ArbiterEnv{
		Cluster: f.env.Cluster, ClusterID: func() uint64 { return 9 }, Serves: func() bool { return true },
	})
	f.env.Cluster.SetSeeker(&membership.Seeker{Node: 1, Address: self, Expect: 2})
	return f
}

func (f *fixture) Call(_ context.Context, address string, c transport.Call) (r transport.Reply, err error) {
	r, ok := f.replies[address]
	if !ok {
		return r, errors.New("no answer")
	}
	if c.Apply != 0 {
		r.Table, err = r.Table.Admit(1, self)
	}
	return r, err
}

func (f *fixture) Resolve(host string) ([]netip.Addr, error) { return f.names[host], nil }
func (f *fixture) MayDial(string) bool                       { return true }
func (f *fixture) NoteSighting(uint64, string)               {}
func (f *fixture) Sighted(func(uint64) bool) []string        { return nil }
func (f *fixture) PingInterval() time.Duration               { return time.Second }
func (f *fixture) ReportRefusal(*peers.Refusal, uint64)      { f.refusals.Add(1) }
func (f *fixture) Adopt(*membership.Table)                   {}

func (f *fixture) Install(table *membership.Table) error {
	f.env.Cluster.SetTable(table)
	return nil
}

// seekerAt makes an empty node answer at an address.
func (f *fixture) seekerAt(address string, node uint64, promise *membership.Proposal) {
	seeker := &membership.Seeker{Node: node, Address: address, Expect: 2, Promise: promise}
	f.replies[address] = transport.Reply{Node: node, Address: address, Seeker: seeker}
}

// memberAt makes the only member of a cluster answer at an address.
func (f *fixture) memberAt(address string, node, cluster uint64) {
	only := map[uint64]string{node: address}
	f.replies[address] = transport.Reply{Node: node, Address: address, Table: membership.First(cluster, only, only, 1)}
}

// round runs one round of a node that began to look long ago, and returns what the node waits for.
func (f *fixture) round(t *testing.T) string {
	waits, err := f.FormOrJoin(t.Context(), time.Time{})
	require.NoError(t, err)
	return waits
}

// inBubble keeps the timeouts of a survey from expiring on a slow machine.
func inBubble(t *testing.T, join []string, test func(*testing.T, *fixture)) {
	synctest.Test(t, func(t *testing.T) { test(t, newFixture(t, join...)) })
}

func TestClusterFormsOnlyWhenEveryAddressAnswers(t *testing.T) {
	const third = "127.0.0.1:3"
	inBubble(t, []string{second, third}, func(t *testing.T, f *fixture) {
		f.seekerAt(second, 2, nil)
		require.Contains(t, f.round(t), third+" does not answer")
		require.Nil(t, f.env.Cluster.Seeker().Promise)

		f.seekerAt(third, 3, nil)
		require.Empty(t, f.round(t))
		promise := f.env.Cluster.Seeker().Promise
		file, err := datadir.ReadMembers(f.env.Dir)
		require.NoError(t, err)
		require.Equal(t, promise, file.Promise)

		f.seekerAt(second, 2, promise)
		require.Contains(t, f.round(t), "agreeing")
		f.seekerAt(third, 3, promise)
		require.Empty(t, f.round(t))
		require.Equal(t, promise.Cluster, f.env.Cluster.Table().Cluster)
	})
}

func TestPromiseThatCannotBeStoredIsNotAnnounced(t *testing.T) {
	inBubble(t, []string{second}, func(t *testing.T, f *fixture) {
		f.seekerAt(second, 2, nil)
		require.NoError(t, os.Remove(f.env.Dir))
		_, err := f.FormOrJoin(t.Context(), time.Time{})
		require.Error(t, err)
		require.Nil(t, f.env.Cluster.Seeker().Promise)
	})
}

func TestOneAddressFamilyOfANameIsEnough(t *testing.T) {
	inBubble(t, []string{"nodes.test:2"}, func(t *testing.T, f *fixture) {
		f.seekerAt(second, 2, nil)
		require.Contains(t, f.round(t), "does not resolve")
		f.names = map[string][]netip.Addr{"nodes.test": {netip.IPv6Loopback(), netip.MustParseAddr("127.0.0.1")}}
		require.Empty(t, f.round(t))
	})
}

func TestNodeJoinsUnlessJoinLeadsToTwoClusters(t *testing.T) {
	const third = "127.0.0.1:3"
	inBubble(t, []string{second, third}, func(t *testing.T, f *fixture) {
		f.memberAt(second, 2, 8)
		f.memberAt(third, 3, 9)
		require.Contains(t, f.round(t), "different clusters")
		require.Nil(t, f.env.Cluster.Table())

		delete(f.replies, third) // joining needs no answer from every address
		require.Empty(t, f.round(t))
		require.Len(t, f.env.Cluster.Table().Members, 2)
	})
}

func TestMemberNoticesASecondCluster(t *testing.T) {
	inBubble(t, []string{second}, func(t *testing.T, f *fixture) {
		f.env.Cluster.SetSeeker(nil)
		f.seekerAt(second, 2, nil)
		require.NoError(t, f.FirstSurvey()())
		f.memberAt(second, 2, 8)
		require.ErrorIs(t, f.FirstSurvey()(), bourse.ErrForeignDir)

		f.env.Cluster.SetTable(membership.First(9, f.env.Cluster.Members(), f.env.Cluster.Members(), 1))
		f.env.Stopper.Go(func() { f.Watch(f.env.Stopper.Context()) })
		testkit.Passes(f.env.Timing.Election() * 3 / 2)
		f.env.Stopper.Stop()
		f.env.Stopper.Wait()
		require.EqualValues(t, 1, f.refusals.Load())
	})
}

// A cluster that counted its long pauses as breaks would yield to a careless restore.
func TestPauseBetweenSurveysIsNoBreakInService(t *testing.T) {
	inBubble(t, nil, func(t *testing.T, f *fixture) {
		members := map[uint64]string{}
		for i := range uint64(membership.MaxNodes) {
			members[i+1] = membership.NameOf(i + 1)
		}
		table := membership.First(9, members, members, 3)
		table.Replicas = 3
		f.env.Cluster.SetSeeker(nil)
		f.env.Cluster.SetTable(table)
		f.env.Stopper.Go(func() { f.Watch(f.env.Stopper.Context()) })
		testkit.Passes(time.Minute)
		since := f.env.Arbiter.Standing().Since
		testkit.Passes(5 * time.Minute)
		f.env.Stopper.Stop()
		f.env.Stopper.Wait()
		require.NotZero(t, since)
		require.Equal(t, since, f.env.Arbiter.Standing().Since)
	})
}
