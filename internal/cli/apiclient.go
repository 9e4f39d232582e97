package cli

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
	"net/netip"
	"net/url"
	"os"
	"regexp"
	"strings"
	"time"

	"github.com/boursemq/bourse"
	"github.com/boursemq/bourse/admin"
	"github.com/boursemq/bourse/internal/credential"
)

// apiClient is a client of the HTTP API of admin.Handler. The handler is that of a running program, or runs in this process on a closed
// directory or on a connection of package remote.
type apiClient struct {
	ctx       context.Context
	transport http.RoundTripper // not an http.Client, which would follow redirects with the credentials
	base      string            // the URL without credentials and trailing slash
	where     string            // for errors
	login     http.Header
	timeout   time.Duration // of a request; 0: none
	offline   bool          // the command has opened the directory itself, so nothing else changes it
}

// maxResponseBytes limits the size of a response. It leaves room for the largest message body.
const maxResponseBytes = 2 * bourse.MaxBodyBytes

// reading runs f on the running program, or on the directory opened read-only, so that the directory does not change.
func (c *call) reading(f func(*apiClient) error) error {
	return c.withAPI(open, bourse.LocalOptions{ReadOnly: true}, f)
}

// scanning is like reading, but opens a directory with openAtRest.
func (c *call) scanning(f func(*apiClient) error) error {
	return c.withAPI(openAtRest, bourse.LocalOptions{ReadOnly: true}, f)
}

// changing runs check, and then f unless check returns false or an error. For check a directory is opened read-only, so it is opened for
// writing only if there is something to do.
func (c *call) changing(check func(*apiClient) (bool, error), f func(*apiClient) error) error {
	needed := false
	err := c.reading(func(api *apiClient) (err error) {
		needed, err = check(api)
		return err
	})
	if err != nil || !needed {
		return err
	}
	return c.withAPI(open, bourse.LocalOptions{}, f)
}

func (c *call) withAPI(openDir opener, as bourse.LocalOptions, f func(*apiClient) error) error {
	api := &apiClient{ctx: c.ctx, base: "http://localhost", where: c.dir, timeout: c.timeout}
	switch {
	case c.dials():
		conn, err := c.dial()
		if err != nil {
			return err
		}
		defer conn.closeBy(c.ctx)
		api.transport = conn
		api.where = c.at
		return f(api)
	case c.dir == "":
		transport, err := api.connect(c.at, c.login)
		if err == nil {
			err = c.useOwnLogin(api)
		}
		if err != nil {
			return err
		}
		defer transport.CloseIdleConnections()
		api.transport = transport
		return f(api)
	}
	status, err := openOrJoin(c.ctx, c.dir, func() (int, error) {
		return openDir(c.ctx, c.dir, as, func(_ context.Context, b *bourse.Broker) (int, error) {
			api.transport = inProcess{ownHandler(b)}
			api.offline = true
			return exitOK, f(api)
		})
	}, func(conn *connection) (int, error) {
		api.transport = conn
		return exitOK, f(api)
	})
	if status == exitCorrupt {
		c.status = exitCorrupt
	}
	return err
}

// ownHandler returns the API for the requests of this process. It needs no login, since the command has opened b with the user's rights.
func ownHandler(b *bourse.Broker) http.Handler {
	return admin.Handler(b, admin.Options{BehindLogin: true})
}

// inProcess is an http.RoundTripper without a network.
type inProcess struct{ http.Handler }

func (h inProcess) RoundTrip(r *http.Request) (*http.Response, error) {
	served := r.Clone(r.Context())
	served.RequestURI = r.URL.RequestURI()
	if served.Body == nil {
		served.Body = http.NoBody
	}
	w := httptest.NewRecorder()
	h.ServeHTTP(w, served)
	return w.Result(), nil
}

var headerLine = regexp.MustCompile(`^([\w!#$%&'*+.^|~-]+):[ \t]*([^\x00-\x1f\x7f]*)$`)

