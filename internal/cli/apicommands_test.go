package cli

// Goal: each command that uses the HTTP API does the same to a running program and to a closed directory, changes only what was selected,
// and prints neither credentials nor terminal escape sequences. Method: one broker behind admin.Handler on a loopback port, on a Unix
// socket, or closed; afterwards the test checks the broker's contents.

import (
	"bytes"
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"maps"
	"net"
	"net/http"
	"net/http/httptest"
	"os"
	"path/filepath"
	"runtime"
	"slices"
	"strings"
	"sync"
	"sync/atomic"
	"testing"
	"time"
	"unicode"
	"unicode/utf16"
	"unicode/utf8"

	"github.com/stretchr/testify/require"

	"github.com/boursemq/bourse"
	"github.com/boursemq/bourse/admin"
	"github.com/boursemq/bourse/internal/test/admintest"
	"github.com/boursemq/bourse/internal/test/brokertest"
	"github.com/boursemq/bourse/internal/test/inspect"
	"github.com/boursemq/bourse/internal/test/testenv"
)

// testBroker is a broker, with the way in which the CLI reaches it.
type testBroker struct {
	t       *testing.T
	dir, at string
	b       *bourse.Broker // nil if the directory is closed
}

func opened(t *testing.T, dir string) *bourse.Broker {
	// Opening a directory reads a whole segment, which takes longer than most commands. The long sizes have the default segments.
	e, err := bourse.NewLocalEngine(dir, bourse.LocalOptions{SegmentBytes: testenv.Size(256<<10, 0)})
	require.NoError(t, err)
	b, err := bourse.NewBroker(ctx, bourse.Options{Engine: e})
	require.NoError(t, err)
	t.Cleanup(func() { b.Close() })
	return b
}

func served(t *testing.T, h http.Handler) string {
	server := httptest.NewServer(h)
	t.Cleanup(server.Close)
	return server.URL
}

func running(t *testing.T, dir string) testBroker {
	b, mux := opened(t, dir), http.NewServeMux()
	mux.Handle("/ops/queues/", http.StripPrefix("/ops/queues", admin.Handler(b, admin.Options{BehindLogin: true})))
	return testBroker{t, dir, served(t, mux) + "/ops/queues", b}
}

// everywhere runs f on the directory of filled: closed, running, shared and served.
func everywhere(t *testing.T, f func(*testing.T, testBroker)) {
	t.Run("closed", func(t *testing.T) { f(t, testBroker{t: t, dir: filled(t)}) })
	for name, open := range map[string]func(*testing.T, string) testBroker{"running": running, "shared": sharing, "served": dialled} {
		t.Run(name, func(t *testing.T) {
			testenv.SkipUnlessSampled(t, 4)
			f(t, open(t, filled(t)))
		})
	}
}

func (p testBroker) args(args []string) []string {
	if p.at != "" {
		return append([]string{"-at", p.at}, args...)
	}
	return slices.Insert(slices.Clone(args), 1, p.dir)
}

func (p testBroker) run(in string, args ...string) (status int, out, errs string) {
	var o, e bytes.Buffer
	status = runOn(console{ctx, strings.NewReader(in), &o, &e}, p.args(args))
	return status, o.String(), e.String()
}

func (p testBroker) ok(args ...string) string {
	p.t.Helper()
	status, out, errs := p.run("", args...)
	require.Equal(p.t, exitOK, status, "%v: %s", args, errs)
	return out
}

func (p testBroker) fails(why string, args ...string) {
	p.t.Helper()
	status, _, errs := p.run("", args...)
	require.Equal(p.t, exitError, status, args)
	require.Contains(p.t, errs, why, args)
}

func (p testBroker) with(f func(*bourse.Broker)) {
	if p.b == nil {
		p.b = opened(p.t, p.dir)
		defer p.b.Close()
	}
	f(p.b)
}

