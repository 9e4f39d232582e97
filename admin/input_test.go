package admin_test

// Goal: every part of a request takes effect as it was written or is refused, and a refusal costs little memory.

import (
	"encoding/json"
	"fmt"
	"io"
	"net/http"
	"net/http/httptest"
	"runtime"
	"strings"
	"testing"
	"testing/iotest"
	"time"

	"github.com/stretchr/testify/assert"
	"github.com/stretchr/testify/require"
	"pgregory.net/rapid"

	"github.com/boursemq/bourse"
	"github.com/boursemq/bourse/admin"
	"github.com/boursemq/bourse/internal/test/inspect"
	"github.com/boursemq/bourse/internal/test/testenv"
)

func init() { testenv.SeedRapid() }

func TestNullResetsASetting(t *testing.T) {
	f := newFixture(t, bourse.Queue{Name: "plain"})
	plain := f.ok("GET /queues/plain").at("settings")
	for i, c := range []struct{ set, reset string }{
		{`"max_length":5`, `"max_length":null`},
		{`"max_length_bytes":5000,"overflow":"block"`, `"max_length_bytes":null,"overflow":null`},
		{`"max_retries":3,"ack_deadline_ms":5000`, `"max_retries":null,"ack_deadline_ms":null`},
		{`"dead_letter_exchange":"x","dead_letter_routing_key":"k"`, `"dead_letter_exchange":null,"dead_letter_routing_key":null`},
		{`"dead_letter_discard":true`, `"dead_letter_discard":null`},
		{`"retry":{"min_ms":5,"jitter":0.5}`, `"retry":{"min_ms":null,"max_ms":null,"factor":null,"jitter":null}`},
	} {
		queue := fmt.Sprint("/queues/q", i)
		require.NotEqual(t, plain, map[string]any(f.ok("PUT "+queue+" {"+c.set+"}")))
		assert.Equal(t, plain, map[string]any(f.ok("PATCH "+queue+" {"+c.reset+"}")), c.reset)
	}
}

