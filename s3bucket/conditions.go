package s3bucket

import (
	"errors"
	"net/http"
	"sync/atomic"

	"github.com/minio/minio-go/v7"
)

// refusalsInARow is how often a store must answer 501 to a conditional write before it gets one without the condition.
const refusalsInARow = 3

var errConditionsVary = errors.New("the store answers 501 to If-None-Match only at times, so try again later")

// putFunc writes one object, with If-None-Match or without.
type putFunc func() error

// conditions learns whether a store accepts If-None-Match. Backblaze B2 answers 501 to it. Written without the condition, such a store
// looks like one that ignores it, which a broker detects: it makes a backup, and refuses Wait.
type conditions struct {
	// accepted is final, and overrides refused. A broker with Wait has seen a condition fail, so it never writes without one.
	accepted atomic.Bool
	refused  atomic.Bool
}

// create writes an object with the condition, unless the store is known to have none.
func (c *conditions) create(conditional, plain putFunc) error {
	if c.refused.Load() && !c.accepted.Load() {
		return plain()
	}
	for range refusalsInARow {
		if err := c.try(conditional); !isNotImplemented(err) || c.accepted.Load() {
			return err
		}
	}
	if err := plain(); err != nil {
		return err
	}
	// The refusals may have been an outage that has just ended. Only a refusal after a success blames the condition.
	err := c.try(conditional)
	switch {
	case c.accepted.Load():
		return errConditionsVary
	case !isNotImplemented(err):
		return err
	}
	c.refused.Store(true)
	return nil
}

func (c *conditions) try(conditional putFunc) error {
	err := conditional()
	if err == nil || isPreconditionFailed(err) {
		c.accepted.Store(true)
	}
	return err
}

func isNotImplemented(err error) bool {
	return minio.ToErrorResponse(err).StatusCode == http.StatusNotImplemented
}

func isPreconditionFailed(err error) bool {
	return minio.ToErrorResponse(err).StatusCode == http.StatusPreconditionFailed
}