func (p testBroker) messages(queue string) (all []*bourse.Browsed) {
	p.with(func(b *bourse.Broker) {
		for m, err := range b.Browse(ctx, queue, bourse.BrowseOptions{}) {
			require.NoError(p.t, err)
			all = append(all, m)
		}
	})
	return all
}

func (p testBroker) ids(queue string) (ids []string) {
	for _, m := range p.messages(queue) {
		ids = append(ids, m.ID)
	}
	return ids
}

// column returns one field of each line of JSON.
func column(t *testing.T, out, field string) (values []any) {
	t.Helper()
	for line := range strings.Lines(out) {
		var fields map[string]any
		require.NoError(t, json.Unmarshal([]byte(line), &fields), line)
		values = append(values, fields[field])
	}
	return values
}

func TestLooking(t *testing.T) {
	everywhere(t, func(t *testing.T, p testBroker) {
		if p.b == nil {
			before := files(t, p.dir)
			defer func() { require.Equal(t, before, files(t, p.dir), "it only reads") }()
		}
		var stats struct {
			Overview  struct{ Queues int }
			Queues    []queueRow
			Schedules []struct{ Name string }
		}
		require.NoError(t, json.Unmarshal([]byte(p.ok("stats", "-json")), &stats))
		require.Equal(t, []any{3, "jobs", int64(2), "nightly"},
			[]any{stats.Overview.Queues, stats.Queues[1].Name, stats.Queues[1].Ready, stats.Schedules[0].Name})
		require.Regexp(t, `(?s)jobs +2 .*schedule nightly: next 2`, p.ok("stats"))
		require.Regexp(t, `(?s)1 dead letter;.*\njobs +2 +0 +1 [^\n]*\n$`, p.ok("top", "-count", "1", "-n", "1"))

		require.Regexp(t, `(?s)1 +ready .*first .*text\n2 +ready .*hex fffe\n3 +delayed .*third`, p.ok("browse", "jobs"))
		require.Contains(t, p.ok("browse", bourse.ParkingQueue), "rejected in mail: no")
		require.Regexp(t, `(?s)id +first\n.*header +n = 1\n\ntext\n$`, p.ok("browse", "jobs", "-seq", "1"))
		require.Equal(t, "\xff\xfe", p.ok("browse", "jobs", "-seq", "2", "-raw"))
		for options, want := range map[string][]any{
			"": {"first", "second", "third"}, "-state delayed": {"third"}, "-id third -id second": {"second", "third"},
			"-header n=1": {"first"}, "-text TEX": {"first"}, "-group g": {"third"}, "-limit 1": {"first"}, "-older 100h": nil,
			"-newer 100h -key jobs -state ready": {"first", "second"}, "-reason rejected": nil, "-died-in mail": nil,
		} {
			require.Equal(t, want, column(t, p.ok(strings.Fields("browse jobs -json "+options)...), "message_id"), options)
		}
		_, _, errs := p.run("", "browse", "jobs", "-limit", "2")
		require.Contains(t, errs, "there are more")
		require.Equal(t, []any{bourse.ParkingQueue, "jobs"}, column(t, p.ok("find", "-json", "bad", "third"), "queue"))
		require.Regexp(t, `bourse.parked +1 +ready`, p.ok("find", "-died-in", "mail"))
		require.Equal(t, []any{"second", "third"}, column(t, p.ok("tail", "jobs", "-n", "2", "-count", "2", "-json"), "message_id"))
		p.fails("no message matches", "find", "bad", "-queue", "jobs")
		p.fails(`"jbos"`, "browse", "jbos")
		p.fails("want one of", "browse", "jobs", "-state", "gone")
		p.fails("too many arguments", "browse", "jobs", "mail")
	})
}

