package messagetest

// Goal: no way into a broker or out of it forgets a field of a message. Method: see the package comment.

import (
	"bytes"
	"encoding/json"
	"io"
	"maps"
	"net/http"
	"net/http/httptest"
	"os"
	"os/exec"
	"path/filepath"
	"reflect"
	"slices"
	"strings"
	"testing"

	"github.com/stretchr/testify/require"

	"github.com/boursemq/bourse"
	"github.com/boursemq/bourse/admin"
	"github.com/boursemq/bourse/internal/cli"
	"github.com/boursemq/bourse/internal/test/brokertest"
	"github.com/boursemq/bourse/internal/test/remotetest"
	"github.com/boursemq/bourse/remote"
	"github.com/boursemq/bourse/storage"
)

// asCLI is the environment variable that makes the test binary run as the CLI.
const asCLI = "MESSAGETEST_AS_CLI"

func TestMain(m *testing.M) {
	if os.Getenv(asCLI) != "" {
		cli.Main()
	}
	os.Exit(m.Run())
}

// world is a broker with the queue and the exchange "q", and its HTTP API.
type world struct {
	*testing.T
	fs      *storage.MemFS
	b       *bourse.Broker
	url     string
	samples []bourse.Message
}

func newWorld(t *testing.T) *world {
	w := &world{T: t, fs: new(storage.MemFS)}
	w.b = w.open(bourse.Options{Engine: brokertest.OnFS(t, w.fs)})
	w.samples = Declare(t.Context(), t, w.b, "q")
	server := httptest.NewServer(admin.Handler(w.b, admin.Options{BehindLogin: true}))
	t.Cleanup(server.Close)
	w.url = server.URL
	return w
}

func (w *world) open(opts bourse.Options) *bourse.Broker {
	b, err := bourse.NewBroker(w.Context(), brokertest.Defaults(opts))
	require.NoError(w, err)
	w.Cleanup(func() { require.NoError(w, b.Close()) })
	return b
}

// publish publishes the samples, and returns when they are ready.
func (w *world) publish() {
	require.NoError(w, w.b.PublishBatch(w.Context(), w.samples))
	Browse(w.Context(), w.T, w.b, "q", len(w.samples))
}

// publishDurable is publish without the sample that is meant to end with its process.
func (w *world) publishDurable() {
	w.samples = withoutTransient(w.samples)
	w.publish()
}

// compareIn compares the samples with the messages in b.
func (w *world) compareIn(b *bourse.Broker, exemptions ...Exemption) {
	w.Helper()
	Compare(w.T, w.Name(), w.samples, Browse(w.Context(), w.T, b, "q", len(w.samples)), append(exemptions, Stored)...)
}

func (w *world) crash() *bourse.Broker {
	return w.open(bourse.Options{Engine: brokertest.OnFS(w, brokertest.Crashed(w.fs))})
}

// restore restores a backup, and returns its directory.
func (w *world) restore() string {
	var archive bytes.Buffer
	require.NoError(w, w.b.Backup(w.Context(), &archive))
	dir := filepath.Join(w.TempDir(), "restored")
	require.NoError(w, bourse.Restore(dir, &archive))
	return dir
}

func (w *world) client() *bourse.Broker {
	return remotetest.Dial(w.T, remotetest.Serve(w.T, w.b, remote.ServerOptions{}))
}

func (w *world) request(method, path string, body []byte) []byte {
	r, err := http.NewRequestWithContext(w.Context(), method, w.url+path, bytes.NewReader(body))
	require.NoError(w, err)
	r.Header.Set("Content-Type", "application/json")
	response, err := http.DefaultClient.Do(r)
	require.NoError(w, err)
	defer func() { _ = response.Body.Close() }()
	text, err := io.ReadAll(response.Body)
	require.NoError(w, err)
	require.Equal(w, http.StatusOK, response.StatusCode, "%s %s: %s", path, body, text)
	return text
}

