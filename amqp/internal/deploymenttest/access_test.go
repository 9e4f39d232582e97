package deploymenttest

// Goal: HTTP and package remote give a user no more than the file does, and nothing leaves a virtual host out. Method: tables of requests
// to one deployment with two virtual hosts.

import (
	"bytes"
	"fmt"
	"io"
	"net"
	"net/http"
	"net/http/httptest"
	"os"
	"path/filepath"
	"strings"
	"testing"

	"github.com/stretchr/testify/assert"
	"github.com/stretchr/testify/require"

	"github.com/boursemq/bourse"
	"github.com/boursemq/bourse/amqp"
	"github.com/boursemq/bourse/internal/server/deployment"
	"github.com/boursemq/bourse/internal/test/admintest"
	"github.com/boursemq/bourse/remote"
)

var twoVHosts = file(
	`queues {"name":"mine"}`, `queues {"name":"payroll"}`, `queues {"name":"orders","vhost":"Shop"}`,
	`exchanges {"name":"mine","type":"fanout"}`,
	user("root", "administrator"), allowed("root", "/", ".*", ".*", ".*"), allowed("root", "Shop", ".*", ".*", ".*"),
	user("boss", "administrator"), allowed("boss", "/", "mine", "mine", "mine"),
	user("watcher", "monitoring"), allowed("watcher", "Shop", ".*", ".*", ".*"),
	user("clerk", "management"), allowed("clerk", "Shop", "", "", ""),
	user("sender", ""), allowed("sender", "/", "new", "amq.default|mine", ""),
)

func request(h http.Handler, login, method, path string) *httptest.ResponseRecorder {
	r, w := httptest.NewRequest(method, path, nil), httptest.NewRecorder()
	name, password, given := strings.Cut(login, ":")
	if !given {
		password = name + "-password"
	}
	r.SetBasicAuth(name, password)
	h.ServeHTTP(w, r)
	return w
}

func TestTwoVHosts(t *testing.T) {
	s := serve(t, twoVHosts, bourse.Options{}, amqp.Options{})
	s.answers("root / publish - payroll", "1 confirmed")
	s.answers("root Shop publish - orders times=2", "2 confirmed")
	t.Run("web UI", s.testWebUI)
	t.Run("remote", s.testRemote)
	t.Run("metrics", s.testMetrics)
	t.Run("backup", s.testBackup)

	require.Equal(t, http.StatusOK, request(s.Health(), "", "GET", "/health/ready").Code)
	require.NoError(t, s.VHost("Shop").Broker.Close())
	for _, probe := range []string{"live", "ready"} {
		require.Equal(t, http.StatusServiceUnavailable, request(s.Health(), "", "GET", "/health/"+probe).Code, probe)
	}
}

func (s *site) testWebUI(t *testing.T) {
	mux := http.NewServeMux()
	s.MountWebUI(mux, func(user, password string) bool { return user == "ops" && password == "ops-password" })
	const table = `root:wrong GET /admin/overview 401
		sender GET /admin/overview 401
		ops POST SHOP/queues/orders/resume 204
		root POST SHOP/queues/orders/resume 204
		admin POST /admin/queues/mine/resume 204
		admin GET SHOP/queues/orders 200
		admin GET SHOP/queues/orders/messages 403
		admin POST SHOP/queues/orders/purge 403
		boss GET /admin/queues/mine/messages 200
		boss GET /admin/queues/payroll/messages 403
		boss GET /admin/queues/-/messages?name=payroll 403
		boss GET /admin/queues/payroll/arrivals 403
		boss GET /admin/mine/queues/payroll/summary 403
		boss GET /admin/flows 403
		boss DELETE /admin/queues/payroll 403
		watcher GET /admin/queues 200
		watcher GET /admin/queues/payroll/messages 403
		watcher GET SHOP/queues/orders/messages 200
		watcher POST SHOP/queues/orders/purge 403
		clerk GET SHOP/ 200
		clerk GET SHOP/queues 200
		clerk GET /admin/ 307
		clerk GET /admin/queues 403
		clerk GET /admin/vhosts/~2F/queues 403
		root GET /admin/vhosts/shop/queues 403`
	for line := range strings.Lines(strings.ReplaceAll(table, "SHOP", "/admin/vhosts/~53hop")) {
		row := strings.Fields(line)
		w := request(mux, row[0], row[1], row[2])
		assert.Equal(t, row[3], fmt.Sprint(w.Code), "%s%s", line, w.Body)
	}
	compact := strings.NewReplacer(" ", "", "\n", "", "\t", "")
	body := func(login, path string) string {
		return compact.Replace(request(mux, login, "GET", path).Body.String())
	}
	require.Contains(t, body("watcher", "/admin/overview"), `"vhosts":[{"name":"/"},{"name":"Shop","url":"vhosts/~53hop/"}]`)
	require.Contains(t, body("clerk", "/admin/vhosts/~53hop/overview"), `"vhosts":[{"name":"Shop"}]`)
	s.connect("sender", "/")
	require.Contains(t, body("watcher", "/admin/amqp-connections"), "sender")
	require.NotContains(t, body("clerk", "/admin/vhosts/~53hop/amqp-connections"), "sender")
}