func TestChanging(t *testing.T) {
	everywhere(t, func(t *testing.T, p testBroker) {
		require.Equal(t, "1 message replayed\n", p.ok("replay", "-died-in", "mail"))
		require.Equal(t, []string{"bad"}, p.ids("mail"))
		require.Equal(t, []any{1.0}, column(t, p.ok("cancel", "jobs", "-state", "delayed", "-json"), "done"))
		require.Equal(t, "1 message cancelled\n", p.ok("cancel", "jobs", "-seq", "1"))
		require.Equal(t, []string{"second"}, p.ids("jobs"))
		for _, verb := range []string{"pause", "resume"} {
			require.Equal(t, "jobs is "+verb+"d\n", p.ok(verb, "jobs"))
			p.with(func(b *bourse.Broker) {
				q, _ := inspect.QueueStats(t, b, "jobs")
				require.Equal(t, verb == "pause", q.Paused)
			})
		}
		require.Equal(t, "1 message purged\n", p.ok("purge", "-all", "jobs"))
		require.Equal(t, "it\n", p.ok("publish", "jobs", "-id", "it", "-priority", "2", "-group", "g", "-ttl", "2h", "-header", "s=a=b",
			"-header", "n:=9007199254740993", "-header", "yes:=true", "--", "-body"))
		status, _, errs := p.run("\x00\xff\r\n", "publish", "jobs", "-delay", "1h")
		require.Equal(t, exitOK, status, errs)
		m := p.messages("jobs")
		require.Len(t, m, 2)
		require.Equal(t, []any{"-body", 2, "g", "2h0m0s", map[string]any{"s": "a=b", "n": int64(9007199254740993), "yes": true}},
			[]any{string(m[0].Body), m[0].Level, m[0].GroupID, m[0].TTL.String(), m[0].Headers})
		require.Equal(t, []any{"\x00\xff\r\n", bourse.StateDelayed}, []any{string(m[1].Body), m[1].State})
		p.with(func(b *bourse.Broker) {
			require.NoError(t, b.Declare(ctx, bourse.Exchange{Name: "x"}, bourse.Binding{Exchange: "x", Queue: "mail", Key: "k"}))
		})
		p.ok("publish", "-exchange", "x", "-id", "routed", "k", "")
		p.fails("unroutable", "publish", "-exchange", "x", "other", "")
		require.Equal(t, []string{"bad", "routed"}, p.ids("mail"))
	})
}

// A command that is refused, or has nothing to do, does not even open the directory for writing.
func TestNothingChanges(t *testing.T) {
	everywhere(t, func(t *testing.T, p testBroker) {
		var before map[string]string
		if p.b == nil {
			before = files(t, p.dir)
		}
		p.fails("would permanently delete 3 messages of jobs: pass -all", "purge", "jobs")
		p.fails("or -all", "cancel", "jobs")
		p.fails("or -all", "cancel", "jobs", "-limit", "1")
		p.fails("or -all", "replay")
		p.fails("it is empty", "cancel", "jobs", "-id", "")
		p.fails("-limit is 0", "cancel", "jobs", "-all", "-limit", "0")
		p.fails("-all cannot be combined", "cancel", "jobs", "-all", "-id", "first")
		p.fails("cannot be combined with a filter", "cancel", "jobs", "-seq", "1", "-id", "second")
		p.fails("too many arguments", "cancel", "jobs", "-all", "first")
		p.fails("no message of jobs matches", "cancel", "jobs", "-id", "fourth")
		p.fails("not found", "cancel", "jobs", "-seq", "9")
		for _, verb := range []string{"pause", "publish", "purge -all", "cancel -all", "replay -all"} {
			p.fails(`"jbos"`, strings.Fields(verb+" jbos")...)
		}
		require.Equal(t, "2 messages would be cancelled\n", p.ok("cancel", "jobs", "-state", "ready", "-dry-run"))
		require.Equal(t, "1 message would be replayed\n", p.ok("replay", "-all", "-dry-run"))
		require.Equal(t, "0 messages cancelled\n", p.ok("cancel", "jobs", "-text", "nowhere"))
		if p.b == nil {
			require.True(t, maps.Equal(before, files(t, p.dir)), "the directory has changed")
		}
		require.Equal(t, []string{"first", "second", "third"}, p.ids("jobs"))
		require.Equal(t, []string{"bad"}, p.ids(bourse.ParkingQueue))
	})
}

