package admin

import (
	"bytes"
	"cmp"
	"context"
	"errors"
	"io"
	"maps"
	"math"
	"net/http"
	"net/url"
	"slices"
	"strconv"
	"strings"
	"unicode/utf8"

	"github.com/boursemq/bourse/admin/internal/apierror"
	"github.com/boursemq/bourse/admin/internal/apijson"
	"github.com/boursemq/bourse/admin/internal/availability"
	"github.com/boursemq/bourse/internal/server/httplimit"
)

// Limits of a request.
const (
	maxRequestBytes    = 1 << 20
	maxSignalBytes     = 4 << 20  // the largest value, with room for white space
	maxSelectionsBytes = 16 << 20 // for an action with selections; enough for about 70 million consecutive messages
	maxListLimit       = 10_000
	defaultLimit       = 100
)

// request is an HTTP request that has been matched to a route. Its methods that read parameters collect the first error in paramErr, so
// that a route checks once after reading them all.
type request struct {
	*http.Request
	ctx       context.Context      // ends with the request, or after requestTimeout
	read      *availability.Reader // within ctx; server.call checks its error
	name, ref string               // from the path; ref is {ref} or {id}
	job, flow string               // from the path: a Message.ID, and the ID of a flow
	signal    string               // from the path: the name of a signal
	query     url.Values
	paramErr  error // the first error in a parameter that was read
}

// repeatableParams may be given more than once.
var repeatableParams = []string{"state", "id", "kind", "header", "waiting", "step", "arg"}

func (r *route) mayRepeat(param string) bool {
	return slices.Contains(repeatableParams, param) || param == "queue" && r.path == jobSearchPath
}

// newRequest rejects a query that the route would not fully understand, because an ignored filter would make an action affect every
// message.
func newRequest(r *http.Request, to *route, path []string) (*request, error) {
	query, err := url.ParseQuery(r.URL.RawQuery)
	if err != nil {
		return nil, apierror.Invalid("query", "cannot be read: %v", err)
	}
	req, known := &request{Request: r, query: query}, strings.Fields(to.params)
	for i, segment := range strings.Split(to.path, "/") {
		switch segment {
		case "{name}":
			req.name = path[i]
			known = append(known, "name")
		case "{job}":
			req.job = path[i]
			known = append(known, "job")
		case "{flow}":
			req.flow = path[i]
			known = append(known, "flow")
		case "{signal}":
			req.signal = path[i]
			known = append(known, "signal")
		case "{ref}", "{id}":
			req.ref = path[i]
		}
	}
	for _, param := range slices.Sorted(maps.Keys(query)) {
		switch {
		case !slices.Contains(known, param):
			return nil, apierror.Invalid(param, "is not a parameter of this route, which has [%s]", strings.Join(known, " "))
		case len(query[param]) > 1 && !to.mayRepeat(param):
			return nil, apierror.Invalid(param, "is given %d times", len(query[param]))
		case slices.ContainsFunc(query[param], func(value string) bool { return !utf8.ValidString(value) }):
			return nil, apierror.Invalid(param, "is not UTF-8")
		}
	}
	for param, value := range map[string]*string{"name": &req.name, "job": &req.job, "flow": &req.flow, "signal": &req.signal} {
		if !query.Has(param) || !strings.Contains(to.path, "{"+param+"}") { // Without the placeholder it is an ordinary parameter.
			continue
		}
		if *value != "-" {
			return nil, apierror.Invalid(param, `is given in the query, so the path must have "-" in its place`)
		}
		*value = query.Get(param)
		// The name of the default exchange is empty, and the broker checks the name of a signal.
		if *value == "" && param != "name" && param != "signal" {
			return nil, apierror.Invalid(param, "is empty, want an id")
		}
	}
	return req, nil
}

func (r *request) reject(err error) { r.paramErr = cmp.Or(r.paramErr, err) }

// number returns an integer parameter, or def if it is absent.
func (r *request) number(param string, def, minimum, maximum int) int {
	if !r.query.Has(param) {
		return def
	}
	n, err := strconv.Atoi(r.query.Get(param))
	if err != nil || n < minimum || n > maximum {
		r.reject(apierror.Invalid(param, "is %.40q, want a whole number from %d to %d", r.query.Get(param), minimum, maximum))
		return def
	}
	return n
}

