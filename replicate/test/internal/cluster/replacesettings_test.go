package cluster

import (
	"context"
	"errors"
	"maps"
	"strings"
	"testing"
	"time"

	"github.com/boursemq/bourse"
	"github.com/boursemq/bourse/replicate"
)

// refusalOf starts a node and its broker, closes both, and returns why one of them did not open.
func refusalOf(t *testing.T, cfg replicate.Config) error {
	t.Helper()
	n, err := replicate.Start(cfg)
	if err != nil {
		return err
	}
	defer func() { _ = n.Close() }()
	ctx, cancel := context.WithTimeout(t.Context(), 10*time.Second) // of virtual time
	defer cancel()
	b, err := bourse.NewBroker(ctx, bourse.Options{Engine: n})
	if err != nil {
		return err
	}
	return b.Close()
}

// A replaced node joins its Raft groups, so Dragonboat has no list of members that it could compare with the settings.
func TestOtherSettingsAfterReplace(t *testing.T) { simulate(t, testOtherSettingsAfterReplace) }

func testOtherSettingsAfterReplace(t *testing.T) {
	c := newCluster(t)
	l := newBacklog(t, c)
	l.add(0, 5)
	good := c.cfgs[2]
	good.Dir = dataDir(t)
	more, fewer, renamed := good, good, good
	more.Members = maps.Clone(good.Members)
	more.Members[4] = freeAddress(t)
	fewer.Members = map[uint64]string{3: good.RaftAddress}
	renamed.Cluster = "other"
	refusesAll := func(when string) {
		t.Helper()
		for _, wrong := range []struct {
			cfg  replicate.Config
			want string
		}{
			{renamed, "Config.Cluster is not the name"},
			{more, "the ids [1 2 3 4], but the cluster in this directory was formed with the ids [1 2 3]"},
			{fewer, "the ids [3], but the cluster in this directory was formed with the ids [1 2 3]"},
		} {
			err := refusalOf(t, wrong.cfg)
			if !errors.Is(err, bourse.ErrForeignDir) || !strings.Contains(err.Error(), wrong.want) {
				t.Errorf("%s: %v, want %q", when, err, wrong.want)
			}
		}
	}

	l.stop(2)
	c.cfgs[2] = good
	l.ok(replicate.Replace(ctxOf(t), c.cfgs[2]))
	refusesAll("before the first start")
	l.ok(l.resume())
	l.verifyAt(2)
	l.stop(2)
	refusesAll("after it has caught up")

	l.ok(l.resume())
	l.verifyAt(2)
	l.ok(l.b.at(2).Declare(ctxOf(t), bourse.Queue{Name: "new"}))
	l.put(to("new"), "a")
	l.drain("new", "a")
}
