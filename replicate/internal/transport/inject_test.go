package transport

import (
	"testing"
	"testing/synctest"

	"github.com/lni/dragonboat/v4/config"
	pb "github.com/lni/dragonboat/v4/raftpb"

	"github.com/boursemq/bourse/internal/chans"
)

// Goal: Dragonboat's handler does not run after Close has returned, when it would panic. Method: a handler that the test holds up.

func TestCloseEndsInjection(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		tr, _ := rawTransport(t, nodeConfig{NodeID: 1, RaftAddress: "a:1", Members: map[uint64]string{1: "a:1"}})
		calls := 0
		release := make(chan struct{})
		tr.Create(config.NodeHostConfig{}, func(pb.MessageBatch) {
			calls++
			<-release
		}, nil)
		go tr.Inject(nil)
		synctest.Wait()

		closed := make(chan struct{})
		go func() {
			_ = tr.Close()
			close(closed)
		}()
		synctest.Wait()
		if chans.IsClosed(closed) {
			t.Error("Close returned while the handler was running")
		}
		close(release)
		<-closed

		tr.Inject(nil)
		if calls != 1 {
			t.Errorf("the handler ran %d times, want once, before Close", calls)
		}
	})
}
