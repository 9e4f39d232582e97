package discovery

import (
	"log/slog"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/boursemq/bourse/replicate/internal/problems"
	"github.com/boursemq/bourse/replicate/internal/stopper"
	"github.com/boursemq/bourse/replicate/internal/timing"
)

func TestOwnAddressIsGone(t *testing.T) {
	for name, fails := range map[string]bool{"with OnFailure": true, "without": false} {
		t.Run(name, func(t *testing.T) {
			synctest.Test(t, func(t *testing.T) {
				var successor atomic.Value
				failures := make(chan error, 1)
				a := OwnAddress{
					NodeID: 1, Address: "192.0.2.1:7000", Timing: timing.Timeouts{RTT: timing.DefaultRTT}, Stopper: stopper.New(),
					Problems:  problems.NewList(slog.New(slog.DiscardHandler)),
					Successor: func() string { address, _ := successor.Load().(string); return address },
				}
				if fails {
					a.Fail = func(err error) { failures <- err }
				}
				a.Stopper.Go(a.Watch)
				defer a.Stopper.Stop()
				lasts := func(address string, d time.Duration) {
					successor.Store(address)
					time.Sleep(d)
					synctest.Wait()
				}
				for range 3 {
					lasts("192.0.2.2:7000", timing.MinLease/2)
					lasts("", timing.MinLease/2)
				}
				require.Empty(t, a.Problems.All())
				require.Empty(t, failures)

				lasts("192.0.2.2:7000", 2*timing.MinLease)
				require.Len(t, a.Problems.All(), 1)
				require.Contains(t, a.Problems.All()[0].Text, "now has the address 192.0.2.2:7000")
				if fails {
					require.ErrorContains(t, <-failures, "Restart the node")
					return
				}
				lasts("", timing.MinLease)
				require.Empty(t, a.Problems.All())
			})
		})
	}
}