// connect parses -at and the credentials, and returns a transport for that address. Its errors quote neither, since a password may be
// anywhere in a malformed value.
func (api *apiClient) connect(at string, headers []string) (*http.Transport, error) {
	if len(headers) == 0 {
		headers = strings.FieldsFunc(os.Getenv("BOURSE_HEADER"), func(r rune) bool { return r == '\n' || r == '\r' })
	}
	api.login = http.Header{}
	for _, line := range headers {
		m := headerLine.FindStringSubmatch(line)
		if m == nil {
			return nil, errors.New(`-H and BOURSE_HEADER want a header such as "Authorization: Bearer TOKEN"`)
		}
		api.login.Add(m[1], m[2])
	}
	dialer := &net.Dialer{Timeout: 10 * time.Second}
	transport := &http.Transport{DialContext: dialer.DialContext, TLSHandshakeTimeout: dialer.Timeout}
	if socket, ok := strings.CutPrefix(at, "unix:"); ok && socket != "" {
		socket = strings.TrimPrefix(socket, "//")
		if i := strings.LastIndex(socket, ":/"); i > 1 { // not the colon of a Windows drive letter
			api.base = api.base + strings.TrimRight(socket[i+1:], "/")
			socket = socket[:i]
		}
		transport.DialContext = func(ctx context.Context, _, _ string) (net.Conn, error) {
			return dialer.DialContext(ctx, "unix", socket)
		}
		api.where = at
		return transport, nil
	}
	u, err := url.Parse(at)
	switch {
	case !isURL(at):
		return nil, errors.New("-at wants http://HOST/PREFIX, https://HOST/PREFIX, unix:SOCKET, unix:SOCKET:/PREFIX or HOST:PORT")
	case err != nil || u.Hostname() == "" || strings.Contains(u.EscapedPath()+u.Fragment, "@"):
		return nil, errors.New("-at is not a valid address; in a password, write / ? # and % as %2F %3F %23 and %25")
	case u.RawQuery != "":
		return nil, errors.New("-at has a query; pass a token with -H")
	}
	if u.User != nil && api.login.Get("Authorization") == "" {
		password, _ := u.User.Password()
		(&http.Request{Header: api.login}).SetBasicAuth(u.User.Username(), password)
	}
	api.base = u.Scheme + "://" + u.Host + strings.TrimRight(u.EscapedPath(), "/") // drops the fragment of a web UI address
	api.where = api.base
	transport.Proxy = http.ProxyFromEnvironment
	return transport, nil
}

// useOwnLogin logs in with BOURSE_LOGIN or BOURSE_LOGIN_FILE, unless the command has other credentials, or is a probe and needs none. That
// may be the login of a serve command with the same environment, so it is sent only to this machine.
func (c *call) useOwnLogin(api *apiClient) error {
	u, err := url.Parse(api.base)
	if err != nil || api.login.Get("Authorization") != "" || c.name == "probe" {
		return err
	}
	if ip, _ := netip.ParseAddr(u.Hostname()); u.Hostname() != "localhost" && !ip.IsLoopback() {
		return nil
	}
	c.define([]Flag{{Name: loginSource.option, Default: "", fromEnvironment: true}})
	if err := c.readEnvironment(); err != nil {
		return err
	}
	text, err := c.credential(loginSource)
	if err != nil || text == "" {
		return err
	}
	logins, err := credential.Logins(text)
	if err != nil || len(logins) != 1 {
		return fmt.Errorf("%s must hold one line USER:PASSWORD", c.origin(loginSource))
	}
	(&http.Request{Header: api.login}).SetBasicAuth(logins[0].User, logins[0].Password)
	return nil
}

// apiError is an error response of the API.
type apiError struct {
	Type    string `json:"type"`
	Message string `json:"message"`
	Field   string `json:"field"`
	result  json.RawMessage
}

func (r *apiError) Error() string { return r.Message }

// forbids reports whether the login was accepted, but does not allow the request.
func (r *apiError) forbids() bool { return r.Type == "read_only" || r.Type == "denied" }

// isUnavailable reports whether err means that the broker does not answer at present, as during a restart.
func isUnavailable(err error) bool {
	refused, ok := errors.AsType[*apiError](err)
	return errors.Is(err, errUnreachable) || ok && (refused.Type == "closed" || refused.Type == "disconnected")
}

// errUnreachable means that no answer has come.
var errUnreachable = errors.New("no answer")

// ofQueue returns the query that names a queue, for a request whose path has "-" in place of the name.
func ofQueue(queue string, more url.Values) url.Values {
	query := url.Values{"name": {queue}}
	maps.Copy(query, more)
	return query
}

func (api *apiClient) get(path string, query url.Values, answer any) error {
	return api.call(http.MethodGet, path, query, nil, answer)
}

// newRequest returns a request with the credentials.
func (api *apiClient) newRequest(ctx context.Context, method, path string, body []byte) (*http.Request, error) {
	request, err := http.NewRequestWithContext(ctx, method, api.base+path, bytes.NewReader(body))
	if err != nil {
		return nil, err
	}
	maps.Copy(request.Header, api.login)
	if host := api.login.Get("Host"); host != "" {
		request.Host = host
	}
	if body != nil {
		request.Header.Set("Content-Type", "application/json")
	}
	return request, nil
}

