package admin

import (
	"context"
	"errors"
	"strings"
	"time"

	"github.com/boursemq/bourse"
	"github.com/boursemq/bourse/admin/internal/apierror"
	"github.com/boursemq/bourse/admin/internal/apijson"
)

type stopReservationJSON struct {
	OK       bool           `json:"ok"`
	For      apijson.Millis `json:"for_ms,omitempty"`
	Needless string         `json:"needless,omitempty"`
}

func (s *server) reserveStop(r *request) (any, error) {
	var body struct {
		For apijson.Millis `json:"for_ms"`
	}
	wait := r.waitParam()
	if r.paramErr != nil {
		return nil, r.paramErr
	}
	if err := r.decode(maxRequestBytes, &body); err != nil {
		return nil, err
	}
	// The first attempt is not limited by wait_ms, which may be shorter than a commit.
	opts := bourse.StopOptions{For: time.Duration(body.For), NoWait: true}
	reservation, err := s.b.ReserveStop(r.ctx, opts)
	if errors.Is(err, bourse.ErrNotSafeToStop) {
		opts.NoWait = false
		_, _ = s.waitAtMost(r, wait, func(ctx context.Context) error { // err has the outcome
			reservation, err = s.b.ReserveStop(ctx, opts)
			return err
		})
	}
	if errors.Is(err, bourse.ErrNotSafeToStop) {
		_, why, _ := strings.Cut(err.Error(), "not safe to stop: ")
		return nil, apierror.New("unhealthy", "not safe to stop: %s", strings.TrimSuffix(why, ": "+context.Canceled.Error()))
	}
	if err != nil {
		return nil, err
	}
	return stopReservationJSON{OK: true, For: apijson.Age(reservation.For), Needless: reservation.Needless}, nil
}
