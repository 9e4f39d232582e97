package replicate

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"maps"
	"net"
	"slices"
	"strings"
	"sync"
	"time"

	"github.com/boursemq/bourse/replicate/internal/chansync"
	"github.com/boursemq/bourse/replicate/internal/identity"
	"github.com/boursemq/bourse/replicate/internal/membership"
)

// How a node with Config.Join finds the others: to form a cluster, to be admitted to one, and to find members that have moved.

const (
	// sightingLife is for how long an address is tried at which a node was met.
	sightingLife = 15 * time.Second
	mostSighted  = 4 * mostJoinAddresses
	// idleSurveys is how many times less often a member looks at the Join addresses while all of them and all members answer.
	idleSurveys = 20
)

// seeking is what a node knows of the processes at its Join addresses. Its methods may be called concurrently.
type seeking struct {
	promised *membership.Proposal // fixed: by an earlier process

	mu      sync.Mutex          // guards below; leaf
	seeker  *membership.Seeker  // nil: the node has the data of a cluster
	sighted map[string]sighting // by address
}

type sighting struct {
	node uint64 // 0: it is not known who is there
	at   time.Time
}

func (s *seeking) note(node uint64, address string) {
	s.mu.Lock()
	defer s.mu.Unlock()
	maps.DeleteFunc(s.sighted, func(_ string, old sighting) bool { return time.Since(old.at) > sightingLife })
	if s.sighted == nil {
		s.sighted = map[string]sighting{}
	}
	if old, known := s.sighted[address]; node != 0 && known || old.node == 0 && len(s.sighted) < mostSighted {
		s.sighted[address] = sighting{node, time.Now()}
	}
}

// addresses returns where nodes were met lately that match.
func (s *seeking) addresses(match func(node uint64) bool) (all []string) {
	s.mu.Lock()
	defer s.mu.Unlock()
	for address, seen := range s.sighted {
		if match(seen.node) && time.Since(seen.at) <= sightingLife {
			all = append(all, address)
		}
	}
	return all
}

// state returns what a reply says of a node without a cluster.
func (s *seeking) state() (*membership.Seeker, []string) {
	found := s.addresses(func(node uint64) bool { return node != 0 }) // hearsay is not passed on, or it would never end
	s.mu.Lock()
	defer s.mu.Unlock()
	return s.seeker, found
}

func (s *seeking) set(seeker *membership.Seeker) {
	s.mu.Lock()
	defer s.mu.Unlock()
	s.seeker = seeker
}

// canvass is the result of calling all nodes that can be found.
type canvass struct {
	replies []reply           // of other nodes, one of each
	missing []string          // why a Join address has not answered
	reached map[string]uint64 // who has answered at each address
	twice   string            // why not, if two processes have answered with one id
}

// survey calls the Join addresses, and those at which nodes were met.
func (t *transport) survey(ctx context.Context, further ...string) (s canvass) {
	ctx, cancel := context.WithTimeout(ctx, silenceTicks*silenceTick)
	defer cancel()
	var mu sync.Mutex
	results := map[string]func() error{}
	s.reached = map[string]uint64{}
	ask := func(address string) error {
		r, err := t.call(ctx, address, call{})
		if err != nil {
			return err
		}
		mu.Lock()
		defer mu.Unlock()
		s.reached[address] = r.Node
		s.add(t, r)
		return nil
	}
	try := func(address string) func() error {
		mu.Lock()
		defer mu.Unlock()
		if results[address] == nil {
			var once chansync.Once
			var err error
			results[address] = func() error {
				once.Do(func() { err = ask(address) })
				return err
			}
		}
		return results[address]
	}
	missing := make([]error, len(t.cfg.Join))
	var calls sync.WaitGroup
	for i, entry := range t.cfg.Join {
		calls.Go(func() { missing[i] = t.callAll(entry, try) })
	}
	for _, address := range append(t.seeking.addresses(func(uint64) bool { return true }), further...) {
		calls.Go(func() { _ = try(address)() }) // only the Join addresses have to answer
	}
	calls.Wait()
	for _, err := range missing {
		if err != nil {
			s.missing = append(s.missing, err.Error())
		}
	}
	slices.SortFunc(s.replies, func(a, b reply) int { return cmp.Compare(a.Node, b.Node) })
	return s
}