// call makes a request. If answer is nil, no response body is expected. A *[]byte receives the raw body, and any other value the decoded
// JSON.
func (api *apiClient) call(method, path string, query url.Values, body []byte, answer any) error {
	ctx, cancel := withTimeout(api.ctx, api.timeout)
	defer cancel()
	request, err := api.newRequest(ctx, method, path, body)
	if err != nil {
		return err
	}
	request.URL.RawQuery = query.Encode()
	response, err := api.transport.RoundTrip(request)
	var text []byte
	if err == nil {
		text, err = io.ReadAll(io.LimitReader(response.Body, maxResponseBytes+1))
		_ = response.Body.Close() // it was only read
	}
	if err != nil {
		err = fmt.Errorf("%w from %s: %w", errUnreachable, api.where, firstError(context.Cause(ctx), err))
		if errors.Is(err, io.EOF) && strings.HasPrefix(api.where, "http://") {
			err = fmt.Errorf("%w; if that is the port for clients, leave out http://", err)
		}
		if method != http.MethodGet {
			err = fmt.Errorf("%w; the command may have taken effect, fully or partly", err)
		}
		return err
	}
	if len(text) > maxResponseBytes {
		return fmt.Errorf("the answer of %s has more than %d bytes", api.where, maxResponseBytes)
	}
	return api.decode(method, response.StatusCode, text, answer)
}

// decode converts a response. Its errors never quote a server other than admin.Handler, whose text might echo the credentials.
func (api *apiClient) decode(method string, status int, text []byte, answer any) error {
	if raw, ok := answer.(*[]byte); ok && status == http.StatusOK {
		*raw = text
		return nil
	}
	if answer == nil && status == http.StatusNoContent || answer != nil && status == http.StatusOK && json.Unmarshal(text, answer) == nil {
		return nil
	}
	var problem struct {
		Error  *apiError       `json:"error"`
		Result json.RawMessage `json:"result"`
	}
	ours := json.Unmarshal(text, &problem) == nil && problem.Error != nil && problem.Error.Type != "" && problem.Error.Message != ""
	said := fmt.Sprintf("%s answers %d %s", api.where, status, http.StatusText(status))
	switch {
	case status == http.StatusUnauthorized, status == http.StatusForbidden && (!ours || !problem.Error.forbids()):
		return fmt.Errorf("%s: pass valid credentials in BOURSE_HEADER, or for a loopback address USER:PASSWORD in BOURSE_LOGIN", said)
	case ours && problem.Error.Type != "no_route":
		problem.Error.result = problem.Result
		return problem.Error
	case ours:
		return fmt.Errorf("%s, %w", said, errNoRoute)
	case status/100 == 3:
		return fmt.Errorf("%s, and redirects are not followed: check the scheme, the prefix and the credentials (-H)", said)
	case status/100 == 5 && method != http.MethodGet:
		return fmt.Errorf("%s; the command may have taken effect, fully or partly", said)
	case status/100 == 5:
		return fmt.Errorf("%w: %s", errUnreachable, said)
	}
	return api.foreign(said)
}

const foreignAdvice = "which is not a response of admin.Handler: check the prefix in -at"

// errNoRoute means that the handler does not know the path. Usually the prefix is wrong.
var errNoRoute = errors.New(foreignAdvice)

func (api *apiClient) foreign(said string) error {
	return fmt.Errorf("%s, %s", said, foreignAdvice)
}

// getKnown is like get, but requires the response to have the field key. Without that check, the JSON of some other server would look like
// an empty broker.
func (api *apiClient) getKnown(path string, query url.Values, key string, answer any) error {
	var text json.RawMessage
	if err := api.get(path, query, &text); err != nil {
		return err
	}
	var fields map[string]json.RawMessage
	if json.Unmarshal(text, &fields) != nil || fields[key] == nil || json.Unmarshal(text, answer) != nil {
		return api.foreign(api.where + " answers with JSON")
	}
	return nil
}

// withJSON holds a decoded value together with its original JSON, which -json prints.
type withJSON[T any] struct {
	v    T
	text json.RawMessage
}

func (k *withJSON[T]) UnmarshalJSON(text []byte) error {
	k.text = bytes.Clone(text)
	return json.Unmarshal(text, &k.v)
}

func (k withJSON[T]) MarshalJSON() ([]byte, error) { return k.text, nil }

// follow calls step repeatedly, with a pause in between, until the command is interrupted. Once the first step has succeeded, it retries
// while the program at -at restarts. For a directory it returns the error instead, since a directory that has lost its owner may never get
// another.
func (c *call) follow(every time.Duration, step func() (more bool, err error)) error {
	for began, lost := false, false; ; began = true {
		more, err := step()
		switch {
		case c.ctx.Err() != nil:
			return nil
		case began && c.dir == "" && isUnavailable(err):
			if !lost {
				c.note("%v; trying again", err)
			}
			lost = true
		case err != nil || !more:
			return err
		default:
			lost = false
		}
		if !pause(c.ctx, every) {
			return nil
		}
	}
}

func (api *apiClient) queue(name string) (queueRow, error) {
	var answer struct{ Queue queueRow }
	err := api.getKnown("/queues/-", ofQueue(name, nil), "settings", &answer)
	return answer.Queue, err
}
