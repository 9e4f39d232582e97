package cli

import (
	"encoding/base64"
	"encoding/json"
	"math"
	"regexp"
	"runtime"
	"strings"
	"testing"
	"time"
	"unicode"
	"unicode/utf8"

	"github.com/stretchr/testify/require"

	"github.com/boursemq/bourse"
	"github.com/boursemq/bourse/internal/test/inspect"
)

// Goal: bourse dump shows every message, shows different values differently, and sends no escape sequence to a terminal. Method: values
// that JSON cannot represent, each next to the values that it could be mistaken for.

// mustDump returns the lines of a dump by their fields.
func mustDump(t *testing.T, dir string) (lines []map[string]json.RawMessage) {
	t.Helper()
	status, out, errs := bourseOn("dump", dir)
	require.Equal(t, exitOK, status, errs)
	require.True(t, utf8.ValidString(out))
	require.Equal(t, -1, strings.IndexFunc(out, func(r rune) bool { return r != '\n' && unicode.IsControl(r) }), "a control character")
	for line := range strings.Lines(out) {
		var fields map[string]json.RawMessage
		require.NoError(t, json.Unmarshal([]byte(line), &fields), line)
		lines = append(lines, fields)
	}
	return lines
}

func TestDumpLastError(t *testing.T) {
	for lastError, want := range map[string]string{"timeout": `"last_error":"timeout"`, "\xff": `"last_error_base64":"/w=="`} {
		line, err := json.Marshal(lineOf(&bourse.Browsed{LastError: lastError}, nil))
		require.NoError(t, err)
		require.Contains(t, string(line), want)
	}
}

func TestDumpOverrides(t *testing.T) {
	backoff := &bourse.Backoff{Min: time.Second, Max: time.Minute, Factor: 3, Jitter: 0.5}
	for want, m := range map[string]bourse.Message{
		`"expiration_ms":0,"max_retries":0,`:                             {TTL: bourse.NoWait, MaxRetries: bourse.NoRetry},
		`"level":0,"max_retries":-1,`:                                    {MaxRetries: bourse.NoLimit},
		`"retry":{"min_ms":1000,"max_ms":60000,"factor":3,"jitter":0.5}`: {Retry: backoff},
		`"level":0,"enqueued_at"`:                                        {},
	} {
		line, err := json.Marshal(lineOf(&bourse.Browsed{Message: m}, nil))
		require.NoError(t, err)
		require.Contains(t, string(line), want)
	}
}

func TestPropertiesAndMoreKeysAreShown(t *testing.T) {
	p := testBroker{t: t, dir: declaredDirectory(t, bourse.Queue{Name: "q"})}
	p.with(func(b *bourse.Broker) {
		require.NoError(t, b.Publish(ctx, bourse.Message{RoutingKey: "q", MoreKeys: []string{"a", "b"}, Properties: []byte{0xff}}))
	})
	for _, out := range []string{p.ok("dump"), p.ok("browse", "q", "-json")} {
		require.Equal(t, []any{[]any{"a", "b"}}, column(t, out, "more_keys"))
		require.Equal(t, []any{"/w=="}, column(t, out, "properties_base64"))
	}
	require.Regexp(t, `further key +a\nfurther key +b\nproperties +1 B`, p.ok("browse", "q", "-seq", "1"))
}

func TestDumpHeaders(t *testing.T) {
	at := time.Date(2030, 1, 2, 3, 4, 5, 6, time.UTC)
	values := []any{
		1, 1.0, "1", 0, 0.0, math.Copysign(0, -1), 1.5, 1e21, 1e20, uint64(math.MaxUint64), int64(math.MaxInt64), float64(math.MaxInt64),
		true, "true",
		math.NaN(), "NaN", math.Inf(1), "+Inf", "Inf", math.Inf(-1), "-Inf",
		at, at.Format(time.RFC3339Nano), at.AddDate(8000, 0, 0), "10030-01-02T03:04:05.000000006Z", at.AddDate(-3000, 0, 0),
		time.Unix(math.MaxInt64, 0), time.Unix(math.MinInt64, 0), time.Time{},
		"", []byte{}, "a", []byte("a"), "YQ==", "a\xff", []byte("a\xff"), base64.StdEncoding.EncodeToString([]byte("a\xff")), "a\ufffd",
		"\x1b[2J", "\u009b2J", `\u009b2J`, "\x7f", "<&>", "\u2028", "ü",
	}
	dir := t.TempDir()
	b, err := bourse.NewBroker(ctx, bourse.Options{Dir: dir})
	require.NoError(t, err)
	require.NoError(t, b.Declare(ctx, bourse.Queue{Name: "q"}))
	for _, v := range values {
		require.NoError(t, b.Publish(ctx, bourse.Message{RoutingKey: "q", Headers: map[string]any{"h": v}}))
	}
	require.NoError(t, b.Close())

	lines := mustDump(t, dir)
	require.Len(t, lines, len(values))
	seen := map[string]any{}
	for i, v := range values {
		shown := string(lines[i]["headers"]) + string(lines[i]["header_types"])
		require.NotContains(t, seen, shown, "%T %v", v, v)
		seen[shown] = v
		// A value that JSON can hold appears in headers as package json writes it.
		want, err := json.Marshal(map[string]any{"h": v})
		if s, ok := v.(string); err == nil && !strings.ContainsFunc(string(want), unicode.IsControl) && (!ok || utf8.ValidString(s)) {
			require.Equal(t, string(want), string(lines[i]["headers"]), "%T %v", v, v)
		}
	}
	_, out, _ := bourseOn("dump", dir)
	require.Contains(t, out, `"headers":{"h":"NaN"},"header_types":{"h":"float"}`)
	require.Contains(t, out, `"headers":{"h":"10030-01-02T03:04:05.000000006Z"},"header_types":{"h":"time"}`)
	require.Contains(t, out, `"headers":{"h":"\u009b2J"}}`)
}