func (s *canvass) add(t *transport, r reply) {
	same := slices.IndexFunc(s.replies, func(o reply) bool { return o.Node == r.Node })
	seeker, _ := t.seeking.state()
	switch self := r.Node == t.cfg.NodeID; {
	case r.Seeker == nil && r.Address != t.cfg.RaftAddress && (self && seeker == nil || same >= 0 && s.replies[same].Address != r.Address):
		s.replies = append(s.replies, r) // the first nodes of all restored clusters have the same id
	case self && r.Address != t.cfg.RaftAddress, same >= 0 && s.replies[same].Address != r.Address:
		s.twice = fmt.Sprintf("the process at %q has the id %d, and so has another. Empty the directory of one: it is a copy",
			r.Address, r.Node)
	case self:
	case same < 0:
		s.replies = append(s.replies, r)
	case r.Seeker == nil:
		s.replies[same] = r
	}
	if r.Node != t.cfg.NodeID {
		t.seeking.note(r.Node, r.Address)
	}
	for _, address := range r.Found[:min(len(r.Found), mostSighted)] {
		if t.mayDial(address) {
			t.seeking.note(0, address)
		}
	}
}

// callAll calls every address that an entry of Join stands for. It is enough if all IPv4 or all IPv6 addresses answer, since a name may
// have both for a node that listens on one.
func (t *transport) callAll(entry string, try func(address string) func() error) error {
	host, port, _ := net.SplitHostPort(entry)
	families := map[bool][]string{true: {entry}}
	if !isIP(host) {
		ips, err := t.resolve(host)
		clear(families)
		if len(ips) == 0 {
			return fmt.Errorf("%s does not resolve (%w)", entry, cmp.Or(err, errors.New("no address")))
		}
		for _, ip := range ips[:min(len(ips), mostSighted)] {
			ip = ip.Unmap()
			families[ip.Is4()] = append(families[ip.Is4()], net.JoinHostPort(ip.String(), port))
		}
	}
	var calls sync.WaitGroup
	for _, address := range slices.Concat(families[true], families[false]) {
		calls.Go(func() { _ = try(address)() }) // the result is read below
	}
	calls.Wait()
	var failure error
	for _, family := range [][]string{families[false], families[true]} {
		if i := slices.IndexFunc(family, func(address string) bool { return try(address)() != nil }); i >= 0 {
			failure = fmt.Errorf("%s does not answer as a node of this cluster (%w)", family[i], try(family[i])())
		} else if len(family) > 0 {
			return nil
		}
	}
	return failure
}

// seek forms a cluster or joins one. It returns when the directory is that of a member, or ctx has ended.
func (w *rosterWatch) seek(ctx context.Context) {
	n, t := w.n, w.n.transport
	defer t.problems.clear(problemJoining, n.cfg.NodeID)
	for said := ""; ctx.Err() == nil; {
		waits, err := "", w.files.check(n)
		if err != nil {
			w.leave(err)
			return
		}
		if t.table() == nil {
			waits, err = w.seekOnce(ctx)
		}
		if err == nil && t.table() != nil {
			err = w.takeSeat()
			if err == nil {
				return
			}
		}
		if err != nil {
			waits = fmt.Sprintf("it cannot write to its directory: %v", err)
		}
		if waits == "" {
			n.waits(n.cfg.RTT)
			continue
		}
		text := fmt.Sprintf("node %d at %s is in no cluster yet: %s", n.cfg.NodeID, n.cfg.RaftAddress, waits)
		if time.Since(w.began) >= n.cfg.formWait() {
			t.problems.raise(problemJoining, n.cfg.NodeID, text)
		} else if said == "" {
			said = waits
			n.cfg.Logger.Info("this node has no data, and looks for its cluster", "waits", waits)
		}
		n.waits(t.pingEvery())
	}
}

