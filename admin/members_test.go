package admin_test

// Goal: the API changes the members of a cluster, and it and the metrics show the progress, also through a connection. Method: a made-up
// cluster.

import (
	"strings"
	"testing"

	"github.com/stretchr/testify/require"

	"github.com/boursemq/bourse"
	"github.com/boursemq/bourse/admin"
	"github.com/boursemq/bourse/engine"
	"github.com/boursemq/bourse/internal/test/admintest"
	"github.com/boursemq/bourse/internal/test/remotetest"
	"github.com/boursemq/bourse/internal/test/resizetest"
	"github.com/boursemq/bourse/remote"
)

func TestChangingMembers(t *testing.T) {
	for _, way := range []string{"in this process", "through a connection"} {
		t.Run(way, func(t *testing.T) {
			cluster := resizetest.New(t)
			f := newFixtureWith(t, bourse.Options{Engine: cluster})
			if way == "through a connection" {
				f.b = remotetest.Dial(t, remotetest.Serve(t, f.b, remote.ServerOptions{}))
			}
			f.h = admin.Handler(f.b, admin.Options{BehindLogin: true, ReadOnly: true})
			f.fails("read_only", "", "DELETE /cluster/members/3")
			f.fails("read_only", "", "DELETE /cluster/members/3/removal")
			f.fails("read_only", "", `PUT /cluster/voters {"voters":5}`)

			f.h = admin.Handler(f.b, admin.Options{BehindLogin: true})
			f.fails("unsafe_change", "", "DELETE /cluster/members/2").
				has(t, `{"error.message":"remove node 2: the change would cost the majority: node 3 is down"}`)
			f.fails("not_found", "", "DELETE /cluster/members/9")
			f.fails("invalid", "id", "DELETE /cluster/members/node3:7000")
			f.fails("invalid", "request", `DELETE /cluster/members/3 {"dry_run":true}`)
			f.fails("invalid", "voters", `PUT /cluster/voters {"voters":4}`)
			f.fails("invalid", "voters", `PUT /cluster/voters {}`)
			f.fails("invalid", "request", `PUT /cluster/voters`)
			f.ok("GET /cluster").has(t, `{"voters":3,"members.2.role":"voter","members.2.change":null,"members.3.role":"spare"}`)

			f.ok("GET /cluster").has(t, `{"removal_warnings.3":null,"removal_warnings.4":"without node 4 the cluster has 3 voters `+
				`(not running: node 3), and stops if one more fails. Start what is not running first to avoid that"}`)

			f.ok(`PUT /cluster/voters {"voters":5}`)
			f.ok("DELETE /cluster/members/3")
			f.ok("GET /cluster").has(t, `{"voters":5,"members.2.change":"being removed: 0 of 2 Raft groups done"}`)
			metrics := admin.Metrics(f.b)
			admintest.ParseMetrics(t, admintest.Scrape(t, metrics).Text).Has(t, map[string]float64{
				"cluster_voters": 3, "cluster_spares": 1, "cluster_voters_wanted": 5,
				`cluster_member_voter{node="3"}`: 1, `cluster_member_voter{node="4"}`: 0,
				`cluster_member_changing{node="3"}`: 1, `cluster_member_changing{node="4"}`: 0,
			})

			f.ok("GET /cluster").has(t, `{"members.2.stage":"leaving","advice.0":"3 voters and 1 spare; 5 wanted: start 2 more nodes"}`)
			f.ok("DELETE /cluster/members/3/removal")
			require.Empty(t, cluster.Report().Members[2].Stage)
			cluster.SetStage(3, engine.StageRemoving)
			f.fails("removal_final", "", "DELETE /cluster/members/3/removal")
			f.fails("not_found", "", "DELETE /cluster/members/9/removal")

			cluster.Drop(3)
			require.Equal(t, "1 2 4", f.ok("GET /cluster").column("members", "node"))
			require.False(t, strings.Contains(admintest.Scrape(t, metrics).Text, `node="3"`), "a series of a removed member")
		})
	}
}

func TestSingleProcessHasNoMembers(t *testing.T) {
	f := newFixture(t)
	f.fails("invalid", "options.engine", "DELETE /cluster/members/1")
	f.fails("invalid", "options.engine", `PUT /cluster/voters {"voters":3}`)
}
