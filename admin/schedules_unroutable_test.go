package admin_test

// Goal: an operator sees a schedule that reaches no queue before its first run, and no longer once it is corrected. Method: the problem
// list, the route of the schedule and a scrape, under a TestClock.

import (
	"testing"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/boursemq/bourse"
	"github.com/boursemq/bourse/admin"
	"github.com/boursemq/bourse/internal/test/admintest"
)

func TestUnroutableScheduleIsShown(t *testing.T) {
	s := bourse.Schedule{Name: "s", Every: time.Hour, Message: bourse.Message{Exchange: "mial"}}
	f := newFixture(t, bourse.Queue{Name: "mail"}, s)
	metrics := func(unroutable, dropped float64) {
		t.Helper()
		admintest.Scrape(t, admin.Metrics(f.b)).Has(t, map[string]float64{
			`schedule_unroutable{schedule="s"}`: unroutable, `schedule_dropped_runs{schedule="s"}`: dropped,
		})
	}
	metrics(1, 0)
	f.ok("GET /overview").has(t, `{"problems":[{"kind":"schedule_unroutable","severity":"error","schedule":"s",
		"text":"Schedule \"s\" reaches no queue: exchange \"mial\": no such exchange."}]}`)
	f.ok("GET /schedules/s").has(t, `{"no_route":"exchange \"mial\": no such exchange"}`)

	f.clock.Advance(2 * time.Hour)
	metrics(1, 2)
	f.ok("GET /overview").has(t, `{"problems.0.count":2}`)

	s.Message = bourse.Message{RoutingKey: "mail"}
	require.NoError(t, f.b.Update(f.ctx, s))
	metrics(0, 2)
	f.ok("GET /overview").has(t, `{"problems":[]}`)
}

func TestPublishToAMissingQueue(t *testing.T) {
	f := newFixture(t)
	const job = `{"routing_key":"mial","body":"1","headers":{"bourse.kind":"n"}`
	f.fails("not_found", "", "POST /publish "+job+`}`)
	f.fails("not_found", "", `POST /publish {"routing_key":"mial","body":"1"}`)
	f.ok(`POST /publish {"routing_key":"mial","body":"1","delivery_mode":"transient"}`)
	f.fails("unroutable", "", "POST /publish "+job+`,"mandatory":true}`)
}
