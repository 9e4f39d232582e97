package replicate

import pb "github.com/lni/dragonboat/v4/raftpb"

// roster is what a node remembers about its cluster and the directories of the members.
type roster struct{}

// claim is the part of a hello that says whose data a node has.
type claim struct{}

// claimFor returns the claim for a member.
func (t *transport) claimFor(uint64) claim { return claim{} }

// judge decides about each hello of a member whose settings match, on both ends of a connection and before any Raft message. It runs
// before the hello is entered in peers, and may fsync. A refused hello changes no address.
func (t *transport) judge(h *hello, _ bool) *refusal { return t.judgeFeatures(h.Node, h) }

// refusalHeld is the kind of a refusal that is no problem by itself: it is brief, or the roster reports its cause.
const refusalHeld problemKind = "held"

// overhear is told of the Raft messages of an earlier release that are dropped.
func (t *transport) overhear(uint64, []pb.Message) {}

// judgeEarlier decides about a member that sends no hello, as earlier releases do. It is asked for each connection.
func (t *transport) judgeEarlier(node uint64) *refusal { return t.judgeFeatures(node, nil) }

// carries reports whether Raft messages may flow to and from a member now. It is asked for each batch and chunk, and must not block.
func (t *transport) carries(node uint64) bool { return t.hasFeatures(node) }

// votes reports whether this node takes part in Raft: it is neither waiting to form a cluster, nor rejoining, nor kept out.
func (t *transport) votes() bool { return true }

// withoutForgotten drops the messages that show this node to have forgotten entries.
func (n *Node) withoutForgotten(all []pb.Message) []pb.Message { return all }
