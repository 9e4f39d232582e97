package bootstrap

import (
	"testing"
	"testing/synctest"
	"time"

	"github.com/boursemq/bourse/replicate/internal/identity"
	"github.com/boursemq/bourse/replicate/internal/test/testkit"
	"github.com/boursemq/bourse/replicate/internal/timing"
)

func TestGraceAtAnotherAddress(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		l, env := testkit.Check(t), RejoinEnv{Timing: timing.Timeouts{RTT: 50 * time.Millisecond}}
		waits := func(before identity.State, reached bool) time.Duration {
			a, began := applicant{env: env}, time.Now()
			for a.mayAsk(identity.Status{State: before}); !a.mayAsk(identity.Status{State: identity.Rejoinable, Reached: reached}); {
				<-time.After(time.Second)
			}
			return time.Since(began)
		}
		l.Equal("0s 5s 1m0s", waits(identity.Displaced, true), waits(identity.Stranded, false), waits(identity.Displaced, false))
	})
}
