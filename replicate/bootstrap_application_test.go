package replicate

import (
	"testing"
	"testing/synctest"
	"time"

	"github.com/boursemq/bourse/replicate/internal/identity"
)

func TestGraceAtAnotherAddress(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		l, env := newChecker(t), rejoinEnv{Timing: timings{RTT: 50 * time.Millisecond}}
		waits := func(before identity.State, reached bool) time.Duration {
			a, began := application{env: env}, time.Now()
			for a.ripe(identity.Status{State: before}); !a.ripe(identity.Status{State: identity.Rejoinable, Reached: reached}); {
				<-time.After(time.Second)
			}
			return time.Since(began)
		}
		l.equal("0s 5s 1m0s", waits(identity.Displaced, true), waits(identity.Stranded, false), waits(identity.Displaced, false))
	})
}
