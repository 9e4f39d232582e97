package cluster

import (
	"crypto/rand"
	"io"
	"runtime"
	"runtime/metrics"
	"testing"

	"github.com/boursemq/bourse"
	"github.com/boursemq/bourse/internal/test/inspect"
	"github.com/boursemq/bourse/replicate"
)

// heapWatch passes a backup on, and notes the highest heap size meanwhile.
type heapWatch struct {
	io.Writer
	peak uint64
}

func heapBytes() uint64 {
	sample := []metrics.Sample{{Name: "/memory/classes/heap/objects:bytes"}}
	metrics.Read(sample)
	return sample[0].Value.Uint64()
}

func (w *heapWatch) Write(p []byte) (int, error) {
	w.peak = max(w.peak, heapBytes())
	return w.Writer.Write(p)
}

// One node, so that the heap is that of a node. Backup and Restore run at the same time, through a pipe.
func TestBackupMemory(t *testing.T) {
	if !*long {
		t.Skip("it writes gigabytes; run it with -long")
	}
	const messages, batch, limit = 5_000_000, 1000, 400 << 20
	cfg, ctx := newCluster(t).cfgs[0], t.Context()
	cfg.Members = map[uint64]string{cfg.NodeID: cfg.Members[cfg.NodeID]}
	c := newCallers(t)
	node, err := replicate.Start(cfg)
	c.ok(err)
	b, err := bourse.NewBroker(ctx, bourse.Options{Engine: node})
	c.ok(err)
	defer func() { c.ok(b.Close()) }()
	c.ok(b.Declare(ctx, bourse.Queue{Name: "q"}))
	ms := make([]bourse.Message, batch)
	for i := range ms {
		ms[i] = bourse.Message{RoutingKey: "q", Body: make([]byte, *backlogBody)}
		_, _ = rand.Read(ms[i].Body) // it never fails
	}
	for range messages / batch {
		c.ok(b.PublishBatch(ctx, ms))
	}
	runtime.GC()
	before, dir := heapBytes(), t.TempDir()
	from, to := io.Pipe()
	w, written := &heapWatch{Writer: to}, make(chan struct{})
	go func() { // ends with the backup; waited for below
		defer close(written)
		_ = to.CloseWithError(b.Backup(ctx, w))
	}()
	err = bourse.Restore(dir, from)
	if err == nil {
		_, err = io.Copy(io.Discard, from) // the end of the archive
	}
	_ = from.Close()
	<-written
	c.ok(err)
	t.Logf("heap: %d MB before, %d MB at most", before>>20, w.peak>>20)
	if w.peak > limit {
		t.Errorf("more than %d MB", limit>>20)
	}
	single, err := bourse.NewBroker(ctx, bourse.Options{Dir: dir})
	c.ok(err)
	s, _ := inspect.QueueStats(c, single, "q")
	c.equal("true", s.Ready == messages)
	c.ok(single.Close())
}
