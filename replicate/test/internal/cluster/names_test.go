package cluster

import (
	"regexp"
	"strings"
	"testing"
	"time"

	"github.com/boursemq/bourse/engine"
	"github.com/boursemq/bourse/internal/test/inspect"
	"github.com/boursemq/bourse/internal/test/testenv"
	"github.com/boursemq/bourse/replicate"
	"github.com/boursemq/bourse/replicate/internal/datadir"
	"github.com/boursemq/bourse/replicate/internal/problems"
)

// Goal: a node is known by its name, and an empty node with a Config.Name replaces the member of that name and no other. Method: pods in
// virtual time. Package membership tests the rules themselves.

func TestEmptyNodeReplacesTheMemberOfItsName(t *testing.T) {
	simulate(t, testEmptyNodeReplacesTheMemberOfItsName)
}

func testEmptyNodeReplacesTheMemberOfItsName(t *testing.T) {
	p, l := newPods(t), newCallers(t)
	p.base.ReplaceAfter = -1
	all := p.install(5)
	l.equal("web-0 web-1 web-2", namesOf(all[1]))
	for _, n := range inspect.Stats(t, all[1].broker).Cluster.Nodes {
		l.equal("true", strings.HasPrefix(n.Name, "web-"))
	}

	next := p.upAt(p.volume("web-2"), "")
	awaitProblem(t, next.node, problems.Joining, "the name web-2 belongs to a running member")
	p.down(all[2])
	stopped := time.Now()
	until(t, "it is admitted", func() bool { return partsOf(next.node).cluster.Table() != nil })
	if waited := time.Since(stopped); waited < next.node.Lease() || waited > 2*next.node.Lease() {
		t.Errorf("it was admitted after %v, want a little more than a lease", waited)
	}
	p.rest(all[0], all[1], next)
	l.equal("web-0 web-1 web-2", namesOf(next))
	p.take(next, "jobs", 5)

	report, err := replicate.Check(l.ctx, all[2].cfg.Dir)
	l.ok(err)
	l.equal("true", strings.Contains(report.String(), ": node web-2 of cluster"))
	if *long {
		old := p.upAt(all[2].cfg, "")
		awaitProblem(t, old.node, problems.Joining, "the name web-2 belongs to a running member")
		l.equal("true", datadir.Exists(old.cfg.Dir, datadir.RejoinFolder, datadir.MembersFile))
	}
}

func TestAddressOfANamedMemberMeansNothing(t *testing.T) {
	testenv.NotQuick(t)
	simulate(t, testAddressOfANamedMemberMeansNothing)
}

func testAddressOfANamedMemberMeansNothing(t *testing.T) {
	p := newPods(t)
	all := p.install(5)
	p.down(all[1], all[2])
	first, second := all[1].cfg, all[2].cfg
	all[1] = p.upAt(first, second.Listen)
	all[2] = p.upAt(second, first.Listen)
	p.rest(all...)
	for _, name := range []string{"", "web-3"} {
		id := all[2].node.Node()
		p.down(all[2])
		stranger := p.upAt(p.volume(name), all[2].cfg.Listen)
		until(t, "the stranger has caught up", func() bool {
			return partsOf(all[0].node).coordinator.Statuses()[stranger.node.Node()].CaughtUp
		})
		passes(2 * stranger.node.Lease())
		if m, member := partsOf(all[0].node).cluster.Table().Member(id); !member || m.Leaving {
			t.Fatalf("the node %q has evicted the member whose address it got", name)
		}
		all[2] = p.upAt(all[2].cfg, "")
		all = append(all, stranger)
		p.rest(all...)
	}
	p.take(all[2], "jobs", 5)
}

func TestSuccessorLosesItsVolumeAgainAndAgain(t *testing.T) {
	testenv.NotQuick(t)
	for name, replicas := range map[string]int{"placed": 3, "unplaced": replicate.EveryNode} {
		simulateCase(t, name, func(t *testing.T) {
			p := newPods(t)
			p.base.Replicas = replicas
			all := p.install(5)
			for range 3 {
				address := all[2].cfg.Listen
				p.down(all[2])
				all[2] = p.upAt(p.volume("web-2"), address)
				controlsOf(all[2].node).deaf.Store(true) // so it cannot catch up
				until(t, "it is admitted", func() bool { return partsOf(all[2].node).cluster.Table() != nil })
				until(t, "its predecessor is gone", func() bool { return len(partsOf(all[0].node).cluster.Table().Members) == 4 })
			}
			controlsOf(all[2].node).deaf.Store(false)
			p.rest(all...)
			p.take(all[2], "jobs", 5)
		})
	}
}

