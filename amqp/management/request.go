package management

import (
	"context"
	"encoding/json"
	"errors"
	"net/http"
	"net/url"
	"strings"

	"github.com/boursemq/bourse"
	"github.com/boursemq/bourse/internal/errtext"
)

// request is one request with its answer. A route either answers it, or returns an error before it has written anything.
type request struct {
	*http.Request
	handler *Handler
	ctx     context.Context // ends after requestTimeout
	w       http.ResponseWriter
	query   url.Values

	user       account
	path       map[string]string   // the values of the route's wildcards
	columns    columns             // nil: all
	topologies map[*host]*topology // those that the request has read
}

// object is a JSON object. Only maps let the parameters columns and sort name any field.
type object = map[string]any

// refusal is an error with the status and the body that RabbitMQ has for it.
type refusal struct {
	status       int
	kind, reason string
}

func (e *refusal) Error() string { return e.reason }

var errNotFound = &refusal{http.StatusNotFound, "Object Not Found", "Not Found"}

func badRequest(reason string) error { return &refusal{http.StatusBadRequest, "bad_request", reason} }

// refuse answers with an error. An error of the broker means that the answer is not known now.
func (r *request) refuse(err error) {
	e, known := errors.AsType[*refusal](err)
	switch {
	case known:
	case errors.Is(err, bourse.ErrNotFound):
		e = errNotFound
	default:
		e = &refusal{http.StatusServiceUnavailable, "service_unavailable", r.explain(err)}
	}
	r.write(e.status, object{"error": e.kind, "reason": errtext.Short(e.reason)})
}

func (r *request) explain(err error) string {
	if r.ctx.Err() != nil {
		return "no answer within " + requestTimeout.String() + "; the broker is busy or unreachable"
	}
	return strings.TrimPrefix(err.Error(), "bourse: ")
}

// answer writes the columns of one object.
func (r *request) answer(o object) error {
	r.write(http.StatusOK, r.columns.of(o))
	return nil
}

func (r *request) write(status int, o object) {
	r.begin(status)
	_ = json.NewEncoder(r.w).Encode(o) // an error means that the client is gone
}

func (r *request) begin(status int) {
	header := r.w.Header()
	header.Set("Content-Type", "application/json")
	header.Set("X-Content-Type-Options", "nosniff")
	header.Set("Cache-Control", "no-cache")
	r.w.WriteHeader(status)
}

// columns is a tree of field names, from a parameter such as name,message_stats.publish. A nil subtree selects a whole value.
type columns map[string]columns

func parseColumns(list string) columns {
	if list == "" {
		return nil
	}
	root := columns{}
	for path := range strings.SplitSeq(list, ",") {
		root.add(path)
	}
	return root
}

func (c columns) add(path string) {
	name, rest, nested := strings.Cut(path, ".")
	below, listed := c[name]
	switch {
	case !nested:
		c[name] = nil
	case !listed:
		c[name] = columns{}
		c[name].add(rest)
	case below != nil:
		below.add(rest)
	}
}

// of returns the selected fields of o.
func (c columns) of(o object) object {
	if c == nil {
		return o
	}
	selected := object{}
	for name, value := range o {
		below, listed := c[name]
		if !listed {
			continue
		}
		if inner, ok := value.(object); ok {
			value = below.of(inner)
		}
		selected[name] = value
	}
	return selected
}
