package features

import (
	"log/slog"
	"maps"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"testing"
	"testing/synctest"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/boursemq/bourse"
	"github.com/boursemq/bourse/engine"
	"github.com/boursemq/bourse/replicate/internal/clustermap"
	"github.com/boursemq/bourse/replicate/internal/datadir"
	"github.com/boursemq/bourse/replicate/internal/membership"
	"github.com/boursemq/bourse/replicate/internal/peers"
	"github.com/boursemq/bourse/replicate/internal/problems"
	"github.com/boursemq/bourse/replicate/internal/stopper"
	"github.com/boursemq/bourse/replicate/internal/test/testkit"
	"github.com/boursemq/bourse/replicate/internal/timing"
)

// Goal: the three steps of the package comment. Method: node 1 of three runs in virtual time, and the test plays the other two.

type fixture struct {
	*Negotiator
	t *testing.T
}

// start runs a negotiator that supports the baseline, and the features "a" and "b".
func start(t *testing.T, dir string) fixture { return startHolding(t, dir, false) }

func startHolding(t *testing.T, dir string, hold bool) fixture {
	views, log := new(peers.Table), slog.New(slog.DiscardHandler)
	n := New(Env{
		NodeID: 1, Dir: dir, Timing: timing.Timeouts{RTT: 50 * time.Millisecond}, Logger: log,
		Cluster: clustermap.New(1, "a:1", map[uint64]string{1: "a:1", 2: "b:1", 3: "c:1"}, views),
		Peers:   views, Problems: problems.NewList(log), Stopper: stopper.New(),
		Hold:      hold,
		Announce:  func() {},
		Shared:    func() bool { return true },
		Supported: func() []engine.Feature { return append(engine.Features()[:len(baseline)], "a", "b") },
	})
	require.NoError(t, n.Load())
	n.env.Stopper.Go(n.Run)
	t.Cleanup(func() {
		n.env.Stopper.Stop()
		n.env.Stopper.Wait()
	})
	return fixture{n, t}
}

// later returns the names that are not of the baseline.
func later[T ~string](all []T) []T {
	return slices.DeleteFunc(all, func(name T) bool {
		return slices.Contains(baseline, strings.TrimPrefix(string(name), peers.RequiredMark))
	})
}

// hear is hearOnly for a member that also has the baseline, and requires it.
func (f fixture) hear(node uint64, features ...string) *peers.Refusal {
	for _, name := range baseline {
		features = append(features, name, peers.RequiredMark+name)
	}
	return f.hearOnly(node, features...)
}

// hearOnly delivers the hello of a member, and waits until the negotiator has reacted.
func (f fixture) hearOnly(node uint64, features ...string) *peers.Refusal {
	why := f.JudgeFeatures(node, &peers.Hello{Features: features})
	f.env.Peers.Update(node, func(v *peers.View) { v.Contact = peers.Up })
	synctest.Wait()
	return why
}

func TestFeatureStartsWhenAllMembersRequireIt(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		f := start(t, t.TempDir())
		f.hear(2, "a", "b")
		f.hear(3, "a")
		require.Empty(t, later(f.Agree()))
		synctest.Wait()
		require.Equal(t, []string{"a", "b", "!a"}, later(f.Announced()))

		f.hear(2, "a", "b", "!a")
		require.Empty(t, later(f.Agree()), "node 3 has not stored the requirement")
		f.hear(3, "a", "!a")
		require.Equal(t, []engine.Feature{"a"}, later(f.Agree()))
		require.Equal(t, []uint64{3}, f.Lacking("b"))
		require.Equal(t, "old_release:3", testkit.ProblemWords(f.env.Problems.WithReported(1)))

		f.hear(3, "a", "b", "!a")
		require.Empty(t, f.env.Problems.All())
	})
}

func TestBaselineIsRequiredDespiteAHold(t *testing.T) {
	for name, file := range map[string]func(dir string) error{
		"no file":     func(string) error { return nil },
		"fewer names": func(dir string) error { return datadir.WriteFeatures(dir, baseline[:7]) },
		"corrupt": func(dir string) error {
			return os.WriteFile(filepath.Join(dir, datadir.FeaturesFile), []byte("any_node\n"), 0o600)
		},
	} {
		t.Run(name, func(t *testing.T) {
			synctest.Test(t, func(t *testing.T) {
				dir := t.TempDir()
				require.NoError(t, file(dir))
				f := startHolding(t, dir, true)
				require.Equal(t, peers.RefuseTooOld(3, "3"), f.hearOnly(3, baseline[:17]...))
				require.False(t, f.HasFeatures(3))
				require.Nil(t, f.hearOnly(2, append(slices.Clone(baseline), peers.HoldMark)...))
				require.Contains(t, f.env.Problems.All(),
					problems.Problem{Kind: problems.OldRelease, Node: 3, Text: peers.RefuseTooOld(3, "3").Text})

				stored, err := datadir.ReadFeatures(dir)
				require.NoError(t, err)
				require.Equal(t, strings.Fields("any_node job_rules clients delete_if workflows placement amqp timers flow_checks "+
					"lookahead durable sessions amqp_parity named_nodes tenants tagged_state outages resilience"), stored)
				for _, name := range stored {
					require.Subset(t, f.Announced(), []string{name, peers.RequiredMark + name})
				}
				require.Equal(t, []string{"a", "b", "hold"}, later(f.Announced()))
			})
		})
	}
}