// seekOnce calls the other nodes and acts on their replies. It returns what the node waits for; "": there is progress.
func (w *rosterWatch) seekOnce(ctx context.Context) (waits string, _ error) {
	t := w.n.transport
	seeker, _ := t.seeking.state()
	var bound []string
	if p := seeker.Promise; p != nil && t.mayDial(p.Nodes[p.Proposer]) {
		bound = append(bound, p.Nodes[p.Proposer])
	}
	s := t.survey(ctx, bound...)
	var others []membership.Seeker
	var members []reply
	for _, r := range s.replies {
		switch {
		case r.Seeker != nil:
			others = append(others, *r.Seeker)
		case r.Table != nil && len(members) > 0 && members[0].Table.Cluster != r.Table.Cluster:
			return twoClusters(members[0].Address, r.Address), nil
		case r.Table != nil:
			members = append(members, r)
		default:
			waits = fmt.Sprintf("the cluster at %q has fixed members. It takes new nodes once all its members run with Config.Join",
				r.Address)
		}
	}
	if len(members) > 0 && s.twice == "" {
		return w.apply(ctx, members)
	}
	waits = cmp.Or(s.twice, waits)
	if waits != "" || ctx.Err() != nil {
		return waits, nil
	}
	for _, o := range others {
		if s.reached[o.Address] != o.Node {
			return fmt.Sprintf("it does not reach node %d at %q, which that node advertises. Config.Advertise must be the address of "+
				"each node itself", o.Node, o.Address), nil
		}
	}
	// Members of an earlier cluster get a moment to call, since Join may no longer name any of them.
	settled := time.Since(w.began) >= 4*t.cfg.election() || len(t.cfg.Join) == 0 && time.Since(w.began) >= 2*t.pingEvery()
	promise, formed := seeker.Form(others, len(s.missing) == 0 && settled, newStreamID)
	if formed != nil {
		w.n.cfg.Logger.Info("a new cluster has formed", "voters", len(formed.Members))
		return "", t.setTable(formed, false)
	}
	if promise != seeker.Promise {
		if err := (membersFile{Node: seeker.Node, Promise: promise}).write(t.cfg.Dir); err != nil {
			return "", err
		}
		next := *seeker
		next.Promise = promise
		t.seeking.set(&next)
		return "", nil
	}
	return formingObstacle(*seeker, others, s.missing), nil
}

func formingObstacle(s membership.Seeker, others []membership.Seeker, missing []string) string {
	p, expect := s.Promise, s.Expect
	for _, o := range others {
		expect = max(expect, o.Expect)
	}
	switch {
	case p != nil && p.Proposer != s.Node && !slices.ContainsFunc(others, func(o membership.Seeker) bool { return o.Node == p.Proposer }):
		return fmt.Sprintf("node %d at %q was forming one with it, and does not answer. Start that node; if its directory is lost, empty "+
			"the directories of the waiting nodes, which hold no messages", p.Proposer, p.Nodes[p.Proposer])
	case len(missing) > 0:
		return fmt.Sprintf("a new one forms only when every address in Config.Join answers, since any of them may have the data of an "+
			"existing one, and %s. Start the missing instances, or correct the Config", strings.Join(missing, ", and "))
	case len(others)+1 < expect:
		return fmt.Sprintf("%d of the %d nodes that Config.Expect asks for have met. Start more", len(others)+1, expect)
	}
	return "the nodes are agreeing to form one. If this lasts, check that each reaches all others at their Config.Advertise"
}

// apply asks members to admit this node, unless one of them knows that it is in.
func (w *rosterWatch) apply(ctx context.Context, members []reply) (waits string, _ error) {
	t := w.n.transport
	slices.SortStableFunc(members, func(a, b reply) int { return cmp.Compare(b.Table.Version, a.Table.Version) })
	for _, r := range members {
		var err error
		if _, in := r.Table.Member(t.cfg.NodeID); !in {
			address := r.Address
			r, err = t.call(ctx, address, call{Apply: r.Table.Cluster})
			if err != nil || r.Table == nil {
				waits = cmp.Or(waits, fmt.Sprintf("the member at %q does not admit it: %v", address, err))
				continue
			}
		}
		if m, in := r.Table.Member(t.cfg.NodeID); in && m.Name == membership.NameOf(m.Node) {
			return "", t.setTable(r.Table, false)
		}
	}
	return cmp.Or(waits, "a member has the same id. Empty the directory of this node"), nil
}

