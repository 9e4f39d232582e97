package admin_test

// Goal: the API shows the message groups of a queue, changes exactly the group that a request names, and tells a GroupID only to those who
// may read the queue. Method: requests to a broker with a stopped clock, also through a connection. TestGuards covers the read-only mode
// and CSRF.

import (
	"fmt"
	"net/http"
	"net/url"
	"strings"
	"testing"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/boursemq/bourse"
	"github.com/boursemq/bourse/admin"
	"github.com/boursemq/bourse/internal/test/admintest"
	"github.com/boursemq/bourse/remote"
)

// tenantFixture has a backlog of ten in the queue "q": six of acme, which is full, two of globex, one of initech, and one without a group.
func tenantFixture(t *testing.T, shards int) *fixture {
	f := newFixture(t, bourse.Queue{Name: "q", GroupMaxMessages: 6, Shards: shards}, bourse.Queue{Name: "plain"})
	f.sendMany("q", 5, bourse.Message{GroupID: "acme"})
	f.clock.Advance(time.Minute)
	f.send("q", bourse.Message{GroupID: "acme", Delay: time.Hour}, bourse.Message{GroupID: "initech"}, bourse.Message{})
	f.sendMany("q", 2, bourse.Message{GroupID: "globex"})
	return f
}

func TestGroups(t *testing.T) {
	for name, open := range map[string]func(*testing.T) *fixture{
		"local":   func(t *testing.T) *fixture { return tenantFixture(t, 0) },
		"sharded": func(t *testing.T) *fixture { return tenantFixture(t, 3) },
		"remote":  func(t *testing.T) *fixture { return tenantFixture(t, 0).dialled(remote.ServerOptions{}) },
	} {
		t.Run(name, func(t *testing.T) {
			f := open(t)
			largest := f.ok("GET /queues/q/groups")
			require.Equal(t, "acme globex initech", largest.column("groups", "group_id"))
			largest.has(t, `{"groups.1.full":false,"groups.0":{"group_id":"acme","backlog":6,"share":0.6,"ready":5,"delayed":1,"unacked":0,
				"oldest_ms":60000,"paused":false,"full":true}}`)
			require.Equal(t, "acme globex", f.ok("GET /queues/q/groups?limit=2").column("groups", "group_id"))
			f.ok("GET /queues/plain/groups").has(t, `{"groups":[]}`)
			f.ok("GET /queues/q/group?group_id=nobody").has(t, `{"group_id":"nobody","backlog":0,"share":0}`)

			f.ok("POST /queues/q/group/pause?group_id=globex")
			f.ok("POST /queues/q/group/pause?group_id=empty")
			f.ok(`PUT /queues/q/group/limits?group_id=acme {"concurrency":-1,"rate":{"deliveries":5,"per_ms":"1m","burst":2}}`)
			limited := f.ok("GET /queues/q/group?group_id=acme")
			limited.has(t, `{"limits":{"concurrency":-1,"rate":{"deliveries":5,"per_ms":60000,"burst":2}}}`)
			f.ok("GET /queues/q/groups").has(t, `{"groups.0.limits.concurrency":-1,"groups.0.paused":false,"groups.1.paused":true}`)
			f.ok("GET /queues/q").has(t, `{"queue.groups":3,"queue.paused_groups":2,"queue.paused_ready":2,"queue.paused":false}`)
			require.Equal(t, "q", f.ok("GET /queues?problem=paused_groups").column("queues", "name"))
			overview := f.ok("GET /overview")
			require.Contains(t, overview.column("problems", "text"), `Queue "q" has 2 paused groups`)
			overview.has(t, `{"problem_counts.paused_groups":1}`)

			page := f.ok("GET /queues/q/groups/configured?limit=2")
			require.Equal(t, "acme empty", page.column("groups", "group_id"))
			page = f.ok("GET /queues/q/groups/configured?limit=1&after=" + page.text("next"))
			page.has(t, `{"groups.0.group_id":"globex","groups.0.backlog":2,"next":null}`)
			f.ok("GET /queues/q/groups/configured?limit=1000").has(t, `{"groups.2.group_id":"globex","next":null}`)

			f.ok("POST /queues/q/group/resume?group_id=globex")
			f.ok("POST /queues/q/group/resume?group_id=empty")
			f.ok("PUT /queues/q/group/limits?group_id=acme {}")
			f.ok("GET /queues/q/groups/configured").has(t, `{"groups":[]}`)
			f.ok("GET /queues?problem=paused_groups").has(t, `{"total":0}`)
		})
	}
}

