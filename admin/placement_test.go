package admin_test

// Goal: the API sets how many replicas queues have, shows where they are, and pauses their moves, also through a connection. Method: a
// made-up cluster.

import (
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"strings"
	"sync"
	"sync/atomic"
	"testing"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/boursemq/bourse"
	"github.com/boursemq/bourse/admin"
	"github.com/boursemq/bourse/engine"
	"github.com/boursemq/bourse/internal/logapi"
	"github.com/boursemq/bourse/internal/test/admintest"
	"github.com/boursemq/bourse/internal/test/enginetest"
	"github.com/boursemq/bourse/internal/test/remotetest"
	"github.com/boursemq/bourse/internal/test/resizetest"
	"github.com/boursemq/bourse/remote"
	"github.com/boursemq/bourse/storage"
)

// placer is a cluster of four nodes that stores every queue on every member until it is rebalanced.
type placer struct {
	*resizetest.Resizer
	replicas        atomic.Int32
	paused, stalled atomic.Bool
	groups          sync.Map // an in-memory engine for each Raft group
}

func (*placer) Placement() logapi.Placement   { return logapi.ShardPerQueue }
func (p *placer) Replicas() (usual, most int) { return int(p.replicas.Load()), 4 }

func (p *placer) Open(ctx context.Context, group uint64, m logapi.Machine) (logapi.Log, error) {
	e, err := bourse.NewLocalEngine("data", bourse.LocalOptions{FS: new(storage.MemFS), SegmentBytes: 1 << 20})
	if err != nil {
		return nil, err
	}
	p.groups.Store(group, e)
	return enginetest.NewMember(e).Open(ctx, 1, m)
}

func (p *placer) Close() error {
	err := p.Resizer.Close()
	for _, e := range p.groups.Range {
		err = errors.Join(err, e.(bourse.Engine).Close())
	}
	return err
}

func (p *placer) Hosts(uint64) ([]uint64, bool) {
	if p.replicas.Load() == 0 {
		return nil, false
	}
	return []uint64{1, 2, 3}, p.stalled.Load()
}

func (p *placer) Rebalance(_ context.Context, replicas int) error {
	p.replicas.Store(int32(replicas))
	return nil
}

func (p *placer) PauseMoves(_ context.Context, paused bool) error {
	p.paused.Store(paused)
	return nil
}

func (p *placer) Report() logapi.Report {
	r := p.Resizer.Report()
	r.Replicas = int(p.replicas.Load())
	r.MovesPaused = p.paused.Load()
	if r.Replicas > 0 {
		r.Members[0].Zone = "eu-1a"
		r.Members[0].Replicas = 2
		r.Moves = []engine.Move{
			{Group: 2, From: 3, To: 4, Reason: "rebuild", Text: "node 3 is down", Since: time.Date(2030, 1, 1, 0, 0, 0, 0, time.UTC)},
			{Group: 3, To: 4, Reason: "rebuild", Text: "too few"},
		}
	}
	return r
}

func newPlacedFixture(t *testing.T, ds ...bourse.Declaration) (*fixture, *placer) {
	cluster := &placer{Resizer: resizetest.New(t)}
	return newFixtureWith(t, bourse.Options{Engine: cluster}, ds...), cluster
}

func TestPlacingReplicas(t *testing.T) {
	changes := []string{`POST /cluster/rebalance {"replicas":3}`, "POST /cluster/moves/pause", "POST /cluster/moves/resume"}
	for _, way := range []string{"in this process", "through a connection"} {
		t.Run(way, func(t *testing.T) {
			f, cluster := newPlacedFixture(t, bourse.Queue{Name: "q"})
			if way == "through a connection" {
				noAdmin := remote.ServerOptions{Authorize: func(a remote.Access) bool { return a.Action != remote.Administer }}
				f.h = admin.Handler(remotetest.Dial(t, remotetest.Serve(t, f.b, noAdmin)), admin.Options{BehindLogin: true})
				for _, line := range changes {
					f.fails("denied", "", line)
				}
				f.b = remotetest.Dial(t, remotetest.Serve(t, f.b, remote.ServerOptions{}))
			}
			f.h = admin.Handler(f.b, admin.Options{BehindLogin: true, ReadOnly: true})
			for _, line := range changes {
				f.fails("read_only", "", line)
			}

			f.h = admin.Handler(f.b, admin.Options{BehindLogin: true})
			f.fails("invalid", "replicas", `POST /cluster/rebalance {"replicas":2}`)
			f.fails("invalid", "replicas", `POST /cluster/rebalance {}`)
			f.fails("invalid", "request", `POST /cluster/rebalance`)
			f.fails("invalid", "request", `POST /cluster/moves/pause {"paused":false}`)
			f.ok("GET /cluster").has(t, `{"replicas":0,"moves":[],"moves_paused":false,"stopped":[],"members.0.replicas":null}`)
			f.ok("GET /queues/q").has(t, `{"queue.nodes":null,"settings.replicas":null}`)

			f.ok(`POST /cluster/rebalance {"replicas":3}`)
			f.ok("POST /cluster/moves/pause")
			f.ok("GET /cluster").has(t, `{"replicas":3,"moves_paused":true,"stopped":[],
				"members.0.zone":"eu-1a","members.0.replicas":2,"members.1.zone":null,"members.1.replicas":0,"moves":[
				{"group":"2","from":"3","to":"4","reason":"rebuild","text":"node 3 is down","since":"2030-01-01T00:00:00Z"},
				{"group":"3","to":"4","reason":"rebuild","text":"too few"}]}`)
			f.ok("GET /queues?search=q").has(t, `{"queues.0.nodes":["1","2","3"],"queues.0.stale":null}`)
			f.ok("POST /cluster/moves/resume")
			cluster.stalled.Store(true)
			got := f.ok("GET /cluster")
			got.has(t, `{"moves_paused":false,"problems.0.kind":"no_majority"}`)
			require.Contains(t, got.at("stopped"), "q")
		})
	}
	f := newFixture(t)
	for _, line := range changes {
		f.fails("invalid", "options.engine", line)
	}
}

