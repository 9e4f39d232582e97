package admin

import (
	"context"
	"time"

	"github.com/boursemq/bourse/admin/internal/apierror"
)

// maxWait limits a long poll. It is below requestTimeout, so that a request whose wait has expired still has time to read the status.
const maxWait = 50 * time.Second

// waitParam reads the parameter wait_ms. An error goes to r.paramErr.
func (r *request) waitParam() time.Duration {
	if !r.query.Has("wait_ms") {
		return 0
	}
	d, ok := parseAge(r.query.Get("wait_ms"))
	if !ok || d > maxWait {
		r.reject(apierror.Invalid("wait_ms", "is %.40q, want at most %v; to wait longer, repeat the request", r.query.Get("wait_ms"),
			maxWait))
	}
	return d
}

// waitAtMost calls wait with a context that ends after d, and reports whether wait returned before that. If d is 0, it does not call wait.
func (s *server) waitAtMost(r *request, d time.Duration, wait func(context.Context) error) (ended bool, err error) {
	if d == 0 {
		return false, nil
	}
	ctx, cancel := context.WithCancel(r.ctx)
	defer cancel()
	defer s.clock.AfterFunc(d, cancel)()
	err = wait(ctx)
	if err != nil && ctx.Err() != nil {
		return false, nil
	}
	return true, err
}