// takeSeat makes an empty directory that of the member which its table names.
func (w *rosterWatch) takeSeat() error {
	n, table := w.n, w.n.transport.table()
	m, ok := table.Member(n.cfg.NodeID)
	if !ok { // watchMembers reports that
		return nil
	}
	_, err := n.transport.storeRecord(func(rules *identity.Node) (identity.Record, bool) {
		return identity.Record{Node: m.Node, Dir: rules.Record().Dir, Phase: identity.Member, Cluster: table.Cluster}, true
	}, func(identity.Record) error { // the log comes first, since a member without one counts as corrupt
		return n.entry.blank.assign(ownerIn(m))
	})
	if err == nil {
		n.transport.seeking.set(nil)
	}
	return err
}

// watchJoin looks at the Join addresses until Close: for members that have moved, for a newer table, and for a second cluster.
func (n *Node) watchJoin(ctx context.Context) {
	t := n.transport
	for round, version := 0, uint64(0); n.waits(n.surveyPause()); round++ {
		if table := t.table(); table != nil && table.Version != version { // a member at a Join address may have left
			round = 0
			version = table.Version
		}
		lost := slices.ContainsFunc(n.others(), func(node uint64) bool { return t.peers.view(node).contact != contactUp })
		if seeker, _ := t.seeking.state(); seeker != nil || !lost && round%idleSurveys != 0 {
			continue
		}
		var foreign string
		s := t.survey(ctx)
		if len(s.missing) > 0 { // an empty node that starts there must hear of this cluster before it forms one
			round = -1
		}
		for _, r := range s.replies {
			t.adopt(r.Table)
			if r.Table != nil && t.table() != nil && r.Table.Cluster != t.table().Cluster {
				foreign = r.Address
			}
		}
		if foreign != "" {
			t.complain(&refusal{Kind: problemOtherCluster, Text: twoClusters(n.cfg.RaftAddress, foreign)}, 0)
			round = -1
		}
	}
}

// surveyPause grows with a placed cluster, so that each Join address is called as often as in a cluster of three.
func (n *Node) surveyPause() time.Duration {
	if extra := time.Duration(len(n.members())-3) * n.cfg.election() / 3; extra > 0 && n.placed() {
		return n.cfg.election() + time.Duration(newStreamID()%uint64(2*extra))
	}
	return n.cfg.election()
}

// checkAdvertise warns if a member does not find itself at Config.Advertise. The members that know its former address may not notice, but
// new nodes cannot reach it. That is no problem in Stats, since a network need not route a node's public address back to the node.
func (n *Node) checkAdvertise(ctx context.Context) {
	t := n.transport
	for began := time.Now(); n.cfg.Advertise != "" && n.waits(n.cfg.election()); {
		if seeker, _ := t.seeking.state(); seeker != nil { // forming and admission check the address
			return
		}
		try, cancel := context.WithTimeout(ctx, silenceTicks*silenceTick)
		r, err := t.call(try, n.cfg.Advertise, call{})
		cancel()
		if err == nil && r.Node != n.cfg.NodeID {
			err = fmt.Errorf("node %d answers there", r.Node)
		}
		if err == nil || ctx.Err() != nil {
			return
		}
		if time.Since(began) >= startGrace { // its name may be new in DNS
			n.cfg.Logger.Warn("this node does not reach itself at Config.Advertise; correct that unless the other nodes reach it there",
				"address", n.cfg.Advertise, "err", err)
			return
		}
	}
}

// checkAlone refuses to start a cluster of one that has never run with Join, while Join leads to a node with other data. Restoring one
// backup on each instance would give as many clusters, each of which runs all jobs.
func (n *Node) checkAlone() error {
	t := n.transport
	if !n.cfg.joins() || t.table() != nil || len(n.members()) > 1 {
		return nil
	}
	ctx, cancel := context.WithTimeout(t.over, probeLimit)
	defer cancel()
	for _, r := range t.survey(ctx).replies {
		if r.Seeker == nil {
			return settingError(fmt.Sprintf("this directory holds a new cluster, but Config.Join leads to a node with other data at %q. "+
				"Import, restore or recover on one instance only, and start the others with empty directories", r.Address))
		}
	}
	return nil
}
