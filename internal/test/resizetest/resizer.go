// Package resizetest has a fake cluster whose members change, for the tests that cannot import package replicate.
package resizetest

import (
	"context"
	"fmt"
	"slices"
	"sync"
	"testing"

	"github.com/boursemq/bourse"
	"github.com/boursemq/bourse/engine"
	"github.com/boursemq/bourse/internal/logapi"
	"github.com/boursemq/bourse/internal/test/enginetest"
	"github.com/boursemq/bourse/storage"
)

// Resizer is node 1 of a fake cluster. Its log is in memory. It has the voters 1 to 3, of which 3 is down, and the spare 4. Node N has the
// address nodeN:7000. A removal lasts until the test ends it.
type Resizer struct {
	*enginetest.Member

	mu     sync.Mutex
	report logapi.Report
}

// New returns an engine for Options.Engine.
func New(t testing.TB) *Resizer {
	e, err := bourse.NewLocalEngine("data", bourse.LocalOptions{FS: new(storage.MemFS), SegmentBytes: 1 << 20})
	if err != nil {
		t.Fatal(err)
	}
	r := &Resizer{Member: enginetest.NewMember(e), report: logapi.Report{Voters: 3}}
	for node := uint64(1); node <= 4; node++ {
		r.report.Members = append(r.report.Members,
			engine.MemberStats{Node: node, Address: fmt.Sprintf("node%d:7000", node), State: engine.MemberUp, Role: engine.RoleVoter})
	}
	r.report.Members[2].State = engine.MemberDown
	r.report.Members[3].Role = engine.RoleSpare
	return r
}

// Report implements direct.ClusterNode.
func (r *Resizer) Report() logapi.Report {
	r.mu.Lock()
	defer r.mu.Unlock()
	report := r.report
	report.Members = slices.Clone(report.Members)
	return report
}

// Remove refuses node 2, which the majority needs.
func (r *Resizer) Remove(_ context.Context, node uint64) error {
	if node == 2 {
		return fmt.Errorf("%w: node 3 is down", engine.ErrUnsafeChange)
	}
	if !r.SetChange(node, "being removed: 0 of 2 Raft groups done") {
		return engine.ErrNotFound
	}
	r.SetStage(node, engine.StageLeaving)
	return nil
}

// CancelRemoval ends the change of a member, unless its stage is engine.StageRemoving.
func (r *Resizer) CancelRemoval(_ context.Context, node uint64) error {
	final := func(m engine.MemberStats) bool { return m.Node == node && m.Stage == engine.StageRemoving }
	if slices.ContainsFunc(r.Report().Members, final) {
		return engine.ErrRemovalFinal
	}
	if !r.SetChange(node, "") {
		return engine.ErrNotFound
	}
	r.SetStage(node, "")
	return nil
}

// SetStage sets the Stage of a member.
func (r *Resizer) SetStage(node uint64, stage engine.MemberStage) {
	r.mu.Lock()
	defer r.mu.Unlock()
	for i := range r.report.Members {
		if r.report.Members[i].Node == node {
			r.report.Members[i].Stage = stage
		}
	}
}

// SetVoters records the number of voters, but promotes no member.
func (r *Resizer) SetVoters(_ context.Context, voters int) error {
	if voters < 1 || voters > 7 || voters%2 == 0 {
		return engine.Invalid("voters", "is %d, want 1, 3, 5 or 7", voters)
	}
	r.mu.Lock()
	defer r.mu.Unlock()
	r.report.Voters = voters
	return nil
}

// SetChange sets the Change of a member, and reports whether there is one.
func (r *Resizer) SetChange(node uint64, change string) bool {
	r.mu.Lock()
	defer r.mu.Unlock()
	i := slices.IndexFunc(r.report.Members, func(m engine.MemberStats) bool { return m.Node == node })
	if i >= 0 {
		r.report.Members[i].Change = change
	}
	return i >= 0
}

// Drop ends the removal of a member.
func (r *Resizer) Drop(node uint64) {
	r.mu.Lock()
	defer r.mu.Unlock()
	r.report.Members = slices.DeleteFunc(r.report.Members, func(m engine.MemberStats) bool { return m.Node == node })
}
