package consumer

// Goal: a server can end the consumers of its clients while the disk hangs. Method: a log that blocks, in virtual time.

import (
	"testing"
	"testing/synctest"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/boursemq/bourse/engine"
	"github.com/boursemq/bourse/internal/diskhealth"
	"github.com/boursemq/bourse/internal/embedded/commandlog"
	"github.com/boursemq/bourse/internal/logapi"
)

type hangingLog struct {
	logapi.Log
	disk    *diskhealth.Meter
	resumed <-chan struct{}
}

func (l hangingLog) Propose(logapi.Proposal) error {
	defer l.disk.Begin().End(0)
	<-l.resumed
	return engine.ErrClosed
}

type neverStalled struct{ commandlog.Cluster }

func (neverStalled) Stalled(uint64) (is, can bool) { return false, false }

func TestLeaveDoesNotWaitForADiskThatHangs(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		r := openTestReplica(t)
		c := r.attach(t, 1)
		r.env.Disk = diskhealth.New(nil)
		c.log = commandlog.New(r.env, neverStalled{}, 2, commandlog.Stored)
		c.log.Open(hangingLog{disk: r.env.Disk, resumed: t.Context().Done()})

		left := make(chan struct{}, 1)
		go func() { // ends with the test at the latest
			c.Leave(false)
			left <- struct{}{}
		}()
		time.Sleep(2 * diskhealth.HungAfter)
		require.Len(t, left, 1)
	})
}
