package cli

// Goal: what names a job by its ID, in the CLI or in a request of the web UI, does not read the backlog.
// Method: a server on a broker that counts its reads.

import (
	"bytes"
	"fmt"
	"net/http"
	"net/http/httptest"
	"strings"
	"testing"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/boursemq/bourse"
	"github.com/boursemq/bourse/admin"
	"github.com/boursemq/bourse/internal/test/brokertest"
	"github.com/boursemq/bourse/internal/test/testenv"
)

func TestLookupsReadNoBacklog(t *testing.T) {
	const backlog, cheap = 1000, 50
	b := brokertest.Open(t, bourse.Options{}, bourse.Queue{Name: "q", Priorities: 32})
	brokertest.Backlog(t, b, backlog, bourse.Message{}, "q")
	var rejected uint64
	rejectNext := func() {
		rejected++
		d, err := b.Get(ctx, "q")
		require.NoError(t, err)
		require.NoError(t, d.Reject("no"))
	}
	for range backlog / 2 {
		rejectNext()
	}
	counted, reads := brokertest.CountReads(b, "q", bourse.ParkingQueue)
	handler := admin.Handler(counted, admin.Options{BehindLogin: true})
	server := httptest.NewServer(handler)
	defer server.Close()

	jobs := 0
	newJob := func(state string) string {
		jobs++
		m := bourse.Message{RoutingKey: "q", ID: fmt.Sprint("job", jobs), Priority: uint8(jobs)}
		if state == "scheduled" {
			m.Delay = time.Hour
		}
		require.NoError(t, b.Publish(ctx, m))
		if state == "dead" {
			rejectNext()
		}
		testenv.Until(t, func() bool {
			s := brokertest.Stats(t, b, "q")
			return s.Dead == rejected && s.Dying == 0
		}, "the dead letters")
		_, err := b.Job(ctx, "q", "unknown") // both indexes are up to date now
		require.ErrorIs(t, err, bourse.ErrNotFound)
		reads.Store(0)
		return m.ID
	}
	for command, state := range map[string]string{
		"reschedule -delay 2h q ID": "scheduled", "jobs ID": "dead", "find ID": "scheduled", "abort q ID": "dead",
		"cancel -id ID q": "scheduled", "erase q ID": "scheduled",
		"replay -id ID": "dead", "jobs -yes -run ID": "scheduled", "jobs -yes -abort ID": "scheduled", "jobs -yes -replay ID": "dead",
	} {
		args := strings.Fields("-at " + server.URL + " " + strings.ReplaceAll(command, "ID", newJob(state)))
		var out bytes.Buffer
		require.Zero(t, run(args, &out, &out), "%s: %s", command, &out)
		require.Less(t, reads.Load(), int64(cheap), command)
	}
	for _, route := range []string{
		"GET /api/job-records/ID", "GET /api/job-records?id=ID", "GET /api/job-records?id=ID&count=true", "DELETE /api/job-records/ID",
		"GET /api/queues/q/messages?id=ID", "GET /api/queues/q/summary?id=ID", "POST /api/queues/q/jobs/ID/abort",
		`POST /api/queues/q/jobs/ID/reschedule {"delay_ms":1}`,
	} {
		fields := append(strings.Fields(strings.ReplaceAll(route, "ID", newJob("scheduled"))), "")
		request, err := http.NewRequestWithContext(ctx, fields[0], server.URL+fields[1], strings.NewReader(fields[2]))
		require.NoError(t, err)
		request.Header.Set("Content-Type", "application/json")
		response, err := server.Client().Do(request)
		require.NoError(t, err)
		require.NoError(t, response.Body.Close())
		require.Less(t, response.StatusCode, http.StatusMultipleChoices, route)
		require.Less(t, reads.Load(), int64(cheap), route)
	}
}