func TestRefusalOfTheTransportIsNotReplaced(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		f := start(t, t.TempDir())
		f.env.Problems.Raise(problems.OldRelease, 3, "it sends no hello")
		f.env.Peers.Update(3, func(v *peers.View) { v.Contact = peers.Refused })
		synctest.Wait()
		require.Equal(t, []problems.Problem{{Kind: problems.OldRelease, Node: 3, Text: "it sends no hello"}}, f.env.Problems.All())
	})
}

func TestMemberThatIsDownBlocksAFeature(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		f := start(t, t.TempDir())
		f.hear(2, "a")
		f.hear(3, "a")
		f.env.Peers.Update(3, func(v *peers.View) { v.Contact = peers.Gone })
		f.Agree()
		require.Equal(t, []uint64{3}, f.Lacking("a"))
	})
}

func TestRolledBackMemberIsRefusedAfterARestart(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		f := start(t, t.TempDir())
		require.Nil(t, f.hear(3, "a"))
		require.Nil(t, f.hear(2, "a", "b", "!b"))
		require.False(t, f.HasFeatures(3), "it connected before the feature was required")

		f = start(t, f.env.Dir)
		require.NotNil(t, f.hear(3, "a"))
		require.Nil(t, f.hear(3, "a", "b"))
		require.EqualValues(t, 1, f.hear(2, "a", "b", "c", "!c").Node, "it is this node that is too old")
	})
}

func TestRequirementIsAnnouncedOnlyOnceItIsStored(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		dir := filepath.Join(t.TempDir(), "missing")
		f := start(t, dir)
		f.hear(2, "a", "!a")
		require.Equal(t, []string{"a", "b"}, later(f.Announced()))
		require.NoError(t, os.Mkdir(dir, 0o700))
		testkit.Passes(2 * time.Second)
		require.Equal(t, []string{"a", "b", "!a"}, later(f.Announced()))
	})
}

func TestLoadRefusesTheDirectoryOfANewerRelease(t *testing.T) {
	dir := t.TempDir()
	require.NoError(t, datadir.WriteFeatures(dir, []string{"of_the_future"}))
	require.ErrorIs(t, New(Env{Dir: dir}).Load(), bourse.ErrForeignDir)
}

func TestHoldOfAnotherMemberBlocksOnlyNewFeatures(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		f := start(t, t.TempDir())
		f.hear(2, "a", "b", "!a")
		f.hear(3, "a", "b", "hold", "!a")
		require.Equal(t, []engine.Feature{"a"}, later(f.Agree()))
		synctest.Wait()
		require.Equal(t, []string{"a", "b", "!a"}, later(f.Announced()))
		require.Empty(t, f.Lacking("a"))
		require.Equal(t, []uint64{3}, f.Lacking("b"))
		require.Equal(t, []problems.Problem{{Kind: problems.OldRelease, Text: "new features are held (b), so that the cluster can roll " +
			"back. To start them, upgrade all members and restart these without Config.HoldFeatures (-hold-features): node 3"}},
			f.env.Problems.All())

		require.Nil(t, f.hear(2, "a", "!a"), "node 2 has rolled back")
		require.Len(t, f.env.Problems.All(), 1, "nobody is told to upgrade it")

		f.hear(2, "a", "b", "!a")
		f.hear(3, "a", "b", "!a")
		f.Agree()
		synctest.Wait()
		require.Equal(t, []string{"a", "b", "!a", "!b"}, later(f.Announced()))
		require.Empty(t, f.env.Problems.All())
	})
}

func TestOwnHoldBlocksFeaturesUntilAnotherMemberRequiresThem(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		f := startHolding(t, t.TempDir(), true)
		f.hear(2, "a", "b")
		f.hear(3, "a", "b")
		require.Empty(t, later(f.Agree()))
		synctest.Wait()
		require.Equal(t, []string{"a", "b", "hold"}, later(f.Announced()))
		require.Equal(t, []uint64{1}, f.Lacking("a"))

		require.Nil(t, f.hear(2, "a", "b", "!a", "!b"), "the hold has come too late")
		f.hear(3, "a", "b", "!a", "!b")
		require.Equal(t, []engine.Feature{"a", "b"}, later(f.Agree()))
		require.Empty(t, f.env.Problems.All())
	})
}

func TestNewClusterIgnoresAHold(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		f := startHolding(t, t.TempDir(), true)
		f.hear(2, "a", "b", "hold")
		f.hear(3, "a", "b", "hold")
		f.Found(t.Context())
		require.Equal(t, []string{"a", "b", "hold", "!a", "!b"}, later(f.Announced()))
	})
}

func TestFeaturesOfAFormerMemberAreForgotten(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		f := start(t, t.TempDir())
		f.hear(2, "a")
		f.hear(3, "a")
		members := map[uint64]string{1: "a:1", 2: "b:1", 4: "d:1"}
		f.env.Cluster.SetTable(membership.First(9, members, members, 3))
		f.hear(4, "b")
		require.Equal(t, []uint64{2, 4}, slices.Sorted(maps.Keys(f.heard)))
	})
}
