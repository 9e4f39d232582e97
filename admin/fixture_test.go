package admin_test

import (
	"context"
	"encoding/json"
	"fmt"
	"net/http"
	"net/http/httptest"
	"strconv"
	"strings"
	"testing"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/boursemq/bourse"
	"github.com/boursemq/bourse/admin"
	"github.com/boursemq/bourse/internal/test/brokertest"
	"github.com/boursemq/bourse/internal/test/testenv"
)

func TestMain(m *testing.M) {
	testenv.CollectRarely()
	m.Run()
}

// fixture is a broker with a stopped clock, and its handler. Every response is checked against openapi.json.
type fixture struct {
	t     *testing.T
	ctx   context.Context
	b     *bourse.Broker
	clock *bourse.TestClock
	h     http.Handler
}

func newFixture(t *testing.T, ds ...bourse.Declaration) *fixture {
	return newFixtureWith(t, bourse.Options{}, ds...)
}

func newFixtureWith(t *testing.T, opts bourse.Options, ds ...bourse.Declaration) *fixture {
	f := &fixture{t: t, ctx: t.Context(), clock: bourse.NewTestClock(time.Date(2030, 1, 1, 0, 0, 0, 0, time.UTC))}
	opts.Clock = f.clock
	f.b = brokertest.Open(t, opts, ds...)
	f.h = admin.Handler(f.b, admin.Options{BehindLogin: true})
	return f
}

// object is decoded JSON.
type object map[string]any

// at follows a path such as messages.0.seq. It returns nil for what is not there.
func (o object) at(path string) any {
	var v any = map[string]any(o)
	for step := range strings.SplitSeq(path, ".") {
		switch in := v.(type) {
		case map[string]any:
			v = in[step]
		case []any:
			if i, _ := strconv.Atoi(step); i < len(in) {
				v = in[i]
			} else {
				return nil
			}
		default:
			return nil
		}
	}
	return v
}

func (o object) text(path string) string { return fmt.Sprint(o.at(path)) }

// column returns one field of each element of a list, with spaces between them.
func (o object) column(list, field string) string {
	var all []string
	for _, e := range o.at(list).([]any) {
		all = append(all, object(e.(map[string]any)).text(field))
	}
	return strings.Join(all, " ")
}

// has requires that o has these fields, given as JSON with paths as names.
func (o object) has(t *testing.T, fields string) {
	t.Helper()
	var want object
	require.NoError(t, json.Unmarshal([]byte(fields), &want))
	for path, v := range want {
		require.Equal(t, v, o.at(path), "%s in %v", path, o)
	}
}

// serve sends the request "METHOD /path?query", which a body may follow after a space.
func (f *fixture) serve(line string, headers ...string) *httptest.ResponseRecorder {
	f.t.Helper()
	parts := append(strings.SplitN(line, " ", 3), "")
	r := httptest.NewRequestWithContext(f.ctx, parts[0], parts[1], strings.NewReader(parts[2]))
	for i := 0; i < len(headers); i += 2 {
		r.Header.Set(headers[i], headers[i+1])
	}
	w := httptest.NewRecorder()
	f.h.ServeHTTP(w, r)
	conformsToOpenAPI(f.t, r, parts[2], w)
	return w
}

func (f *fixture) decoded(w *httptest.ResponseRecorder) (o object) {
	f.t.Helper()
	if w.Header().Get("Content-Type") == "application/json" {
		require.NoError(f.t, json.Unmarshal(w.Body.Bytes(), &o))
	}
	return o
}

// ok requires that a request succeeds.
func (f *fixture) ok(line string) object {
	f.t.Helper()
	w := f.serve(line)
	require.Less(f.t, w.Code, 300, "%.300s: %s", line, w.Body)
	return f.decoded(w)
}

// fails requires an error of one type, about one field or "".
func (f *fixture) fails(kind, field, line string, headers ...string) object {
	f.t.Helper()
	w := f.serve(line, headers...)
	o := f.decoded(w)
	require.Equal(f.t, kind, o.at("error.type"), "%.300s: %.500s", line, w.Body)
	require.Equal(f.t, admin.ErrorStatus()[kind], w.Code)
	got, _ := o.at("error.field").(string)
	require.Equal(f.t, field, got, "%.300s: %.500s", line, w.Body)
	return o
}

func (f *fixture) send(queue string, ms ...bourse.Message) {
	f.t.Helper()
	for i := range ms {
		ms[i].RoutingKey = queue
		ms[i].Mandatory = true
	}
	require.NoError(f.t, f.b.PublishBatch(f.ctx, ms))
}

// sendMany sends copies of m with the ids m0, m1 and so on, and the header even or odd.
func (f *fixture) sendMany(queue string, n int, m bourse.Message) {
	ms := make([]bourse.Message, n)
	for i := range ms {
		ms[i] = m
		ms[i].ID = "m" + strconv.Itoa(i)
		ms[i].Headers = map[string]any{"even": i%2 == 0}
	}
	f.send(queue, ms...)
}

// kill rejects the next n messages of a queue, and returns when they have left it.
func (f *fixture) kill(queue string, n int, note string) {
	f.t.Helper()
	before := f.stats(queue).Dead
	for range n {
		d, err := f.b.Get(f.ctx, queue)
		require.NoError(f.t, err)
		require.NoError(f.t, d.Reject(note))
	}
	testenv.Until(f.t, func() bool { s := f.stats(queue); return s.Dead == before+uint64(n) && s.Dying == 0 })
}

func (f *fixture) stats(queue string) bourse.QueueStats { return brokertest.Stats(f.t, f.b, queue) }

// ids returns those of the messages that a query finds.
func (f *fixture) ids(queue, query string) string {
	f.t.Helper()
	return f.ok("GET /queues/"+queue+"/messages?"+query).column("messages", "message_id")
}

// later starts a request, and returns once far is true. The returned function waits for the response.
func (f *fixture) later(line string, far func() bool) func() object {
	method, target, _ := strings.Cut(line, " ")
	target, body, _ := strings.Cut(target, " ")
	w, r := httptest.NewRecorder(), httptest.NewRequestWithContext(f.ctx, method, target, strings.NewReader(body))
	done := make(chan struct{})
	go func() { defer close(done); f.h.ServeHTTP(w, r) }() // ends with the request; the result waits for it
	testenv.Until(f.t, far, line)
	return func() object {
		testenv.Within(line, func() { <-done })
		conformsToOpenAPI(f.t, r, body, w)
		return f.decoded(w)
	}
}
