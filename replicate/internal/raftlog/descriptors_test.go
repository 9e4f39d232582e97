package raftlog

import (
	"bytes"
	"strings"
	"sync/atomic"
	"syscall"
	"testing"
	"testing/synctest"

	"github.com/boursemq/bourse/storage"
)

// A read outlasts a short lack of file descriptors, and reports a long one without calling it corruption.
func TestReadWaitsForDescriptor(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		var refusals atomic.Int64
		fs := &storage.FaultFS{FS: new(storage.MemFS), Rule: func(op, name string, _ int) error {
			if op == "open" && strings.HasSuffix(name, ".log") && refusals.Add(-1) >= 0 {
				return syscall.EMFILE
			}
			return nil
		}}
		s, err := Open("d", Options{
			Storage: storage.Options{FS: fs, SegmentBytes: 4 << 10, CacheBytes: -1, AheadBytes: -1, OpenSegments: 8},
			Corrupt: func(err error) { t.Error(err) },
		})
		must(t, err)
		body := bytes.Repeat([]byte("x"), 3800)
		var all []Block
		for range 30 {
			blocks, err := s.Put(1, body)
			must(t, err)
			all = append(all, blocks...)
		}
		synctest.Wait()
		refusals.Store(100)
		record, err := s.Read(all[5], nil)
		must(t, err)
		if content, _ := Content(record); !bytes.Equal(body, content) || refusals.Load() > 0 {
			t.Errorf("%d bytes were read, with %d refusals left", len(content), refusals.Load())
		}
		refusals.Store(1 << 30)
		if _, err := s.Read(all[6], nil); err == nil {
			t.Error("a file was read that cannot be opened")
		}
		refusals.Store(0)
		must(t, s.Close())
	})
}