func TestAnyGroupID(t *testing.T) {
	f := newFixture(t, bourse.Queue{Name: "q"})
	longest := strings.Repeat("é", 127) + "x"
	for _, id := range []string{"a/b", "..", ".", "-", "%", "%2F", " ", "a b+c", "?#&=;", "configured", "<b>é\u202e", longest} {
		f.send("q", bourse.Message{GroupID: id})
		query := "?group_id=" + url.QueryEscape(id)
		f.ok("POST /queues/q/group/pause" + query)
		configured, err := f.b.ConfiguredGroups(f.ctx, "q", "", 10)
		require.NoError(t, err)
		require.Len(t, configured, 1)
		require.Equal(t, id, configured[0].ID)
		require.False(t, f.stats("q").Paused)
		f.ok("GET /queues/q/group"+query).has(t, `{"backlog":1,"paused":true}`)
		require.Equal(t, id, f.ok("GET /queues/q/messages"+query).column("messages", "group_id"))
		f.ok("POST /queues/q/group/resume" + query)
	}
}

func TestBadGroupRequests(t *testing.T) {
	f := tenantFixture(t, 0)
	tooLong := strings.Repeat("x", bourse.MaxNameBytes+1)
	f.fails("invalid", "group_id", "POST /queues/q/group/pause?group_id=%1B")
	for _, route := range []string{"GET /queues/q/group%s", "POST /queues/q/group/pause%s", "POST /queues/q/group/resume%s",
		`PUT /queues/q/group/limits%s {"concurrency":1}`} {
		for _, query := range []string{"", "?group_id=", "?group_id=a&group_id=b", "?group_id=%FF", "?group_id=" + tooLong} {
			f.fails("invalid", "group_id", fmt.Sprintf(route, query))
		}
		f.fails("invalid", "group", fmt.Sprintf(route, "?group=acme"))
		f.fails("not_found", "", strings.Replace(fmt.Sprintf(route, "?group_id=acme"), "/q/", "/missing/", 1))
	}
	f.fails("invalid", "group_id", "POST /queues/q/pause?group_id=acme")
	f.fails("invalid", "request", `POST /queues/q/pause {"group_id":"acme"}`)
	for field, body := range map[string]string{
		"request": "", "concurrency": `{"concurrency":-2}`, "rate.per_ms": `{"rate":{"per_ms":5}}`, "paused": `{"paused":true}`,
		"rate.deliveries": `{"rate":{"deliveries":-2}}`,
	} {
		f.fails("invalid", field, "PUT /queues/q/group/limits?group_id=acme "+body)
	}
	for _, list := range []string{"groups", "groups/configured"} {
		f.fails("invalid", "limit", "GET /queues/q/"+list+"?limit=1001")
		f.fails("not_found", "", "GET /queues/missing/"+list)
	}
	require.False(t, f.stats("q").Paused)
	f.ok("GET /queues/q/groups/configured").has(t, `{"groups":[]}`)
}

func TestGroupIDsNeedThePermissionToRead(t *testing.T) {
	f := tenantFixture(t, 0)
	require.NoError(t, f.b.PauseGroup(f.ctx, "q", "acme"))
	open := f.h
	f.h = http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		open.ServeHTTP(w, admin.WithView(r, admin.View{Reads: func(queue string) bool { return queue == "plain" }}))
	})
	for _, path := range []string{"/overview", "/queues", "/queues/q", "/definitions"} {
		require.NotContains(t, fmt.Sprint(f.ok("GET "+path)), "acme", path)
	}
	for _, path := range []string{"groups", "groups/configured", "group?group_id=acme"} {
		f.fails("denied", "", "GET /queues/q/"+path)
		f.ok("GET /queues/plain/" + path)
	}
	f.fails("read_only", "", "POST /queues/plain/group/pause?group_id=acme")

	near := f.dialled(remote.ServerOptions{Authorize: func(a remote.Access) bool { return a.Action != remote.Configure }})
	near.fails("denied", "", "POST /queues/q/group/resume?group_id=acme")
	near.fails("denied", "", "PUT /queues/q/group/limits?group_id=acme {}")
}

func TestGroupMetrics(t *testing.T) {
	f := tenantFixture(t, 0)
	require.NoError(t, f.b.Declare(f.ctx, bourse.Queue{Name: "x1"}, bourse.Queue{Name: "x2"}, bourse.Queue{Name: "quiet"}))
	f.sendMany("x1", 2, bourse.Message{GroupID: "acme"})
	f.sendMany("x2", 3, bourse.Message{GroupID: "acme"})
	require.NoError(t, f.b.PauseGroup(f.ctx, "quiet", "acme"))
	h, err := admin.MetricsWith(f.b, admin.MetricsOptions{Prefixes: []string{"q", "plain"}})
	require.NoError(t, err)
	s := admintest.Scrape(t, h)
	s.Has(t, map[string]float64{
		`queue_groups{queue="q"}`: 3, `queue_largest_group_backlog{queue="q"}`: 6, `queue_groups_paused{queue="q"}`: 0,
		`queue_groups{queue="quiet"}`: 0, `queue_groups_paused{queue="quiet"}`: 1,
		`queue_groups{queue="bourse.other"}`: 2, `queue_largest_group_backlog{queue="bourse.other"}`: 3,
	})
	require.NotContains(t, s.Series, `queue_groups{queue="plain"}`)
	require.NotContains(t, s.Text, "acme")
}