func TestNothingIsIgnored(t *testing.T) {
	f := newFixture(t, bourse.Queue{Name: "q"}, bourse.Exchange{Name: "e"})
	f.send("q", bourse.Message{ID: "m", Body: []byte("stays"), Headers: map[string]any{"a": 1}})
	state := func() string { return fmt.Sprint(f.ok("GET /queues/q/messages"), inspect.Declarations(t, f.b)) }
	before := state()
	const send, edit = "POST /queues/q/messages", "PATCH /queues/q/messages/1"
	for _, c := range []struct{ field, says, line string }{
		{"request", "no body", send},
		{"request", "no body", send + " \r\n"},
		{"request", "no body", "PATCH /queues/q"},
		{"request", "UTF-16", send + " \xff\xfe{\x00}\x00"},
		{"request", "trailing data", send + ` {"body":"a"}{"body":"b"}`},
		{"request", "at byte 13", send + ` {"body":"a",}`},
		{"request", "control character", send + " {\"body\":\"a\nb\"}"},
		{"request", "backslash", send + ` {"body":"C:\users"}`},
		{"body", "is null", send + ` {"body":null}`},
		{"body", "twice", send + ` {"body":"a","body":"b"}`},
		{"body", "twice", send + ` {"body":"a","b\u006fdy":"b"}`},
		{"body", "is given twice", send + ` {"body":"a","BODY":"b"}`},
		{"body", "surrogate", send + ` {"body":"cut \ud83d"}`},
		{"body", "surrogate", send + ` {"body":"\ude00\ud83d"}`},
		{"request", "surrogate", send + ` {"headers":{"\ud83d":1}}`},
		{"headers", `"a" twice`, send + ` {"headers":{"a":1,"a":2}}`},
		{"headers", "would change", send + ` {"headers":{"a":9007199254740993.0}}`},
		{"headers", "out of range", send + ` {"headers":{"a":1e400}}`},
		{"body_base64", "is null", send + ` {"body_base64":null}`},
		{"message.body", "is null", `PUT /schedules/s {"every_ms":1000,"message":{"routing_key":"q","body":null}}`},
		{"timestamp", "is null", edit + ` {"body":"new","timestamp":null}`},
		{"all", "must be true", "POST /queues/q/cancel?min_age_ms=0"},
		{"all", "must be true", "POST /queues/q/cancel?min_age_ms=0s&state=ready&state=delayed&state=unacked&state=dying"},
		{"headers", "would change", send + ` {"headers":{"a":1e-400}}`},
		{"headers", "is a number", send + ` {"headers":{"a":1234},"header_types":{"a":"bytes"}}`},
		{"header_types", "null", send + ` {"headers":{"a":1},"header_types":{"a":null}}`},
		{"expiration_ms", "milliseconds", send + ` {"expiration_ms":1e-400}`},
		{"delay_ms", "7d", send + ` {"delay_ms":"7 years"}`},
		{"delay_ms", "7d", send + ` {"delay_ms":"-1s"}`},
		{"deliver_at", "cannot be combined", send + ` {"delay_ms":1,"deliver_at":"2031-01-01T00:00:00Z"}`},
		{"headers", "is null", edit + ` {"body":"new","headers":null}`},
		{"body", "is null", edit + ` {"body":null,"headers":{}}`},
		{"retry", "twice", `PATCH /queues/q {"retry":{"min_ms":1},"retry":{"max_ms":2}}`},
		{"retry.pauses_ms", "null", `PATCH /queues/q {"retry":{"pauses_ms":[1,null]}}`},
		{"retry.jitter", "would change", `PATCH /queues/q {"retry":{"jitter":1e-400}}`},
		{"message.body", "twice", `PUT /schedules/s {"every_ms":1000,"message":{"routing_key":"q","body":"a","body":"b"}}`},
		{"queue", "twice", `PUT /bindings {"exchange":"e","queue":"x","queue":"q"}`},
		{"request", "in the query", `GET /queues/q/messages {"id":"x"}`},
		{"text", "UTF-8", "POST /queues/q/cancel?text=%FF"},
	} {
		w := f.serve(c.line)
		o := f.decoded(w)
		assert.Equal(t, []any{http.StatusBadRequest, c.field}, []any{w.Code, o.at("error.field")}, "%s: %s", c.line, w.Body)
		assert.Contains(t, o.text("error.message"), c.says, c.line)
	}
	assert.Equal(t, before, state())

	f.ok(send + ` {"headers":{"c":0.10000000000000001,"short":5.684341886080802e-14,"zero":-0.0,"big":1.50E300}}`)
	f.ok("GET /queues/q/messages/2").has(t, `{"headers":{"c":0.1,"short":5.684341886080802e-14,"zero":0,"big":1.5e300}}`)
}

func TestHarmlessInputIsAccepted(t *testing.T) {
	f := newFixture(t, bourse.Queue{Name: "q"})
	f.ok(`POST /queues/q/messages {"headers":{"pi":3.141592653589793238,"half":9007199254740992.5}}`)
	w, edit := httptest.NewRecorder(), strings.NewReader(`{"body":"x","priority":null,"header_types":null}`)
	f.h.ServeHTTP(w, httptest.NewRequest(http.MethodPatch, "/queues/q/messages/1", edit)) // openapi.json has no null here
	assert.Equal(t, http.StatusNoContent, w.Code, w.Body)
	f.ok("GET /queues/q/messages/1").has(t, `{"body":"x","headers":{"pi":3.141592653589793,"half":9007199254740992}}`)
	f.ok("POST /queues/q/cancel?min_age_ms=0&all=true").has(t, `{"done":1}`)
}

func TestOversizeDefinitions(t *testing.T) {
	testenv.NotQuick(t)
	f := newFixture(t)
	declared := httptest.NewRequest(http.MethodPost, "/definitions", iotest.ErrReader(io.ErrUnexpectedEOF))
	declared.ContentLength = admin.MaxDefinitionsBytes + 1
	chunked := io.MultiReader(strings.NewReader(strings.Repeat(" ", admin.MaxDefinitionsBytes+1)))
	for _, r := range []*http.Request{declared, httptest.NewRequest(http.MethodPost, "/definitions", chunked)} {
		w := httptest.NewRecorder()
		f.h.ServeHTTP(w, r)
		assert.Equal(t, []any{http.StatusRequestEntityTooLarge, "too_large"}, []any{w.Code, f.decoded(w).at("error.type")})
	}
}