func TestPlacementMetrics(t *testing.T) {
	f, cluster := newPlacedFixture(t, bourse.Queue{Name: "q"})
	metrics := admin.Metrics(f.b)
	require.NotContains(t, admintest.Scrape(t, metrics).Text, "cluster_moves", "every member stores every queue")
	require.NoError(t, f.b.Rebalance(f.ctx, 3))
	admintest.ParseMetrics(t, admintest.Scrape(t, metrics).Text).Has(t, map[string]float64{
		"cluster_default_replicas": 3, "cluster_stopped_queues": 0, "cluster_moves_paused": 0, `cluster_moves{reason="rebuild"}`: 2,
		`cluster_member_replicas{node="1",zone="eu-1a"}`: 2, `cluster_member_replicas{node="2",zone=""}`: 0,
	})
	require.NoError(t, f.b.PauseMoves(f.ctx, true))
	cluster.stalled.Store(true)
	admintest.ParseMetrics(t, admintest.Scrape(t, metrics).Text).Has(t, map[string]float64{
		"cluster_stopped_queues": 2, "cluster_moves_paused": 1, // q and the parking queue
	})
}

func TestReplicasSetting(t *testing.T) {
	f, _ := newPlacedFixture(t, bourse.Queue{Name: "old"})
	f.ok(`PUT /queues/old {"replicas":4}`).has(t, `{"replicas":null}`) // the number of members
	f.ok(`PUT /queues/new {"replicas":4}`).has(t, `{"replicas":null}`)
	f.ok(`POST /cluster/rebalance {"replicas":3}`)
	f.ok(`PUT /queues/old {"replicas":3}`).has(t, `{"replicas":null}`)
	f.fails("precondition", "replicas", `PUT /queues/old {"replicas":1}`)

	f.fails("invalid", "replicas", `PUT /queues/q {"replicas":4}`)
	f.fails("invalid", "replicas", `PUT /queues/q {"replicas":5}`)
	for range 2 {
		f.ok(`PUT /queues/q {"replicas":3}`).has(t, `{"replicas":3}`)
	}
	f.ok(`PATCH /queues/q {"replicas":1}`).has(t, `{"replicas":1}`)
	f.ok(`PATCH /queues/q {"max_length":5}`).has(t, `{"replicas":1}`)
	f.fails("precondition", "replicas", `PUT /queues/q {"max_length":5,"replicas":3}`)
	f.ok(`PATCH /queues/q {"replicas":null}`).has(t, `{"replicas":null}`)
}

func TestReplicasInDefinitions(t *testing.T) {
	f, _ := newPlacedFixture(t, bourse.Queue{Name: "old"})
	var entries []string
	for name, size := range map[string]int{"old": 3, "one": 1, "even": 2, "many": 7} {
		entries = append(entries,
			fmt.Sprintf(`{"name":%q,"arguments":{"x-queue-type":"quorum","x-quorum-initial-group-size":%d}}`, name, size))
	}
	for range 2 {
		notes := fmt.Sprint(f.ok(`POST /definitions {"queues":[` + strings.Join(entries, ",") + `]}`))
		require.Contains(t, notes, "exists with the default number of replicas")
		require.Contains(t, notes, "imported as 3")
		require.NoError(t, f.b.CheckContext(f.ctx, bourse.Queue{Name: "old"}))
		require.NoError(t, f.b.CheckContext(f.ctx, admintest.AsImported(bourse.Queue{Name: "one", Replicas: 1},
			bourse.Queue{Name: "even", Replicas: 3}, bourse.Queue{Name: "many"})...))
	}

	classic := bourse.Queue{Name: "classic", Priorities: 2, Replicas: 3}
	require.NoError(t, f.b.Declare(f.ctx, classic))
	other := newFixture(t)
	other.ok("POST /definitions " + f.serve("GET /definitions").Body.String())
	require.NoError(t, other.b.CheckContext(f.ctx, classic, bourse.Queue{Name: "one", Replicas: 1, AckDeadline: bourse.MaxAckDeadline}))
}

// The totals of a stale queue may be zero. Their return must not look like traffic.
func TestStaleQueue(t *testing.T) {
	samples := []bourse.QueueStats{{Name: "q", Stale: true}, {Name: "q", Enqueued: 5000}, {Name: "q", Enqueued: 5050}}
	text, err := json.Marshal(object{"after": admin.QueueResponses(newFixture(t).b, samples...)})
	require.NoError(t, err)
	var o object
	require.NoError(t, json.Unmarshal(text, &o))
	o.has(t, `{"after.0.stale":true,"after.1.stale":null,"after.1.rates.published":0,"after.2.rates.published":10}`)
}
