package replicate

import pb "github.com/lni/dragonboat/v4/raftpb"

// space is what a node knows about its disk.
type space struct{}

// spaceReport is the part of a hello that describes the disk.
type spaceReport struct {
	Free, Total int64 // bytes of the file system; 0, 0: unknown
	Full        bool  // it has no room for new messages
	Degraded    bool  // it stores no entries at all, and so does not count towards a majority
}

func (n *Node) spaceReport() spaceReport { return spaceReport{} }

// watchSpace follows the free space until Close.
func (n *Node) watchSpace() {}

// withoutUnstorable drops the entries for which this node has no room.
func (n *Node) withoutUnstorable(all []pb.Message) []pb.Message { return all }

// roomForChunk reports whether a chunk of a snapshot may be stored.
func (n *Node) roomForChunk(*pb.Chunk) bool { return true }
