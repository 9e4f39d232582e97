package enginetest

import (
	"context"
	"iter"
	"math"
	"time"

	"github.com/boursemq/bourse/engine"
	"github.com/boursemq/bourse/internal/clock"
	"github.com/boursemq/bourse/internal/direct"
	"github.com/boursemq/bourse/internal/jobhealth"
	"github.com/boursemq/bourse/internal/logapi"
	"github.com/boursemq/bourse/internal/model"
	"github.com/boursemq/bourse/storage"
)

// A test double embeds one of the types in this file, and overrides the methods that its test is about.

var errUnsupported = engine.Invalid("Options.Engine", "is a test double, which cannot do that")

// Member is a direct.ClusterNode: node 1, which leads all groups and knows of no other node.
type Member struct {
	logapi.Engine
	direct.Handle
}

var _ direct.ClusterNode = (*Member)(nil)

// NewMember returns a node whose logs are those of e.
func NewMember(e logapi.Engine) *Member {
	parts := direct.Parts{ShareClocks: func(*clock.Majority) {}, ShareJobProblems: func(*jobhealth.Monitor) {}}
	return &Member{Engine: e, Handle: direct.NewHandle(parts)}
}

func (m *Member) Open(ctx context.Context, group uint64, machine logapi.Machine) (logapi.Log, error) {
	log, err := m.Engine.Open(ctx, group, machine)
	return GroupLog{log}, err
}

func (m *Member) Base() logapi.Engine                             { return m }
func (*Member) Compact(context.Context) error                     { return errUnsupported }
func (*Member) Scrub(context.Context, uint64, func() error) error { return nil }
func (*Member) Headroom() int64                                   { return math.MaxInt64 }
func (*Member) Node() uint64                                      { return 1 }
func (*Member) ClusterID() uint64                                 { return 0 }
func (*Member) Lease() time.Duration                              { return time.Hour }
func (*Member) Slept() time.Duration                              { return 0 }
func (*Member) Share()                                            {}
func (*Member) Groups() int                                       { return 1 }
func (*Member) DefaultGroups() int                                { return 0 }
func (*Member) Leader(uint64) uint64                              { return 1 }
func (*Member) Progress(uint64) (float64, uint64)                 { return 0, 0 }
func (*Member) HandOver()                                         {}
func (*Member) Report() logapi.Report                             { return logapi.Report{} }
func (*Member) Scarce() bool                                      { return false }
func (*Member) Degraded() error                                   { return nil }
func (*Member) Agree() []engine.Feature                           { return engine.Features() }
func (*Member) Found(context.Context)                             {}
func (*Member) Lacking(engine.Feature) []uint64                   { return nil }
func (*Member) Remove(context.Context, uint64) error              { return errUnsupported }
func (*Member) CancelRemoval(context.Context, uint64) error       { return errUnsupported }
func (*Member) SetVoters(context.Context, int) error              { return errUnsupported }
func (*Member) Rebalance(context.Context, int) error              { return errUnsupported }
func (*Member) PauseMoves(context.Context, bool) error            { return errUnsupported }
func (*Member) OnRemoval(func(context.Context) error)             {}
func (*Member) Replicas() (int, int)                              { return 0, 1 }
func (*Member) Hosts(uint64) ([]uint64, bool)                     { return nil, false }
func (*Member) AwaitHosts(context.Context, uint64, int) error     { return nil }
func (*Member) Revive(context.Context, map[uint64]string) error   { return errUnsupported }

func (*Member) PlanRevival(context.Context, uint64) (engine.GroupRevival, error) {
	return engine.GroupRevival{}, errUnsupported
}

func (*Member) ReserveStop(context.Context, engine.StopOptions) (engine.StopReservation, error) {
	return engine.StopReservation{}, errUnsupported
}

// GroupLog is a direct.GroupLog whose group has no other replica.
type GroupLog struct{ logapi.Log }

var _ direct.GroupLog = GroupLog{}

func (GroupLog) CatchUp(context.Context) error                         { return nil }
func (GroupLog) Behind() bool                                          { return false }
func (GroupLog) Ask(context.Context, []byte) ([]byte, error)           { return nil, logapi.ErrMoved }
func (GroupLog) Reachable() bool                                       { return true }
func (GroupLog) Host(context.Context) (logapi.Host, error)             { return nil, logapi.ErrMoved }
func (GroupLog) Leader() logapi.Host                                   { return nil }
func (GroupLog) Pin(func()) (logapi.Pinned, error)                     { return nil, errUnsupported }
func (GroupLog) Flush()                                                {}
func (GroupLog) Unconfirmed() iter.Seq[[]byte]                         { return func(func([]byte) bool) {} }
func (GroupLog) JustHandedOver() bool                                  { return false }
func (GroupLog) AwaitOthers()                                          {}
func (GroupLog) Hurry()                                                {}
func (GroupLog) Keep([]byte) error                                     { return nil }
func (GroupLog) Kept() ([]byte, error)                                 { return nil, nil }
func (GroupLog) InTouchWith(uint64) bool                               { return true }
func (GroupLog) OthersHaveLeases() bool                                { return false }
func (GroupLog) ReportOverfull([]model.QueueID)                        {}
func (GroupLog) OverfullElsewhere() ([]model.QueueID, <-chan struct{}) { return nil, nil }

// noQueues makes a logapi.Machine a direct.Replica that has no queues, and serves no proxy.
type noQueues struct{}

var _ direct.Replica = (*Machine)(nil)

func (noQueues) Visit()                                               {}
func (noQueues) Host()                                                {}
func (noQueues) Receive([]byte) error                                 { return errUnsupported }
func (noQueues) Session() uint32                                      { return 0 }
func (noQueues) Feed(uint32, func()) logapi.Feed                      { return nil }
func (noQueues) Answer(context.Context, []byte) ([]byte, error)       { return nil, logapi.ErrMoved }
func (noQueues) AnswerPinned(context.Context, []byte) ([]byte, error) { return nil, logapi.ErrMoved }
func (noQueues) Redactor() storage.Redactor                           { return nil }
func (noQueues) Contents() engine.ReplicaContents                     { return engine.ReplicaContents{} }
func (noQueues) AppendRevival(dst []byte) []byte                      { return dst }
func (noQueues) Superseded()                                          {}
func (noQueues) QueuesIn([]uint64) []string                           { return nil }
func (noQueues) QueuesAbove(int) []string                             { return nil }
func (noQueues) Features() []engine.Feature                           { return nil }
func (noQueues) Shards() []uint64                                     { return nil }
func (noQueues) Needs() []logapi.Need                                 { return nil }
func (noQueues) Apart() [][]uint64                                    { return nil }
func (noQueues) Serves() bool                                         { return false }
func (noQueues) Joining() bool                                        { return false }
