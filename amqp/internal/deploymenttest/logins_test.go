package deploymenttest

// Goal: a file without usable users can be served, guest and the logins beside the file reach no more than their flags say, and a server
// without a login says so. Method: requests on every way in. A listener that misreports its peers stands for other hosts.

import (
	"net"
	"net/http"
	"net/http/httptest"
	"slices"
	"strconv"
	"testing"
	"testing/synctest"

	"github.com/stretchr/testify/assert"
	"github.com/stretchr/testify/require"

	"github.com/boursemq/bourse"
	"github.com/boursemq/bourse/admin"
	"github.com/boursemq/bourse/amqp"
	"github.com/boursemq/bourse/amqp/management"
	"github.com/boursemq/bourse/internal/server/deployment"
	"github.com/boursemq/bourse/internal/test/brokertest"
	"github.com/boursemq/bourse/internal/test/inspect"
	"github.com/boursemq/bourse/internal/test/testenv"
	"github.com/boursemq/bourse/remote"
)

var onlyGuest = []string{`users {"name":"guest","password":"guest","tags":"administrator"}`, allowed("guest", "/", ".*", ".*", ".*")}

// farListener says that its peers are on another host.
type farListener struct{ net.Listener }

func (l farListener) Accept() (net.Conn, error) {
	socket, err := l.Listener.Accept()
	return farConn{socket}, err
}

type farConn struct{ net.Conn }

func (farConn) RemoteAddr() net.Addr { return &net.TCPAddr{IP: net.IPv4(192, 0, 2, 1), Port: 1} }

func (s *site) webUI() http.Handler {
	mux := http.NewServeMux()
	s.MountWebUI(mux, func(user, password string) bool { return user == "ops" })
	return mux
}

func TestGuest(t *testing.T) {
	testenv.NotQuick(t)
	t.Parallel()
	for guest, want := range map[deployment.Guest][2]bool{
		"": {false, false}, deployment.GuestLocal: {true, false}, deployment.GuestAny: {true, true},
	} {
		text := fileOf(onlyGuest...)
		s := serveWith(t, read(t, text, deployment.Scope{Guest: guest}), deployment.Options{AMQP: amqp.Options{AllowPlaintext: true}})
		s.reload(text)
		l, err := net.Listen("tcp", "127.0.0.1:0")
		require.NoError(t, err)
		go s.AMQP().Serve(farListener{l}) // ends with Shutdown, which waits for it
		admits := func(address string) bool { return ask(t, address, "guest:guest / queue q") == "ok" }
		assert.Equal(t, want, [2]bool{admits(s.address), admits(l.Addr().String())}, "AMQP with %q", guest)
		s.answers("guest:other / login", "403")

		for path, h := range map[string]http.Handler{"/api/overview": s.managementAPI(), "/admin/overview": s.webUI()} {
			admits := func(peer string, headers ...string) bool {
				r, w := httptest.NewRequest("GET", path, nil), httptest.NewRecorder()
				r.RemoteAddr = peer
				r.SetBasicAuth("guest", "guest")
				for _, header := range headers {
					r.Header.Set(header, "192.0.2.1")
				}
				h.ServeHTTP(w, r)
				return w.Code == http.StatusOK
			}
			assert.Equal(t, want, [2]bool{admits("[::1]:1"), admits("192.0.2.1:1")}, "%s with %q", path, guest)
			assert.Equal(t, want[1], admits("[::1]:1", "X-Forwarded-For"), "%s with %q, behind a proxy", path, guest)
		}
	}
}

