package peers

import (
	"cmp"
	"encoding/json"
	"fmt"
	"strings"
	"time"

	"github.com/boursemq/bourse/internal/diskhealth"
	"github.com/boursemq/bourse/internal/model"
	"github.com/boursemq/bourse/replicate/internal/identity"
	"github.com/boursemq/bourse/replicate/internal/membership"
	"github.com/boursemq/bourse/replicate/internal/problems"
)

// Hello is what a node tells another about itself: as the first frame of each connection, in the answer to that, and then several times
// a second as a ping. It is encoded as JSON, so a release ignores the fields that it does not know.
type Hello struct {
	Cluster       string            // Config.Cluster
	Node          uint64            // Config.NodeID
	Members       map[uint64]string // Config.Members
	Address       string            // where the other members reach this node now
	Start         uint64            // random, and different for each start of the node
	To            uint64            // the member that it is meant for; 0 in the answer to a process that is no member
	Seq           uint64            // grows with each hello of one start for that member
	Moved         map[uint64]string `json:",omitempty"`        // where it dials members, if that differs from Members
	RaftAddresses map[uint64]string `json:"Library,omitempty"` // see clustermap.Map.RaftAddresses; nil until Dragonboat starts

	Expect int               `json:",omitempty"` // Config.Expect; 0 if the node has fixed members
	Table  *membership.Table `json:",omitempty"` // the newest member table that it knows

	membership.Naming

	Claim    identity.Claim
	Features []string `json:",omitempty"`
	Space    SpaceReport
	Disk     DiskReport   `json:",omitzero"`
	Clock    *ClockReport `json:",omitempty"` // nil from Replace
	Loss     LossReport
	Progress ProgressReport
	Transfer TransferReport `json:",omitzero"`
	Zone     string         `json:",omitempty"` // Config.Zone
	Leased   bool           `json:",omitempty"` // its broker has a lease
	Leads    []LedGroup     `json:",omitempty"`
	Beats    []Heartbeat    `json:",omitempty"`
	Links    *LinkReport    `json:",omitempty"`

	Landmarks []Landmark `json:",omitempty"`

	Overfull []model.QueueID `json:",omitempty"` // its long queues, while it is at its memory limit

	Finished bool `json:",omitempty"` // it is stopping, and has nothing more to commit

	// MayStop says that a Work of the node's program is ending, as it does between a signal and Broker.Shutdown.
	MayStop bool `json:",omitempty"`

	Refusal *Refusal `json:",omitempty"` // in an answer: why the sender exchanges no Raft messages with the receiver
}

// AddressOf returns where the sender dials a member.
func (h *Hello) AddressOf(node uint64) string { return cmp.Or(h.Moved[node], h.Members[node]) }

// Refusal says why two nodes exchange no Raft messages. Both report it as a problem.
type Refusal struct {
	Kind problems.Kind
	Text string // the cause and the remedy; it names nodes and never says "this node", so that it is right on both sides
	Node uint64 `json:",omitempty"` // the member that the problem concerns; 0 if each side names the other

	Raised bool `json:"-"` // the code that found the cause raises the problem itself
}

// Held is the kind of a refusal that is no problem by itself: it is brief, or package fencing reports its cause.
const Held problems.Kind = "held"

// Encode returns the hello as JSON.
func (h *Hello) Encode() []byte {
	b, err := json.Marshal(h)
	if err != nil {
		panic(err) // a field has a type that JSON cannot hold
	}
	return b
}

// SpaceReport is the section of a hello that describes the free space.
type SpaceReport struct {
	Free, Total int64 // bytes of the file system; 0, 0: unknown
	Full        bool  // it has no room for new messages
	Degraded    bool  // it stores no entries at all, or lacks a snapshot, and so does not count towards a majority

	Room     int64    // bytes that the log can still take
	Headroom int64    // bytes until it is full; may be negative
	Lacking  []uint64 `json:",omitempty"` // the groups whose snapshots it had no space for
}

// DiskReport is the section of a hello that says how well the disk works.
type DiskReport struct {
	State diskhealth.State
	Fsync time.Duration `json:",omitempty"` // the usual time of a recent one; 0 if unknown
}

// ClockReport is the section of a hello with the wall clock of the node's broker.
type ClockReport struct {
	Wall model.Instant `json:",omitempty"` // 0 if no broker is open yet
}

// LinkReport is the section of a hello that says by which paths a node reaches the others.
type LinkReport struct {
	Direct  []uint64 `json:",omitempty"` // the members to which it relays, see View.IsRelayable
	Relayed []uint64 `json:",omitempty"` // the members that it reaches only through a relay

	// KeepAlive in the first hello of a connection asks that both ends send keep-alives on it, and close it when those stop.
	KeepAlive bool `json:",omitempty"`
}

// LossReport is the section of a hello that lists the groups whose leader a node has lost.
type LossReport struct {
	Groups []LostGroup `json:",omitempty"` // by ascending group
}

