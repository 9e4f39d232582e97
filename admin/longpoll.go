package admin

import (
	"context"
	"time"

	"github.com/boursemq/bourse/admin/internal/apierror"
)

// maxWait leaves a request that has waited in vain the time to ask for the status, within requestTimeout.
const maxWait = 50 * time.Second

// waitParam reads the parameter wait_ms. An error goes to r.wrong.
func (r *request) waitParam() time.Duration {
	if !r.query.Has("wait_ms") {
		return 0
	}
	d, ok := parseAge(r.query.Get("wait_ms"))
	if !ok || d > maxWait {
		r.reject(apierror.Invalid("wait_ms", "is %.40q, want at most %v; to wait longer, repeat the request", r.query.Get("wait_ms"), maxWait))
	}
	return d
}

// waitAtMost calls wait with a context that ends after d, unless d is 0. It reports whether wait has ended before.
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