func (r *request) flag(param string) bool { return r.choice(param, "false", "true") == "true" }

// choice returns a parameter that must be one of values. The first value is the default.
func (r *request) choice(param string, values ...string) string {
	if !r.query.Has(param) {
		return values[0]
	}
	i, err := apijson.IndexOfName(param, r.query.Get(param), values)
	r.reject(err)
	return values[i]
}

// single returns a parameter that other routes allow to repeat. It rejects several values, or an empty one.
func (r *request) single(param string) string {
	if values := r.query[param]; len(values) > 1 {
		r.reject(apierror.Invalid(param, "is given %d times, and this route takes one", len(values)))
	} else if len(values) == 1 && values[0] == "" {
		r.reject(apierror.Invalid(param, "is empty"))
	}
	return r.query.Get(param)
}

// windowJSON says which part of a list a response holds.
type windowJSON struct {
	Total  int `json:"total"`
	Offset int `json:"offset"`
}

// windowOf returns the part of all that offset and limit ask for. It is never nil.
func windowOf[T any](r *request, all []T) (windowJSON, []T) {
	offset, limit := r.number("offset", 0, 0, math.MaxInt32), r.number("limit", defaultLimit, 1, maxListLimit)
	rest := all[min(offset, len(all)):]
	return windowJSON{len(all), offset}, append([]T{}, rest[:min(limit, len(rest))]...)
}

// searchFilter returns a predicate that matches names against the parameter search, ignoring case.
func (r *request) searchFilter() func(name string) bool {
	part := foldCase([]byte(r.query.Get("search")))
	return func(name string) bool { return len(part) == 0 || bytes.Contains(foldCase([]byte(name)), part) }
}

// checkNoBody is for routes that take no body. It returns the first error in the parameters, and rejects any body but {}.
func (r *request) checkNoBody() error {
	if r.paramErr != nil {
		return r.paramErr
	}
	return misplacedParameters(r.decode(maxRequestBytes, &struct{}{}))
}

// misplacedParameters rewords the error for an unknown field in a body. That field is probably a filter that was meant for the query.
func misplacedParameters(err error) error {
	if _, ok := errors.AsType[apijson.UnknownFieldError](err); ok {
		return apierror.Invalid("request", "has %q in its body, but this route takes its parameters in the query", apierror.From(err).Field)
	}
	return err
}

// decode reads the body of r, which is a JSON object or empty, into the struct that v points to.
func (r *request) decode(maximum int64, v any) error {
	_, err := r.decodeBody(maximum, v)
	return err
}

// decodeRequired is like decode, for a route that needs a body. example is a minimal body, for the error message.
func (r *request) decodeRequired(maximum int64, v any, example string) (nulls []string, err error) {
	got, err := r.decodeBody(maximum, v)
	if err == nil && !got.Present {
		err = apierror.Invalid("request", "has no body, want a JSON object such as %s", example)
	}
	return got.Nulls, err
}

func (r *request) decodeBody(maximum int64, v any) (apijson.Decoded, error) {
	if r.ContentLength > maximum {
		return apijson.Decoded{}, apierror.TooLarge(maximum)
	}
	if r.Body == nil || r.Body == http.NoBody {
		return apijson.Decoded{}, nil
	}
	body := http.MaxBytesReader(nil, r.Body, maximum) // It repeats its first error, which the decoder relies on.
	got, err := apijson.Decode(body, v)
	if err == nil {
		return got, nil
	}
	// Otherwise a client that is still sending would get a connection reset instead of the error.
	if _, unread := io.Copy(io.Discard, body); errors.Is(unread, httplimit.ErrBusy) {
		err = errBusy()
	}
	return got, err
}

// unreadableBody converts the error from reading a body. A lack of room is not the fault of the client, which should try again.
func unreadableBody(err error) error {
	if errors.Is(err, httplimit.ErrBusy) {
		return errBusy()
	}
	return apierror.Invalid("request", "cannot be read: %v", err)
}