// A Go client may marshal a struct without tags.
func TestKeysMatchInAnyCase(t *testing.T) {
	f := newFixture(t, bourse.Queue{Name: "q"})
	w := httptest.NewRecorder() // not f.ok, which holds requests to openapi.json
	f.h.ServeHTTP(w, httptest.NewRequest(http.MethodPost, "/queues/q/messages", strings.NewReader(`{"Body":"a","Priority":3}`)))
	f.ok("GET /queues/q/messages/1").has(t, `{"body":"a","priority":3}`)
}

// The decoder agrees with package json on every text, however the text is escaped and wherever the reads end.
func TestDecodesAsPackageJSON(t *testing.T) {
	f := newFixture(t, bourse.Queue{Name: "q"})
	pieces := rapid.SampledFrom([]string{
		"a", "é", "😀", `\"`, `\\`, `\/`, `\b\f\n\r\t`, `\u0000`, `\u00FC`, `\ud83d\ude00`, `\ufffd`, "\ufffd", strings.Repeat("x", 4080),
	})
	rapid.Check(t, func(t *rapid.T) {
		quoted, want := `"`+strings.Join(rapid.SliceOfN(pieces, 0, 12).Draw(t, "pieces"), "")+`"`, ""
		require.NoError(t, json.Unmarshal([]byte(quoted), &want))
		var body io.Reader = strings.NewReader(` { "body" : ` + quoted + "\r\n,\t\"headers\":{\"h\":" + quoted + `,"n":-1.5e3} } `)
		if rapid.Bool().Draw(t, "byte by byte") {
			body = iotest.OneByteReader(body)
		}
		w := httptest.NewRecorder()
		f.h.ServeHTTP(w, httptest.NewRequest(http.MethodPost, "/queues/q/messages", body))
		require.Equal(t, http.StatusOK, w.Code, w.Body)
		d, err := f.b.Get(f.ctx, "q")
		require.NoError(t, err)
		require.NoError(t, d.Ack())
		require.Equal(t, []any{want, map[string]any{"h": want, "n": -1500.0}}, []any{string(d.Body), d.Headers})
	})
	const whole = `{"body":"a\u00fc","priority":1,"headers":{"a":true}}`
	for end := 1; end < len(whole); end++ {
		f.fails("invalid", "request", "POST /queues/q/messages "+whole[:end])
	}
}

func TestDurations(t *testing.T) {
	const day = 24 * time.Hour
	for text, want := range map[string]time.Duration{
		"7d": 7 * day, "1d12h": 36 * time.Hour, "1.5d": 36 * time.Hour, "2w": 14 * day, " 3 h 20 min ": 200 * time.Minute, "0": 0,
		"010s": 10 * time.Second, ".5s": 500 * time.Millisecond, "+5.s": 5 * time.Second, "-1d1h": -25 * time.Hour, "1µs1ns": 1001,
		"1 day": day, "2 weeks 1 hour": 14*day + time.Hour, "0.1ns": 1, "2562047h47m16.854775807s": 1<<63 - 1,
	} {
		got, err := admin.ParseDuration(text)
		assert.NoError(t, err, text)
		assert.Equal(t, want, got, text)
	}
	for _, text := range []string{"", "7", "d", "1h30", "1y", "1M", "1,5h", "1e3s", "1h-5m", "--1s", "1.2.3s", "106752d"} {
		_, err := admin.ParseDuration(text)
		assert.Error(t, err, text)
	}

	f := newFixture(t)
	f.ok(`PUT /queues/q {"message_ttl_ms":"30d","retry":{"pauses_ms":["1m",5]},"status":{"window_ms":"7d"}}`).has(t,
		`{"message_ttl_ms":2592000000,"retry.pauses_ms":[60000,5],"status.window_ms":604800000}`)
	f.ok(`PUT /schedules/s {"every_ms":"100d","message":{"routing_key":"q"}}`).has(t, `{"settings.every_ms":8640000000}`)
	f.ok(`POST /queues/q/messages {"message_id":"m","delay_ms":"7d"}`)
	f.ok("GET /queues/q/messages/1").has(t, `{"ready_at":"2030-01-08T00:00:00Z"}`)
	f.clock.Advance(day)
	assert.Equal(t, "m", f.ids("q", "min_age_ms=1d&max_age_ms=1d"))
	assert.Empty(t, f.ids("q", "min_age_ms=7d"))
}