func TestReplacedMemberReturnsBeforeItsRemoval(t *testing.T) {
	simulate(t, testReplacedMemberReturnsBeforeItsRemoval)
}

func testReplacedMemberReturnsBeforeItsRemoval(t *testing.T) {
	p := newPods(t)
	all := p.install(5)
	p.down(all[2])
	next := p.upAt(p.volume("web-2"), "")
	controlsOf(next.node).deaf.Store(true)
	until(t, "it is admitted", func() bool { return partsOf(next.node).cluster.Table() != nil })
	old := p.upAt(all[2].cfg, "")
	until(t, "the old one is back", func() bool { return old.node.Report().NotReady == "" })
	newCallers(t).equal("true", regexp.MustCompile(`^web-0 web-1 web-2~\d{3,} web-2~\d{3,}$`).MatchString(namesOf(all[0])))
	controlsOf(next.node).deaf.Store(false)
	until(t, "the old one is replaced", old.node.Replaced)
	p.down(old)
	p.rest(all[0], all[1], next)
	p.take(next, "jobs", 5)
}

func TestTwoEmptyNodesWithOneNameForm(t *testing.T) {
	simulate(t, testTwoEmptyNodesWithOneNameForm)
}

func testTwoEmptyNodesWithOneNameForm(t *testing.T) {
	p := newPods(t)
	all := p.up(p.volume("web-0"), p.volume("web-1"), p.volume("web-1"))
	awaitProblem(t, all[0].node, problems.Joining, "both have the Config.Name web-1")
	first, second := all[1], all[2]
	if first.node.Node() > second.node.Node() {
		first, second = second, first
	}
	p.rest(all[0], first, p.upAt(p.volume("web-2"), ""))
	awaitProblem(t, second.node, problems.Joining, "the name web-1 belongs to a running member")
}

func TestNamesOfMembersChange(t *testing.T) {
	simulate(t, testNamesOfMembersChange)
}

func testNamesOfMembersChange(t *testing.T) {
	p, l := newPods(t), newCallers(t)
	all := p.up(p.volume(""), p.volume(""), p.volume(""))
	p.rest(all...)
	l.equal("true", regexp.MustCompile(`^(\S+~\d{3,} ?){3}$`).MatchString(namesOf(all[0])))
	rename := func(i int, name string, named bool) {
		t.Helper()
		p.down(all[i])
		all[i].cfg.Name = name
		all[i] = p.upAt(all[i].cfg, "")
		p.rest(all...)
		until(t, "the table has the name", func() bool {
			m, _ := partsOf(all[0].node).cluster.Table().Member(all[i].node.Node())
			return m.NodeName == name && m.Named == named
		})
	}
	rename(1, "a", true)
	rename(2, "a", false)
	awaitProblem(t, all[2].node, problems.DuplicateNode, "which had it first")
	rename(1, "b", true)
	until(t, "the problem ends", func() bool { return !strings.Contains(p.problemsOf(all[2]), "had it first") })
	m, _ := partsOf(all[0].node).cluster.Table().Member(all[2].node.Node())
	l.equal("a true", m.NodeName, m.Named)
}

func (p *pods) problemsOf(in *instance) string {
	var texts []string
	for _, problem := range partsOf(in.node).problems.All() {
		texts = append(texts, problem.Text)
	}
	return strings.Join(texts, "\n")
}

func TestFixedMembersShowTheirNames(t *testing.T) { simulate(t, testFixedMembersShowTheirNames) }

func testFixedMembersShowTheirNames(t *testing.T) {
	c := newClusterOf(t, 2)
	c.cfgs[1].Name = "db"
	c.ok(c.start())
	until(t, "the name is known", func() bool { return engine.NamesOf(c.nodes[0].Report().Members).List([]uint64{1, 2}) == "1, db" })
}

func TestRemovedNodeNeverFormsACluster(t *testing.T) { simulate(t, testRemovedNodeNeverFormsACluster) }

func testRemovedNodeNeverFormsACluster(t *testing.T) {
	p, l := newPods(t), newCallers(t)
	p.base.Expect = 1
	first := p.upAt(p.volume("web-0"), "")
	p.put(first, "jobs", 3)
	second := p.upAt(p.volume("web-1"), "")
	p.await(1, first, second)
	l.ok(second.node.Leave(l.ctx))
	p.down(first, second)

	file, err := datadir.ReadMembers(second.cfg.Dir)
	l.ok(err)
	file.Table.Gone = nil // as after many further removals
	l.ok(file.Write(second.cfg.Dir))
	back := p.upAt(second.cfg, "")
	awaitProblem(t, back.node, problems.Joining, "it forms no new one")
	p.await(1, p.upAt(first.cfg, ""), back)
	p.take(back, "jobs", 3)
}
