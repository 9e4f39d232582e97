package health

import (
	"fmt"
	"slices"
	"time"

	"github.com/boursemq/bourse/internal/diskhealth"
	"github.com/boursemq/bourse/replicate/internal/peers"
	"github.com/boursemq/bourse/replicate/internal/problems"
)

// A disk is slow if its usual fsync takes slowFactor times as long as that of the other members, and slowMargin longer. It is fast again
// below half of either. All members store the tick of each second, so an idle cluster has recent figures too.
const (
	slowFactor = 4
	slowMargin = 10 * time.Millisecond
)

// DiskReport returns the section of a hello about the state of the disk.
func (h *Monitor) DiskReport() peers.DiskReport {
	_, usual := h.env.Disk.Fsyncs()
	return peers.DiskReport{State: h.env.Disk.Status().State, Fsync: usual}
}

// diskWatch compares this node's disk with those of the others, and turns its state into a problem.
type diskWatch struct {
	env   *Env
	slow  bool
	state diskhealth.State // as last announced
}

// diskProblems has the kind of problem for each state.
var diskProblems = map[diskhealth.State]problems.Kind{
	diskhealth.Slow:       problems.DiskSlow,
	diskhealth.ReadErrors: problems.DiskErrors,
	diskhealth.Failing:    problems.DiskErrors,
	diskhealth.Hung:       problems.DiskHung,
}

// check reports whether the state has changed. views are those of the other members.
func (d *diskWatch) check(w *problemWatch, views []peers.View, now time.Time) (changed bool) {
	self := d.env.NodeID
	_, own := d.env.Disk.Fsyncs()
	others, known := usualFsync(views)
	factor, margin := time.Duration(slowFactor), slowMargin
	if d.slow {
		factor /= 2
		margin /= 2
	}
	slower := known && own > factor*others && own > others+margin
	d.slow = w.hasLasted(problems.Key{Kind: problems.DiskSlow, Node: self}, slower, now)
	cause := ""
	if d.slow {
		cause = fmt.Sprintf("an fsync takes %v on average, and %v on other nodes",
			own.Round(time.Millisecond), others.Round(100*time.Microsecond))
	}
	d.env.Disk.SetSlow(cause)

	status := d.env.Disk.Status()
	kind, before := diskProblems[status.State], diskProblems[d.state]
	if kind != "" {
		d.env.Problems.Raise(kind, self, fmt.Sprintf("the disk of node %s %s", d.env.Cluster.Name(self), status.Problem()))
	}
	if before != "" && before != kind {
		d.env.Problems.Clear(before, self)
	}
	changed = status.State != d.state
	d.state = status.State
	return changed
}

// usualFsync returns the median time of an fsync on the other members. Of two it takes the slower, since a majority of three needs one.
func usualFsync(views []peers.View) (usual time.Duration, known bool) {
	var all []time.Duration
	for _, v := range views {
		if h := v.AcceptedHello(); h != nil && h.Disk.Fsync > 0 && h.Progress.CaughtUp && !h.Disk.State.Unusable() {
			all = append(all, min(h.Disk.Fsync, time.Hour))
		}
	}
	if len(all) == 0 {
		return 0, false
	}
	slices.Sort(all)
	return all[len(all)/2], true
}