// LostGroup is one node's report on a group whose leader it has lost. Only Passes ever changes, so that all nodes arrive at the same
// ranking. The JSON names are short because a hello may list hundreds of groups.
type LostGroup struct {
	Group     uint64 `json:"s"`
	Term      uint64 `json:"t"` // of the lost leader
	LastTerm  uint64 `json:"e"` // of the last entry in the log
	LastIndex uint64 `json:"i"`
	Passes    bool   `json:"p,omitempty"` // the node lags, has a full or sick disk or is shutting down, so another should lead
}

// MaxLandmarks keeps a hello below MaxHelloBytes. One landmark that differs is enough to keep a node out of all groups.
const MaxLandmarks = 64

// Landmark is an entry that a replica of the sender has committed. A receiver that has committed another one there has another history.
type Landmark struct {
	Group   uint64 `json:"s"`
	Replica uint64 `json:"r"`
	Index   uint64 `json:"i"`
	Term    uint64 `json:"t"`
}

// ProgressReport is the section of a hello that says how far a node has caught up, and what problems it has found.
type ProgressReport struct {
	Votes    bool                `json:",omitempty"`
	CaughtUp bool                `json:",omitempty"` // in all groups
	Leaving  bool                `json:",omitempty"`
	Shutdown membership.Shutdown `json:",omitempty"`
	Drained  bool                `json:",omitempty"` // it is being removed, and its broker has shut down
	Changes  map[uint64]string   `json:",omitempty"` // from the leader of the metadata group: engine.MemberStats.Change, by member
	Stored   uint64              `json:",omitempty"` // the sum of the last indexes of the groups that all members have
	Lag      uint64              `json:",omitempty"` // see engine.MemberStats
	Reaches  []uint64            `json:",omitempty"` // the members with which it exchanges Raft messages
	Problems []ReportedProblem   `json:",omitempty"`

	Definitions string `json:",omitempty"` // see Node.SetDefinitions

	Jobs []model.JobProblem `json:",omitempty"` // of its broker and the clients of that
}

// ReportedProblem is a problem in a hello.
type ReportedProblem struct {
	Kind problems.Kind
	Node uint64
	Text string
}

// TransferReport is the section of a hello about snapshots.
type TransferReport struct {
	Blocks bool   `json:",omitempty"` // it accepts the offer of a snapshot whose bodies are sent separately
	Has    uint64 `json:",omitempty"` // in the answer to an offer, the entry up to which it needs no bodies
}

// LedGroup is what a leader says about its group. The JSON names are short because a hello may list hundreds of groups.
type LedGroup struct {
	Group uint64  `json:"s"`
	Term  uint64  `json:"t"`
	Index uint64  `json:"i,omitempty"` // of its last entry
	Load  float64 `json:"l,omitempty"` // commands a second
	Bytes int64   `json:"b,omitempty"` // of the messages and the last snapshot

	Leader uint64 `json:"-"` // the leader; the receiver of the hello sets it
}

// Heartbeat says that a replica leads a group in a term. The JSON names are short because a hello may list many heartbeats.
type Heartbeat struct {
	Group  uint64 `json:"s"`
	Term   uint64 `json:"t"`
	Leader uint64 `json:"l"` // its replica id
}

const (
	// MaxHelloBytes is the maximum size of an encoded hello.
	MaxHelloBytes = 64 << 10

	// MaxZoneBytes is the maximum length of Config.Zone.
	MaxZoneBytes = 64

	// RequiredMark precedes the name of a feature in Hello.Features if the sender requires that feature of all members.
	RequiredMark = "!"

	// HoldMark is among Hello.Features if the sender has Config.HoldFeatures.
	HoldMark = "hold"
)

// ValidZone reports whether a text can be the zone of a node.
func ValidZone(zone string) bool {
	return len(zone) <= MaxZoneBytes && !strings.ContainsFunc(zone, func(r rune) bool { return r <= ' ' || r > '~' })
}

// MaxReportedGroups is the maximum number of groups in each list of a hello, which keeps the hello below MaxHelloBytes.
const MaxReportedGroups = 256

// Refuse returns a refusal in which each of the two nodes names the other as the cause.
func Refuse(kind problems.Kind, format string, args ...any) *Refusal {
	return RefuseAbout(kind, 0, format, args...)
}

// RefuseAbout returns a refusal that concerns one member, whichever node reports it.
func RefuseAbout(kind problems.Kind, node uint64, format string, args ...any) *Refusal {
	return &Refusal{Kind: kind, Node: node, Text: fmt.Sprintf(format, args...)}
}

// RefuseTooOld returns the refusal of a member that lacks what every node needs: hellos, ALPN, or a feature of the baseline.
func RefuseTooOld(node uint64, name string) *Refusal {
	return RefuseAbout(problems.OldRelease, node,
		"node %s is refused: its release is too old for a rolling upgrade. Stop all nodes, upgrade them, and start them again", name)
}