// The level and the arrival time do not reveal the priority and the timestamp that the publisher set, so these have fields of their own.
func TestDumpPriorityAndTimestamp(t *testing.T) {
	at := time.Date(2001, 2, 3, 4, 5, 6, 7, time.UTC)
	dir := t.TempDir()
	b, err := bourse.NewBroker(ctx, bourse.Options{Dir: dir})
	require.NoError(t, err)
	require.NoError(t, b.Declare(ctx, bourse.Queue{Name: "q"}))
	require.NoError(t, b.PublishBatch(ctx, []bourse.Message{{RoutingKey: "q", Priority: 7, Timestamp: at}, {RoutingKey: "q"}}))
	require.NoError(t, b.Close())

	lines := mustDump(t, dir)
	require.Len(t, lines, 2)
	require.Equal(t, "7", string(lines[0]["priority"]))
	var shown time.Time
	require.NoError(t, json.Unmarshal(lines[0]["timestamp"], &shown))
	require.Equal(t, at, shown.UTC())
	require.NotContains(t, lines[1], "priority")
	require.NotContains(t, lines[1], "timestamp")
}

// Bodies, and the notes and errors from consumers, may be any bytes.
func TestDumpTexts(t *testing.T) {
	texts := []string{"a\xff", "a\ufffd", "Yf8=", "\x1b]0;x\a", "\u0085", "plain"}
	dir := t.TempDir()
	b, err := bourse.NewBroker(ctx, bourse.Options{Dir: dir})
	require.NoError(t, err)
	require.NoError(t, b.Declare(ctx, bourse.Queue{Name: "q"}))
	for i, text := range texts {
		require.NoError(t, b.Publish(ctx, bourse.Message{RoutingKey: "q", Body: []byte(text)}))
		d, err := b.Get(ctx, "q")
		require.NoError(t, err)
		require.NoError(t, d.Reject(text))
		for parked := 0; parked <= i; runtime.Gosched() {
			q, _ := inspect.QueueStats(t, b, bourse.ParkingQueue)
			parked = q.Ready
		}
	}
	require.NoError(t, b.Close())

	lines := mustDump(t, dir)
	require.Len(t, lines, len(texts))
	for i, text := range texts {
		var body string
		var bodyBytes []byte
		var deaths []struct {
			Note       string
			NoteBase64 []byte
		}
		for field, value := range map[string]any{"body": &body, "body_base64": &bodyBytes, "deaths": &deaths} {
			if raw, ok := lines[i][field]; ok {
				require.NoError(t, json.Unmarshal(raw, value))
			}
		}
		require.Equal(t, text, body+string(bodyBytes))
		require.Equal(t, text, deaths[0].Note+string(deaths[0].NoteBase64))
		require.Equal(t, utf8.ValidString(text), body != "" && deaths[0].Note != "")
	}
}

// Names that look alike are quoted, and other names are not.
func TestStatsNames(t *testing.T) {
	names := map[string]string{
		"jobs": "jobs", "jobs\u200b": `"jobs\u200b"`, " jobs": `" jobs"`, "jobs ": `"jobs "`, `"jobs"`: `"\"jobs\""`,
		"Aufträge": "Aufträge", "two words": "two words", "two  words": `"two  words"`,
	}
	dir := t.TempDir()
	b, err := bourse.NewBroker(ctx, bourse.Options{Dir: dir})
	require.NoError(t, err)
	for name := range names {
		require.NoError(t, b.Declare(ctx, bourse.Queue{Name: name}, bourse.Schedule{Name: name, Every: time.Hour}))
	}
	require.NoError(t, b.Close())
	status, out, errs := bourseOn("stats", dir)
	require.Equal(t, exitOK, status, errs)
	for _, shown := range names {
		require.Regexp(t, `(?m)^ *`+regexp.QuoteMeta(shown)+`  +0 `, out)
		require.Contains(t, out, "schedule "+shown+": next ")
	}
}