func TestNoDirectoryByATypo(t *testing.T) {
	parent := t.TempDir()
	for _, dir := range []string{parent, filepath.Join(parent, "dtaa")} {
		for _, args := range []string{"publish q x", "pause q", "purge -all q", "cancel -all q", "replay -all", "top", "tail q", "find x"} {
			testBroker{t: t, dir: dir}.fails("not the directory of a broker", strings.Fields(args)...)
		}
		status, _, errs := bourseOn("definitions", "import", "-vhost", "shop", importableExport(t), dir)
		require.Equal(t, exitError, status)
		require.Contains(t, errs, "-create makes one")
	}
	require.Empty(t, files(t, parent))
	testBroker{t: t, dir: running(t, filled(t)).dir}.fails("-at reaches a running program", "pause", "jobs")
	for _, args := range [][]string{{"top"}, {"-at", "", "top"}, {"-json"}, {"-at"}, {"-json", "compact", parent}} {
		status, _, errs := bourseOn(args...)
		require.Equal(t, exitError, status, args)
		require.Regexp(t, "-at", errs, args)
	}
}

// Listings and actions take more than one response of the API, and bodies are longer than a preview.
func TestAllThatMatch(t *testing.T) {
	p, large := running(t, t.TempDir()), strings.Repeat("é", 700_000)
	require.NoError(t, p.b.Declare(ctx, bourse.Queue{Name: "q"}))
	require.NoError(t, p.b.PublishBatch(ctx, slices.Repeat([]bourse.Message{{RoutingKey: "q", Body: []byte("match")}}, 2100)))
	require.NoError(t, p.b.Publish(ctx, bourse.Message{RoutingKey: "q", ID: "large", Body: []byte(large)}))
	bodies := column(t, p.ok("browse", "q", "-json"), "body")
	require.Len(t, bodies, 2101)
	require.True(t, bodies[2100] == large && p.ok("browse", "q", "-seq", "2101", "-raw") == large)
	require.Equal(t, 51, strings.Count(p.ok("browse", "q"), "\n"))
	require.Equal(t, "5 messages cancelled; -limit is reached\n", p.ok("cancel", "q", "-text", "match", "-limit", "5"))
	require.Equal(t, "2095 messages cancelled\n", p.ok("cancel", "q", "-text", "match"))
	require.Equal(t, []string{"large"}, p.ids("q"))
}

func TestReplayThatFails(t *testing.T) {
	p := running(t, filled(t))
	require.NoError(t, p.b.Delete(ctx, bourse.Queue{Name: "mail"}))
	p.fails("id bad: ", "replay", "-all")
	p.at = served(t, admin.Handler(p.b, admin.Options{BehindLogin: true, ReadOnly: true}))
	p.fails("this handler is read-only", "replay", "-all")
}

