package advice

import (
	"fmt"
	"slices"
)

// RemovalWarning returns a warning if the cluster would not survive the failure of one more node after a member is removed, or has no
// majority. Otherwise it returns "", as it does for a member that is leaving already and for fixed members.
func (c Cluster) RemovalWarning(node uint64) string {
	if c.Voters == 0 || !slices.Contains(c.nodes(stays), node) {
		return ""
	}
	if !c.HasMajority() {
		return "a removal cannot bring a majority back. " + needsMajority
	}
	other := func(m member) bool { return m.Node != node }
	voters, running := len(c.nodes(other, willVote)), len(c.nodes(other, willVote, runs))
	promoted := max(0, min(c.Voters-voters, len(c.nodes(other, stays, runs, not(willVote)))))
	voters += promoted
	running += promoted
	if voters == 0 || 2*(running-1) > voters { // the last voter is refused
		return ""
	}
	text := fmt.Sprintf("without %s the cluster has %s", c.named([]uint64{node}), counted(voters, "voter"))
	remedy := "Add a node first to avoid that"
	if down := c.nodes(other, willVote, not(runs)); len(down) > 0 {
		text += " (not running: " + c.named(down) + ")"
		remedy = "Start what is not running first to avoid that"
	} else if c.Voters < 3 {
		remedy = "Surviving a failure takes 3 voters"
	}
	return text + ", and stops if one more fails. " + remedy
}

// VotersWarning returns a warning if a number of voters would end the cluster's ability to survive a failure, and otherwise "".
func (c Cluster) VotersWarning(voters int) string {
	if voters != 1 || len(c.nodes(willVote)) < 2 {
		return ""
	}
	text := "with 1 voter the cluster stops if that node fails"
	if c.Replicas == 0 {
		text += ", and confirms messages that only its disk has"
	}
	return text
}