// list returns the objects in a member of a response.
func (w *world) list(path, member string) (all []object) {
	var response map[string]json.RawMessage
	require.NoError(w, json.Unmarshal(w.request(http.MethodGet, path, nil), &response))
	require.NoError(w, json.Unmarshal(response[member], &all))
	return all
}

// cli runs the CLI, and returns its lines of JSON.
func (w *world) cli(args ...string) (lines []object) {
	program, err := os.Executable()
	require.NoError(w, err)
	cmd := exec.CommandContext(w.Context(), program, args...)
	cmd.Env = append(os.Environ(), asCLI+"=1", "GORACE=atexit_sleep_ms=0")
	var errs bytes.Buffer
	cmd.Stderr = &errs
	out, err := cmd.Output()
	require.NoError(w, err, "%v: %s", args, &errs)
	for line := range strings.Lines(string(out)) {
		lines = append(lines, parse(w.T, line))
	}
	return lines
}

var ways = map[string]func(w *world){
	"the Go API": func(w *world) {
		w.publish()
		w.compareIn(w.b)
		Travel(w.Context(), w.T, "travel", func() *bourse.Broker { return w.b })
	},
	"remote": func(w *world) {
		client := w.client()
		for _, m := range w.samples {
			require.NoError(w, client.Publish(w.Context(), m))
		}
		w.compareIn(w.b)
		w.compareIn(client)
		Travel(w.Context(), w.T, "travel", func() *bourse.Broker { return client })
	},
	"the log": func(w *world) {
		w.publishDurable()
		w.compareIn(w.crash())
	},
	"a snapshot": func(w *world) {
		w.publishDurable()
		require.NoError(w, w.b.Compact(w.Context()))
		w.compareIn(w.crash())
	},
	"a backup": func(w *world) {
		w.publishDurable()
		w.compareIn(w.open(bourse.Options{Dir: w.restore()}))
	},
	"POST publish": func(w *world) {
		for _, m := range w.samples {
			body, err := json.Marshal(jsonOf(w.T, m, inAPI))
			require.NoError(w, err)
			w.request(http.MethodPost, "/publish", body)
		}
		w.compareIn(w.b)
	},
	"GET messages": func(w *world) {
		w.publish()
		w.compareJSON(w.list("/queues/q/messages", "messages"), inAPI, Stored, asReadyAt)
	},
	"GET job-records": func(w *world) {
		w.publish()
		w.compareJSON(w.list("/job-records", "jobs"), inAPI, Stored, asReadyAt, inRecord)
	},
	"bourse publish": func(w *world) {
		for _, m := range w.samples {
			args := []string{"publish", "-at", w.url, "-json", "-exchange", m.Exchange, "-id", m.ID}
			for field, v := range reflect.ValueOf(m).Fields() {
				if !v.IsZero() && !Exempt(field.Name, []Exemption{Stored, withoutFlag}) {
					require.Contains(w, flags, field.Name, "give the field a flag, or add it to withoutFlag")
					args = append(args, flags[field.Name]...)
				}
			}
			w.cli(append(args, m.RoutingKey, string(m.Body))...)
		}
		w.compareIn(w.b, withoutFlag)
	},
	"bourse browse": func(w *world) {
		w.publish()
		w.compareJSON(w.cli("browse", "-at", w.url, "-json", "q"), inAPI, Stored, asReadyAt)
	},
	"bourse jobs": func(w *world) {
		w.publish()
		w.compareJSON(w.cli("jobs", "-at", w.url, "-json"), inAPI, Stored, asReadyAt, inRecord)
	},
	"bourse dump": func(w *world) {
		w.publishDurable()
		inDump := maps.Clone(inAPI)
		inDump["ID"] = `{"id": "$ID"}`
		w.compareJSON(w.cli("dump", w.restore()), inDump, Stored, asReadyAt)
	},
}

func TestEveryFieldTakesEveryWay(t *testing.T) {
	for _, name := range slices.Sorted(maps.Keys(ways)) {
		t.Run(name, func(t *testing.T) { ways[name](newWorld(t)) })
	}
}