func TestNoCommandsForTheTerminal(t *testing.T) {
	const name, hostile = "../a?b#\u202e%2F", "\x1b]0;x\a\x1b[2J\u009b2J\r\n\tfake\x7f"
	everywhere(t, func(t *testing.T, p testBroker) {
		p.with(func(b *bourse.Broker) {
			require.NoError(t, b.Declare(ctx, bourse.Queue{Name: name}, bourse.Exchange{Name: "h", Kind: bourse.HeadersMatch},
				bourse.Binding{Exchange: "h", Queue: name, Headers: map[string]any{"h": hostile}}))
			for _, body := range []string{hostile, hostile, hostile + "\x9b\xff"} {
				require.NoError(t, b.Publish(ctx, bourse.Message{RoutingKey: name, ID: name, Headers: map[string]any{name: hostile},
					Body: []byte(body)}))
			}
			d, err := b.Get(ctx, name)
			require.NoError(t, err)
			require.NoError(t, d.Reject(hostile+"\x9b"))
			testenv.Until(t, func() bool { q, _ := inspect.QueueStats(t, b, bourse.ParkingQueue); return q.Ready == 2 })
		})
		for _, args := range [][]string{
			{"stats"}, {"top", "-count", "1"}, {"browse", name}, {"browse", name, "-seq", "2"}, {"browse", name, "-seq", "3"},
			{"browse", bourse.ParkingQueue, "-seq", "2"}, {"find", name}, {"tail", name, "-count", "2"}, {"pause", name},
		} {
			for _, out := range []string{p.ok(args...), p.ok(append(args, "-json")...)} {
				require.Contains(t, out, "a?b#", args)
				require.True(t, utf8.ValidString(out), args)
				require.False(t, strings.ContainsFunc(out, func(r rune) bool { return r != '\n' && unicode.IsControl(r) }), "%q", out)
				require.False(t, out[0] != '{' && strings.Contains(out, "\u202e"), "%q", out)
			}
		}
		require.Equal(t, 3, strings.Count(p.ok("browse", name), "\n"))
		require.Equal(t, hostile, column(t, p.ok("browse", name, "-json"), "body")[0])
		_, _, errs := p.run("", "browse", "-"+hostile)
		require.NotContains(t, errs, "\x1b")
	})
}

func TestUnixSocket(t *testing.T) {
	if runtime.GOOS == "windows" {
		t.Skip("Wine has no such sockets")
	}
	p, mux := running(t, filled(t)), http.NewServeMux()
	mux.Handle("/ops/", admin.Handler(p.b, admin.Options{BehindLogin: true}))
	t.Chdir(t.TempDir()) // the path of a socket is short
	for socket, h := range map[string]http.Handler{"plain.sock": admin.Handler(p.b, admin.Options{BehindLogin: true}), "prefix.sock": mux} {
		l, err := net.Listen("unix", socket)
		require.NoError(t, err)
		server := &httptest.Server{Listener: l, Config: &http.Server{Handler: h}}
		server.Start()
		defer server.Close()
	}
	for _, p.at = range []string{"unix:plain.sock", "unix://plain.sock", "unix:prefix.sock:/ops/"} {
		p.ok("publish", "mail", "x")
	}
	require.Len(t, p.ids("mail"), 3)
	p.at = "unix:none.sock"
	p.fails("none.sock", "stats")
}

func TestProtectionOfAHandler(t *testing.T) {
	p := running(t, filled(t))
	p.at = served(t, admin.Handler(p.b, admin.Options{}))
	p.fails("set admin.Options.Password", "stats")
	p.fails("set admin.Options.BehindLogin", "backup", filepath.Join(t.TempDir(), "backup.tar"))
	p.ok("cluster", "-probe", "live")

	p.at = served(t, admin.Handler(p.b, admin.Options{Password: "s3cret\n"}))
	p.fails("pass valid credentials", "stats")
	p.at = strings.Replace(p.at, "//", "//me:s3cret@", 1)
	p.ok("stats")
}