func TestTimes(t *testing.T) {
	f := newFixture(t, bourse.Queue{Name: "q"})
	send := func(text string) []any { // these forms are beyond the format date-time of openapi.json
		w, body := httptest.NewRecorder(), strings.NewReader(`{"timestamp":"`+text+`"}`)
		f.h.ServeHTTP(w, httptest.NewRequest(http.MethodPost, "/queues/q/messages", body))
		return []any{w.Code, f.decoded(w).at("error.field")}
	}
	for _, text := range []string{"2030-01-31 08:00:00.5Z", "2030-01-31T09:00:00.5+0100", "2030-01-31 03:00:00.5-05:00"} {
		require.Equal(t, []any{http.StatusOK, nil}, send(text), text)
	}
	for _, text := range []string{"2030-01-31 08:00:00", "2030-01-31", "31/01/2030 08:00:00Z"} {
		assert.Equal(t, []any{http.StatusBadRequest, "timestamp"}, send(text), text)
	}
	assert.Equal(t, strings.Repeat("2030-01-31T08:00:00.5Z ", 3), f.ok("GET /queues/q/messages").column("messages", "timestamp")+" ")
}

func TestOversizeInputIsRefusedWhileItIsRead(t *testing.T) {
	testenv.NotQuick(t)
	const size = 31 << 20
	f := newFixture(t, bourse.Queue{Name: "q"})
	f.send("q", bourse.Message{})
	var keys strings.Builder
	for i := 0; keys.Len() < size; i++ {
		fmt.Fprintf(&keys, `"%x":"",`, i)
	}
	list, long := strings.Repeat("0,", size/2), strings.Repeat("1", size)
	const send, mib = "POST /queues/q/messages", 1 << 20
	for _, c := range []struct {
		line, start, rest string
		most              uint64 // bytes allocated
	}{
		{send, `{"headers":{"a":[`, list + "0]}}", mib},
		{"POST /publish", `{"headers":{`, keys.String() + `"":0}}`, mib},
		{"PATCH /queues/q/messages/1", `{"header_types":{`, keys.String() + `"":""}}`, mib},
		{send, `{"headers":{"a":`, long + "}}", mib},
		{send, `{"headers":{"a":"`, long + `"}}`, mib},
		{send, `{"`, long + `":1}`, mib},
		{send, `{"message_id":"`, long + `"}`, mib},
		{send, `{"unknown":[`, list + "0]}", mib},
		{send, `{"body":`, strings.Repeat("[", size), mib},
		{send, `{"body":"`, long + `"}`, 5 * size}, // only the broker knows its limit for a body
		{"PUT /bindings", `{"headers":{"a":[`, list[:mib-100] + "0]}}", mib},
		{"PUT /schedules/s", `{"message":{"headers":{"a":[`, list[:mib-100] + "0]}}}", mib},
		{"PUT /queues/x", `{"retry":{"pauses_ms":[`, list[:mib-100] + "0]}}", 2 * mib},
		{"POST /queues/q/cancel", `{"selections":[`, strings.Repeat(`"",`, 5*mib) + `""]}`, 2 * mib},
		{"POST /queues/q/purge", `{"a":[`, list + "0]}", mib},
	} {
		method, target, _ := strings.Cut(c.line, " ")
		body := io.MultiReader(strings.NewReader(c.start), strings.NewReader(c.rest))
		w, r := httptest.NewRecorder(), httptest.NewRequest(method, target, body)
		var before, after runtime.MemStats
		runtime.ReadMemStats(&before)
		f.h.ServeHTTP(w, r)
		runtime.ReadMemStats(&after)
		assert.Contains(t, []int{http.StatusBadRequest, http.StatusRequestEntityTooLarge}, w.Code, "%s %s", c.line, c.start)
		assert.Less(t, after.TotalAlloc-before.TotalAlloc, c.most, "%s %s", c.line, c.start)
		t.Logf("%s %s: %d KiB", c.line, c.start, (after.TotalAlloc-before.TotalAlloc)>>10)
	}

	// Without a Content-Length the limit shows only while reading. The program's own limit counts too.
	for _, c := range []struct {
		h    http.Handler
		body string
	}{{f.h, "{}" + strings.Repeat(" ", mib)}, {http.MaxBytesHandler(f.h, 16), `{"max_length":1000000}`}} {
		w := httptest.NewRecorder()
		c.h.ServeHTTP(w, httptest.NewRequest(http.MethodPut, "/queues/x", io.MultiReader(strings.NewReader(c.body))))
		assert.Equal(t, http.StatusRequestEntityTooLarge, w.Code, w.Body)
	}
}