func (s *site) testRemote(t *testing.T) {
	const secret = "a secret of the tests, which is long enough"
	server, err := remote.NewServer(s.Main().Broker, s.RemoteOptions(remote.ServerOptions{Secret: secret}))
	require.NoError(t, err)
	l, err := net.Listen("tcp", "127.0.0.1:0")
	require.NoError(t, err)
	go server.Serve(l) // ends with Shutdown, which waits for it
	defer server.Shutdown(ctx)
	dial := func(name string) (*bourse.Broker, error) {
		token, err := remote.NewToken(secret, name)
		require.NoError(t, err)
		return remote.Dial(ctx, l.Addr().String(), remote.Options{Token: token})
	}
	for _, name := range []string{"nobody", "watcher"} {
		_, err := dial(name)
		require.ErrorIs(t, err, remote.ErrDenied, name)
	}
	as := map[string]*bourse.Broker{}
	for _, name := range []string{"root", "admin", "boss", "sender"} {
		as[name], err = dial(name)
		require.NoError(t, err)
		defer as[name].Close()
	}
	get := func(b *bourse.Broker, queue string) error {
		_, err := b.Get(ctx, queue)
		return err
	}
	require.NoError(t, as["sender"].Publish(ctx, bourse.Message{RoutingKey: "mine"}))
	require.NoError(t, as["sender"].Declare(ctx, bourse.Queue{Name: "new"}))
	require.NoError(t, as["boss"].Declare(ctx, bourse.Binding{Exchange: "mine", Queue: "mine"}))
	require.NoError(t, get(as["boss"], "mine"))
	for what, err := range map[string]error{
		"the default exchange": as["boss"].Publish(ctx, bourse.Message{RoutingKey: "mine"}),
		"a target":             as["boss"].Declare(ctx, bourse.Binding{Exchange: "mine", Queue: "payroll"}),
		"a get":                get(as["boss"], "payroll"),
		"a delete":             as["boss"].Delete(ctx, bourse.Queue{Name: "payroll"}),
		"dead letters":         as["sender"].Declare(ctx, bourse.Queue{Name: "new2", DeadLetter: bourse.DeadLetter{Exchange: "mine"}}),
		"a backup of Shop":     as["admin"].Backup(ctx, io.Discard),
	} {
		assert.ErrorIs(t, err, remote.ErrDenied, what)
	}
	var backup bytes.Buffer
	require.NoError(t, as["root"].Backup(ctx, &backup))
	require.Contains(t, backup.String(), "vhosts/~53hop/SUMS")
}

func (s *site) testMetrics(t *testing.T) {
	text := request(s.Metrics(), "", "GET", "/metrics").Body.String()
	admintest.ParseMetrics(t, text)
	for _, want := range []string{
		`{vhost="/",queue="payroll"} 1`, `{vhost="Shop",queue="orders"} 2`, `bourse_memory_limit_bytes{vhost="Shop"} 536870912`,
		`bourse_definitions_info{digest="` + s.Config().Digest,
	} {
		require.Contains(t, text, want)
	}
}

func (s *site) testBackup(t *testing.T) {
	s.reload(file()) // Shop is closed, and must still be in the backup
	var backup bytes.Buffer
	require.NoError(t, s.Backup(ctx, &backup))
	s.reload(twoVHosts)
	whole := backup.Bytes()
	require.ErrorIs(t, bourse.Restore(t.TempDir(), bytes.NewReader(whole)), bourse.ErrForeignDir, "it would leave Shop out")
	for _, cut := range []string{"vhosts/~53hop/BACKUP", "vhosts/~53hop/SUMS", "PARTS"} {
		dir := t.TempDir()
		require.ErrorContains(t, deployment.Restore(dir, bytes.NewReader(whole[:bytes.Index(whole, []byte(cut))])), "truncated", cut)
		_, err := bourse.NewBroker(ctx, bourse.Options{Dir: dir})
		require.ErrorIs(t, err, bourse.ErrForeignDir, cut)
	}
	dir := filepath.Join(t.TempDir(), "new")
	require.NoError(t, deployment.Restore(dir, bytes.NewReader(whole)))
	require.ErrorIs(t, deployment.Restore(dir, bytes.NewReader(whole)), os.ErrExist)
	restored := serve(t, twoVHosts, bourse.Options{Dir: dir}, amqp.Options{})
	restored.answers("root / count payroll", "1 messages")
	restored.answers("root Shop count orders", "2 messages")
}
