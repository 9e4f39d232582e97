package admin_test

import (
	"testing"

	"github.com/boursemq/bourse"
	"github.com/boursemq/bourse/admin"
	"github.com/boursemq/bourse/internal/test/admintest"
	"github.com/boursemq/bourse/internal/test/resizetest"
)

// Goal: the API and the metrics give the names of nodes beside their ids, and a member can be removed by its name. Method: a fake cluster.

func TestNamesOfMembers(t *testing.T) {
	cluster := resizetest.New(t)
	cluster.SetNames("box~1", "box~2", "web-3")
	f := newFixtureWith(t, bourse.Options{Engine: cluster})
	f.ok("GET /cluster").has(t, `{"members.0.name":"box~1","members.2.name":"web-3","members.3.name":null,"nodes.0.name":"box~1"}`)
	f.ok("GET /queues/"+bourse.ParkingQueue).has(t, `{"queue.leader":"1","queue.leader_name":"box~1"}`)
	admintest.ParseMetrics(t, admintest.Scrape(t, admin.Metrics(f.b)).Text).Has(t, map[string]float64{
		`cluster_member_info{node="3",name="web-3"}`: 1, `cluster_member_info{node="4",name="4"}`: 1,
	})
	f.fails("invalid", "node", "DELETE /cluster/members/box").
		has(t, `{"error.message":"node: \"box\" is the name of several members; use one of box~1, box~2"}`)
	f.fails("not_found", "", "DELETE /cluster/members/web-9")
	f.fails("unsafe_change", "", "DELETE /cluster/members/box~2").
		has(t, `{"error.message":"remove node box~2: the change would cost the majority: node 3 is down"}`)
	f.ok("DELETE /cluster/members/web-3")
	f.ok("GET /cluster").has(t, `{"members.2.change":"being removed: 0 of 2 Raft groups done"}`)
}
