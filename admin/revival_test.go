package admin_test

// Goal: the HTTP API shows the plan of a revival, and carries out only that plan. Method: a made-up cluster, also through a connection.

import (
	"context"
	"sync/atomic"
	"testing"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/boursemq/bourse"
	"github.com/boursemq/bourse/admin"
	"github.com/boursemq/bourse/engine"
	"github.com/boursemq/bourse/internal/test/remotetest"
	"github.com/boursemq/bourse/internal/test/resizetest"
	"github.com/boursemq/bourse/remote"
)

// reviver is a placer whose groups can all be revived from node 1.
type reviver struct {
	*placer
	revived atomic.Int32
}

func (*reviver) PlanRevival(_ context.Context, group uint64) (engine.GroupRevival, error) {
	contents := engine.ReplicaContents{
		LastActive: time.Date(2030, 1, 1, 0, 0, 0, 0, time.UTC),
		Queues:     []engine.RevivedQueue{{Name: "q", Ready: 4, Unacked: 2}, {Name: "deleted", Ready: 1}},
	}
	return engine.GroupRevival{Group: group, ID: "abc", Survivor: 1, Missing: []uint64{2, 3}, ReplicaContents: contents, KnownLost: 7}, nil
}

func (r *reviver) Revive(_ context.Context, plans map[uint64]string) error {
	for _, id := range plans {
		if id != "abc" {
			return engine.Invalid("plan", "is out of date")
		}
	}
	r.revived.Add(int32(len(plans)))
	return nil
}

func newRevivalFixture(t *testing.T) (*fixture, *reviver) {
	cluster := &reviver{placer: &placer{Resizer: resizetest.New(t)}}
	cluster.replicas.Store(3)
	return newFixtureWith(t, bourse.Options{Engine: cluster}, bourse.Queue{Name: "q"}), cluster
}

func TestRevival(t *testing.T) {
	f, cluster := newRevivalFixture(t)
	local := f.b
	noAdmin := remote.ServerOptions{Authorize: func(a remote.Access) bool { return a.Action != remote.Administer }}
	f.h = admin.Handler(remotetest.Dial(t, remotetest.Serve(t, local, noAdmin)), admin.Options{BehindLogin: true})
	f.fails("denied", "", "GET /queues/q/revival")
	f.fails("denied", "", `POST /queues/q/revival {"plan":"3-abc"}`)

	for i, b := range []*bourse.Broker{local, remotetest.Dial(t, remotetest.Serve(t, local, remote.ServerOptions{}))} {
		f.h = admin.Handler(b, admin.Options{BehindLogin: true, ReadOnly: true})
		got := f.ok("GET /queues/q/revival")
		got.has(t, `{"groups.0.survivor":"1","groups.0.missing":["2","3"],"groups.0.known_lost":7,
			"groups.0.last_active":"2030-01-01T00:00:00Z","groups.0.queues":[{"name":"q","ready":4,"unacked":2,"delayed":0,"dying":0}]}`)
		require.Contains(t, got.at("report.2"), "confirmed after 2030-01-01T00:00:00Z")
		require.Contains(t, got.at("report.2"), "at least 7")
		plan, _ := got.at("plan").(string)
		revive := `POST /queues/q/revival {"plan":"` + plan + `"}`
		f.fails("read_only", "", revive)

		f.h = admin.Handler(b, admin.Options{BehindLogin: true})
		f.fails("not_found", "", "GET /queues/other/revival")
		f.fails("invalid", "plan", `POST /queues/q/revival {}`)
		f.fails("invalid", "plan", `POST /queues/q/revival {"plan":"999-abc"}`)
		f.fails("invalid", "plan", `POST /queues/q/revival {"plan":"`+plan+`0"}`)
		require.EqualValues(t, i, cluster.revived.Load())
		f.ok(revive)
		require.EqualValues(t, i+1, cluster.revived.Load())
	}
}
