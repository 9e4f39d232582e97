package browsertest

// Goal: an operator sees roles and running changes, removes a member after a confirmation, and sets the number of voters. Method: a
// made-up cluster.

import (
	"testing"

	"github.com/boursemq/bourse"
	"github.com/boursemq/bourse/admin"
	"github.com/boursemq/bourse/internal/test/resizetest"
)

func TestMembers(t *testing.T) {
	cluster := resizetest.New(t)
	s := newSite(t, bourse.Options{Engine: cluster})
	p := s.open("#/cluster")
	p.see("main", "Members up 3 of 4", "Voters 3 of 3", "a majority is 2", "node 4 up spare")

	const row = "main tbody tr:nth-child"
	p.see("main", "start node 3")
	p.click(row+"(2)", "Remove")
	p.see("dialog", "without node 2 the cluster has 3 voters (not running: node 3), and stops if one more fails")
	p.click("dialog", "Remove node")
	p.see("dialog", "would cost the majority: node 3 is down")
	p.click("dialog", "Back")
	p.click(row+"(3)", "Remove")
	p.see("dialog", "Remove node 3?", "node3:7000")
	equal(t, "the change before the confirmation", cluster.Report().Members[2].Change, "")
	p.click("dialog", "Remove node")
	p.see("main", "being removed: 0 of 2 Raft groups done")
	p.picture("members-desk")
	p.click(row+"(3)", "Cancel removal")
	p.click("dialog", "Keep node")
	p.see("main", "start node 3")
	equal(t, "the change after the cancellation", cluster.Report().Members[2].Change, "")

	cluster.Drop(3)
	p.click("main", "Set voters")
	p.want(`(test.$("dialog select").value = "5")`)
	p.click("dialog", "Set voters")
	p.see("main", "Members up 3 of 3", "Voters 2 of 5")
	p.phone()
	p.picture("members-phone")
	p.want(`test.all("html, .list, #sections").every((e) => e.scrollWidth <= e.clientWidth)`)
}

func TestMembersReadOnly(t *testing.T) {
	s := newSite(t, bourse.Options{Engine: resizetest.New(t)})
	s.serve(admin.Options{ReadOnly: true})
	p := s.open("#/cluster")
	p.see("main", "node 4 up spare")
	p.want(`!test.$("main button")`)
}
