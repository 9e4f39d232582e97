package bodystore

import (
	"errors"
	"testing"

	"github.com/lni/dragonboat/v4/raftio"

	"github.com/boursemq/bourse"
	"github.com/boursemq/bourse/internal/logapi"
	"github.com/boursemq/bourse/replicate/internal/raftentry"
	"github.com/boursemq/bourse/replicate/internal/raftlog"
	"github.com/boursemq/bourse/replicate/internal/test/testkit"
	"github.com/boursemq/bourse/storage"
)

// eachStore runs a test on both kinds of store, each of which keeps the command "body" at ref.
func eachStore(t *testing.T, test func(c testkit.Checker, s Store, ref logapi.Ref)) {
	log, err := raftlog.Open("log", raftlog.Options{Storage: storage.Options{FS: new(storage.MemFS), SegmentBytes: 64 << 10}})
	testkit.Check(t).OK(err)
	defer func() { testkit.Check(t).OK(log.Close()) }()
	inLog := NewInLog(Env{Log: log, Cache: new(Cache)}, raftio.GetNodeInfo(1, 1))
	for name, s := range map[string]Store{"in memory": NewInMemory(), "in the log": inLog} {
		t.Run(name, func(t *testing.T) {
			entry := testkit.EncodeBatch(1, 1, []byte("body"))
			commands := raftentry.Commands(nil, entry, raftentry.ParseHeader(entry), 1, 1)
			s.Applying(commands).Keep(commands[0].Ref, 1)
			clear(entry) // Raft reuses its buffers
			test(testkit.Check(t), s, commands[0].Ref)
			s.Close()
		})
	}
	testkit.Check(t).Equal("0", log.Stats().Live)
}

func TestPinOutlivesTheLastReference(t *testing.T) {
	eachStore(t, func(c testkit.Checker, s Store, ref logapi.Ref) {
		pin := s.Pin(1)
		defer pin.Release()
		s.Applying(nil).Free(ref)
		_, err := s.Read(ref, nil)
		c.Is(err, bourse.ErrNotFound)
		body, err := pin.Read(ref, nil)
		c.Equal("body <nil>", string(body), err)
	})
}

func TestFailedRestoreChangesNothing(t *testing.T) {
	eachStore(t, func(c testkit.Checker, s Store, ref logapi.Ref) {
		added, failure := raftentry.RefAt(2, 30), errors.New("the machine refuses the snapshot")
		restore := func(keep logapi.Ref, result error) error {
			r := s.Restoring(nil)
			defer r.End()
			c.OK(r.Add(added, []byte("new")))
			return r.Restore(func() error {
				r.Keep(keep, 1)
				return result
			})
		}
		c.Is(restore(added, failure), failure)
		c.Is(restore(raftentry.RefAt(3, 30), nil), ErrSnapshot) // the snapshot lacks this command
		body, err := s.Read(ref, nil)
		c.Equal("body <nil> 1", string(body), err, s.Len())
	})
}
