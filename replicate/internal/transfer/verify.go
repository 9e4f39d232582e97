package transfer

import (
	"errors"
	"fmt"
	"sync"
	"time"

	pb "github.com/lni/dragonboat/v4/raftpb"

	"github.com/boursemq/bourse/replicate/internal/problems"
	"github.com/boursemq/bourse/replicate/internal/snapshotfile"
)

// Dragonboat ends the process if it is given a corrupt snapshot. So both ends verify a snapshot while it passes: the sender to find the
// corruption on its own disk, and the receiver so that its life does not depend on the sender.

// errNoFirstChunk is the error for chunks that no node sends.
var errNoFirstChunk = errors.New("the snapshot does not begin with a header")

// chunkVerifier checks the chunks of the snapshots on one connection.
type chunkVerifier struct {
	file *snapshotfile.Verifier // nil between two snapshots
}

// verify returns an error if a chunk must not reach Dragonboat. That decodes the header in the first chunk, and uses the other bytes only
// after the last chunk. So the first passes only with an intact header, and the last only if all files are intact.
func (v *chunkVerifier) verify(c *pb.Chunk) error {
	switch {
	case c.ChunkId == 0 && len(c.Data) >= snapshotfile.HeaderBytes:
		v.file = snapshotfile.VerifyState(c.Filepath, c.FileSize)
	case c.ChunkId == 0 || v.file == nil:
		return errNoFirstChunk
	case c.FileChunkId == 0:
		if err := v.file.End(); err != nil {
			return err
		}
		v.file = snapshotfile.VerifyBodies(c.Filepath, c.FileInfo.FileSize)
	}
	file := v.file
	if _, err := file.Write(c.Data); err != nil || !c.IsLastChunk() {
		return err
	}
	v.file = nil
	return file.End()
}

// corruptSenderLasts is how long a corrupt snapshot counts against its sender. Dragonboat sends it again much sooner.
const corruptSenderLasts = time.Minute

// corruptSenders reports the nodes that have lately sent a corrupt snapshot. Frames have checksums, so the cause is the sender's disk.
type corruptSenders struct {
	mu     sync.Mutex // guards below; the lock of the problem list is taken under it
	timers map[uint64]*time.Timer
}

func (s *corruptSenders) report(list *problems.List, from Inbound, cause error) {
	node := from.Node()
	text := fmt.Sprintf("node %s sends a corrupt snapshot, so another node cannot catch up. Compact node %[1]s, which replaces the "+
		"snapshot, and check its volume: %s", from.NodeName(), problems.Printable(cause.Error(), problems.MaxTextBytes/2))
	s.mu.Lock()
	defer s.mu.Unlock()
	list.Raise(problems.DiskErrors, node, text)
	if timer := s.timers[node]; timer != nil {
		timer.Reset(corruptSenderLasts)
		return
	}
	if s.timers == nil {
		s.timers = map[uint64]*time.Timer{}
	}
	s.timers[node] = time.AfterFunc(corruptSenderLasts, func() { list.Clear(problems.DiskErrors, node) })
}