func TestLogin(t *testing.T) {
	p := running(t, filled(t))
	h := admin.Handler(p.b, admin.Options{BehindLogin: true})
	var redirected atomic.Bool
	elsewhere := served(t, http.HandlerFunc(func(http.ResponseWriter, *http.Request) { redirected.Store(true) }))
	address := served(t, http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		switch _, password, _ := r.BasicAuth(); {
		case strings.HasPrefix(r.URL.Path, "/moved"):
			http.Redirect(w, r, elsewhere, http.StatusTemporaryRedirect)
		case password == "s3cret/@" || r.Header.Get("X-Token") == "s3cret":
			h.ServeHTTP(w, r)
		default:
			http.Error(w, fmt.Sprint(password, r.Header), http.StatusUnauthorized)
		}
	}))
	as := func(password string) string { return strings.Replace(address, "//", "//me:"+password+"@", 1) }
	for _, c := range []struct {
		args []string
		why  string
	}{
		{[]string{"-at", as("s3cret%2F%40") + "/#/queues", "pause", "jobs"}, ""},
		{[]string{"-at=" + address, "-H", "X-Token: s3cret", "stats"}, ""},
		{[]string{"stats", "--at", address, "-H=X-Token:s3cret"}, ""},
		{[]string{"-at", address, "stats"}, "401 Unauthorized: pass valid credentials in BOURSE_HEADER, or for a loopback address"},
		{[]string{"-at", as("s3cret"), "-H", "Cookie: s3cret", "stats"}, "401"},
		{[]string{"-at", as("s3cret") + "/moved", "stats"}, "not followed"},
		{[]string{"-at", as("s3cret/x"), "stats"}, "%2F"},
		{[]string{"-at", "me:s3cret@" + address[7:], "stats"}, "-at wants http://"},
		{[]string{"-at", address + "?token=s3cret", "stats"}, "has a query"},
		{[]string{"-at", address, "-H", "Bearer s3cret", "stats"}, "want a header"},
		{[]string{"-at", address, "publish", "-header", "Authorization: Basic s3cret==", "q", "x"}, "-H"},
		{[]string{"stats", as("s3cret")}, "pass the address with -at"},
		{[]string{"dump", as("s3cret")}, "closed directory"},
		{[]string{as("s3cret"), "stats"}, "no command"},
	} {
		status, out, errs := bourseOn(c.args...)
		require.Equal(t, c.why == "", status == exitOK, "%v: %s", c.args, errs)
		require.Contains(t, errs, c.why)
		require.NotContains(t, out+errs, "s3cret", c.args)
	}
	require.False(t, redirected.Load())
	t.Setenv("BOURSE_LOGIN", "me:s3cret/@")
	testBroker{t: t, at: address}.ok("stats")
	t.Setenv("BOURSE_LOGIN", "")
	t.Setenv("BOURSE_HEADER", "X-Token: s3cret\n")
	testBroker{t: t, at: address}.ok("stats")
}

// A wrong prefix may lead to a page that answers everything.
func TestAnotherServer(t *testing.T) {
	for _, answer := range []string{"<html>", "{}", "null", ""} {
		p := testBroker{t: t, at: served(t, http.HandlerFunc(func(w http.ResponseWriter, _ *http.Request) { io.WriteString(w, answer) }))}
		for _, args := range []string{"stats", "top", "browse q", "tail q", "pause q", "purge -all q", "publish q x", "replay -all",
			"definitions export", "definitions import -"} {
			p.fails("check the prefix", strings.Fields(args)...)
		}
	}
	p := running(t, filled(t))
	h := admin.Handler(p.b, admin.Options{BehindLogin: true})
	p.at = served(t, http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		if r.Method != http.MethodGet {
			panic(http.ErrAbortHandler)
		}
		h.ServeHTTP(w, r)
	}))
	p.fails("may have taken effect", "publish", "jobs", "x")
	p.at = served(t, http.HandlerFunc(func(_ http.ResponseWriter, r *http.Request) { <-r.Context().Done() }))
	p.fails("-timeout of 1ms has expired", "stats", "-timeout", "1ms")
}

// screen is what a command prints while the test reads it.
type screen struct {
	mu   sync.Mutex
	text strings.Builder
}

func (s *screen) Write(b []byte) (int, error) {
	s.mu.Lock()
	defer s.mu.Unlock()
	return s.text.Write(b)
}

func (s *screen) String() string {
	s.mu.Lock()
	defer s.mu.Unlock()
	return s.text.String()
}