func TestEveryLoginLimitsWrongPasswords(t *testing.T) {
	synctest.Test(t, func(t *testing.T) { // the minute of the limit does not pass
		b := brokertest.Open(t, bourse.Options{})
		d, err := deployment.Open(t.Context(), read(t, fileOf(onlyGuest...), deployment.Scope{Guest: deployment.GuestAny}), b,
			deployment.Options{Broker: bourse.Options{InMemory: true}})
		require.NoError(t, err)
		defer d.Close()
		api, err := management.NewHandler(d.AMQP(), management.Options{Login: d.ManagementLogin})
		require.NoError(t, err)
		defer api.Close()
		ui := http.NewServeMux()
		d.MountWebUI(ui, func(string, string) bool { return false })

		for path, h := range map[string]http.Handler{
			"/api/overview": api, "/admin/overview": ui, "/overview": admin.Handler(b, admin.Options{Password: "guest"}),
		} {
			status := func(peer, password string) int {
				r, w := httptest.NewRequest("GET", path, nil), httptest.NewRecorder()
				r.RemoteAddr = peer
				r.SetBasicAuth("guest", password)
				h.ServeHTTP(w, r)
				return w.Code
			}
			for i := range 10 {
				assert.Equal(t, http.StatusUnauthorized, status("192.0.2.1:1", strconv.Itoa(i)), path)
			}
			assert.Equal(t, http.StatusUnauthorized, status("192.0.2.1:1", "guest"), path)
			assert.Equal(t, http.StatusOK, status("192.0.2.2:1", "guest"), path)
		}
	})
}

func TestLoginsBesideTheFile(t *testing.T) {
	testenv.NotQuick(t)
	t.Parallel()
	c, err := read(t, twoVHosts, deployment.Scope{VHost: "Shop"}).WithLogins(map[string]string{"ann": "ann-password"})
	require.NoError(t, err)
	s := serveWith(t, c, deployment.Options{})
	s.answers("ann Shop queue new; publish - orders; get orders", "ok")
	s.answers("ann / login", "530")
	s.answers("ann:other Shop login", "403")
	s.answers("admin / login", "ok")
	api := s.managementAPI()
	listed := request(api, "ann", "GET", "/api/queues").Body.String()
	require.Contains(t, listed, "orders")
	require.NotContains(t, listed, "payroll")
	require.Equal(t, http.StatusForbidden, request(s.webUI(), "ann", "GET", "/admin/vhosts/~2F/queues").Code)
	require.False(t, s.RemoteOptions(remote.ServerOptions{}).Authorize(remote.Access{Client: "ann", Action: remote.Administer}))

	ann := s.connect("ann", "Shop")
	require.ErrorContains(t, s.ReloadLogins(map[string]string{"admin": "password"}), `"admin" is in both`)
	require.ErrorContains(t, s.Reload(ctx, []byte(file(user("ann", ""), allowed("ann", "Shop", "", "", "")))), `"ann" is in both`)
	require.ErrorContains(t, s.Reload(ctx, []byte(file(allowed("ann", "Shop", "", "", "")))), `"ann" is in both`)
	s.reload(file(append(onlyGuest, `queues {"name":"orders","vhost":"Shop"}`)...))
	require.ErrorContains(t, s.ReloadLogins(map[string]string{"guest": "password"}), `"guest" is in both`)
	require.Equal(t, "ok", ann.run("queue another"))
	require.NoError(t, s.ReloadLogins(map[string]string{"bob": "bob-password"}))
	requireClosed(t, ann, "revoked")
	s.answers("bob Shop login", "ok")
}

func TestNoLoginIsAProblem(t *testing.T) {
	const cures = `-amqp-guest local or any.*-amqp-logins-file`
	certified := fileOf(`users {"name":"ann"}`, allowed("ann", "/", "", "", ""))
	hasProblem := func(s *site) bool {
		var reasons []string
		for _, p := range inspect.Stats(t, s.Main().Broker).JobProblems {
			reasons = append(reasons, p.Reason)
		}
		return slices.Contains(reasons, "no_login")
	}
	s := serveWith(t, read(t, fileOf(onlyGuest...), deployment.Scope{}), deployment.Options{})
	require.Regexp(t, `level=ERROR msg="nobody can log in.*`+cures, s.logged())
	require.Regexp(t, `(?s)"no_login".*"error".*`+cures, request(s.webUI(), "ops", "GET", "/admin/overview").Body.String())
	for text, want := range map[string]bool{file(): false, fileOf(): true, fileOf(user("ann", "monitoring")): true, certified: true} {
		s.reload(text)
		require.Equal(t, want, hasProblem(s), text)
	}
	require.NoError(t, s.ReloadLogins(map[string]string{"bob": "password"}))
	require.False(t, hasProblem(s))

	s = serveWith(t, read(t, certified, deployment.Scope{}), deployment.Options{Passwordless: true})
	require.False(t, hasProblem(s))
	require.NotContains(t, s.logged(), "nobody")
}