// started runs a command until the function that it returns interrupts it.
func started(t *testing.T, args ...string) (out *screen, shows func(string), interrupt func()) {
	interrupted, cancel := context.WithCancel(ctx)
	out, status := &screen{}, make(chan int, 1)
	go func() { status <- runOn(console{interrupted, nil, out, out}, args) }() // interrupt ends it and waits
	t.Cleanup(cancel)
	shows = func(text string) {
		testenv.Until(t, func() bool { return len(status) > 0 || strings.Contains(out.String(), text) }, text)
		require.Contains(t, out.String(), text)
	}
	return out, shows, func() { cancel(); require.Equal(t, exitOK, <-status, out.String()) }
}

func TestTailAndTopFollow(t *testing.T) {
	testenv.NotQuick(t)
	dir := filled(t)
	b := opened(t, dir)
	var now atomic.Value
	now.Store(admin.Handler(b, admin.Options{BehindLogin: true}))
	at := served(t, http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) { now.Load().(http.Handler).ServeHTTP(w, r) }))
	out, shows, interrupt := started(t, "-at", at, "tail", "jobs", "-n", "1")
	_, topShows, interruptTop := started(t, "-at", at, "top", "-every", "100ms")
	shows("third")
	topShows("; 2 ready")
	require.NoError(t, b.Publish(ctx, bourse.Message{RoutingKey: "jobs", Priority: 2, Body: []byte("urgent")}))
	shows("urgent")
	require.NoError(t, b.Close())
	shows("trying again")
	b = opened(t, dir)
	require.NoError(t, b.PublishBatch(ctx, slices.Repeat([]bourse.Message{{RoutingKey: "jobs", Body: []byte("many")}}, 299)))
	require.NoError(t, b.Publish(ctx, bourse.Message{RoutingKey: "jobs", Body: []byte("the end")}))
	now.Store(admin.Handler(b, admin.Options{BehindLogin: true}))
	shows("the end")
	topShows("; 303 ready")
	interrupt()
	interruptTop()
	require.Contains(t, out.String(), "44 messages not shown")
	require.Equal(t, []int{0, 1, 255}, []int{strings.Count(out.String(), "second"), strings.Count(out.String(), "urgent"),
		strings.Count(out.String(), "B  many")})
	q, _ := inspect.QueueStats(t, b, "jobs")
	require.Equal(t, []any{303, uint64(0)}, []any{q.Ready, q.Delivered}, "tail takes nothing")

	require.NoError(t, b.Close())
	closed := testBroker{t: t, dir: dir}
	require.Equal(t, 10, strings.Count(closed.ok("tail", "jobs"), "\n"), "it ends, so that the program can start")
	require.Len(t, column(t, closed.ok("top", "-json"), "queues"), 1)
}

// importableExport returns the path of a real RabbitMQ's export, without the bindings that an import refuses.
func importableExport(t *testing.T) string {
	export, err := os.ReadFile("../../admin/internal/definitions/testdata/rabbitmq/3.10.8/management.json")
	require.NoError(t, err)
	path := filepath.Join(t.TempDir(), "rabbit.json")
	require.NoError(t, os.WriteFile(path, admintest.WithoutLostRoutes(t, export), 0o600))
	return path
}

func TestDefinitions(t *testing.T) {
	dir, rabbitFile := filepath.Join(t.TempDir(), "new"), importableExport(t)
	tool := func(want int, args ...string) string {
		t.Helper()
		status, out, errs := bourseOn(append([]string{"definitions"}, args...)...)
		require.Equal(t, want, status, errs)
		return out + errs
	}
	require.Contains(t, tool(exitError, "import", rabbitFile, dir, "-create"), `choose one of ["/" "shop"]`)
	require.Contains(t, tool(exitError, "import", rabbitFile, dir, "-create", "-vhost", "shop", "-strict"), `exchange "lottery"`)
	require.Contains(t, tool(exitOK, "import", rabbitFile, dir, "-create", "-vhost", "shop", "-dry-run"), "would be imported")
	require.Contains(t, tool(exitError, "import", rabbitFile, "-vhost", "shop"), "nothing is imported yet")
	require.Contains(t, tool(exitOK, "import", rabbitFile, "-vhost", "shop", "-dry-run"), `queue "events": left out: there are no streams`)
	require.NoDirExists(t, dir)
	require.Contains(t, tool(exitOK, "import", rabbitFile, dir, "-create", "-vhost", "shop"), "10 exchanges, 23 queues and 16 bindings")
	tool(exitOK, "import", rabbitFile, dir, "-vhost", "shop")
	export := filepath.Join(t.TempDir(), "export.json")
	require.Contains(t, tool(exitOK, "export", dir, export), `queue "mail", MaxRetries: left out`)
	require.Contains(t, tool(exitError, "export", dir, export), "exists")
	text, err := os.ReadFile(export)
	require.NoError(t, err)

	p := running(t, t.TempDir())
	require.NoError(t, p.b.Declare(ctx, bourse.Queue{Name: "once"}))
	p.fails("MaxRetries", "definitions", "import", export, "-dry-run")
	p.fails("MaxRetries", "definitions", "import", export)
	require.NoError(t, p.b.Delete(ctx, bourse.Queue{Name: "once"}))
	p.ok("definitions", "import", export, "-dry-run")
	require.Empty(t, inspect.Declarations(t, p.b))
	var wide []byte // as PowerShell redirects it
	for _, unit := range utf16.Encode([]rune("\ufeff" + strings.ReplaceAll(string(text), "\n", "\r\n"))) {
		wide = append(wide, byte(unit), byte(unit>>8))
	}
	status, out, errs := p.run(string(wide), "definitions", "import", "-", "-json")
	require.Equal(t, exitOK, status, errs)
	require.Equal(t, []any{22.0}, column(t, out, "queues"), "all but the transient one")
	require.Equal(t, string(text), p.ok("definitions", "export"))
}

func TestRetryingJobs(t *testing.T) {
	everywhere(t, func(t *testing.T, p testBroker) {
		p.with(func(b *bourse.Broker) {
			require.NoError(t, b.Declare(ctx, bourse.Queue{Name: "q", Retry: bourse.Backoff{Min: time.Hour}}))
			require.NoError(t, b.PublishBatch(ctx, []bourse.Message{{RoutingKey: "q", ID: "failed"}, {RoutingKey: "q", Delay: time.Hour}}))
			fail := func(context.Context, *bourse.Delivery) error { return errors.New("smtp:\nrefused") }
			_, err := b.StartWork(ctx, "q", fail, bourse.WorkOptions{})
			require.NoError(t, err)
			testenv.Until(t, func() bool { q, _ := inspect.QueueStats(t, b, "q"); return q.Delayed == 2 })
		})
		require.Regexp(t, `failed +- +1 +smtp:\\nrefused`, p.ok("browse", "q"))
		require.Regexp(t, `waiting +retrying\nlast error +smtp:\\nrefused\n`, p.ok("browse", "q", "-seq", "1"))
		require.Equal(t, []any{"smtp:\nrefused"}, column(t, p.ok("find", "-text", "REFUSED", "-json"), "last_error"))
		require.Equal(t, "1 message cancelled\n", p.ok("cancel", "q", "-waiting", "scheduled"))
		require.Equal(t, []string{"failed"}, p.ids("q"))
	})
}

func TestUnansweredQueriesAreNoEmptyBroker(t *testing.T) {
	b, outage := brokertest.WithOutage(brokertest.Open(t, bourse.Options{}, bourse.Queue{Name: "jobs"}))
	p := testBroker{t: t, at: served(t, admin.Handler(b, admin.Options{BehindLogin: true}))}
	p.ok("stats")
	outage.Stats.Store(true)
	status, out, errs := p.run("", "stats")
	require.NotEqual(t, exitOK, status)
	require.Empty(t, out)
	require.NotEmpty(t, errs)
	_, err := readAll(t.Context(), b, io.Discard)
	require.ErrorIs(t, err, brokertest.ErrUnanswered)
}
