package discovery

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"slices"
	"strings"
	"time"

	"github.com/boursemq/bourse/replicate/internal/datadir"
	"github.com/boursemq/bourse/replicate/internal/membership"
	"github.com/boursemq/bourse/replicate/internal/randid"
	"github.com/boursemq/bourse/replicate/internal/transport"
)

// ErrSucceeding comes with what FormOrJoin waits for, if that is the name of a member which has stopped in good order. Every deploy without
// volumes has this wait.
var ErrSucceeding = errors.New("the node succeeds a member that has stopped")

// FormOrJoin runs one round: it calls the other nodes and acts on their replies. It returns what the node is waiting for, or "" if the
// round made progress. began is when the node began to look for its cluster.
func (f *Finder) FormOrJoin(ctx context.Context, began time.Time) (waits string, _ error) {
	seeker := f.env.Cluster.Seeker()
	var bound []string
	if p := seeker.Promise; p != nil && f.env.Transport.MayDial(p.Nodes[p.Proposer]) {
		bound = append(bound, p.Nodes[p.Proposer])
	}
	s := f.survey(ctx, bound...)
	var others []membership.Seeker
	var members []transport.Reply
	var filled string
	for _, r := range s.replies {
		switch {
		case r.Seeker != nil && r.Seeker.JoinsOnly:
		case r.Seeker != nil:
			others = append(others, *r.Seeker)
		case r.Standing != nil && r.Standing.YieldedTo != 0:
			waits = fmt.Sprintf("the node at %q has yielded to another cluster, which does not answer. Start that cluster", r.Address)
		case r.Table == nil && r.Standing != nil && r.Standing.Restored.At != 0:
			filled = notBegun(r)
		case seeker.RestoreID != "" && (r.Table == nil || r.Table.Restored.ID != seeker.RestoreID):
		case r.Table != nil && len(members) > 0 && members[0].Table.Cluster != r.Table.Cluster:
			return transport.TwoClusters(members[0].Address, r.Address), nil
		case r.Table != nil:
			members = append(members, r)
		default:
			waits = fmt.Sprintf("the cluster at %q has fixed members. It takes new nodes once all its members run with Config.Join",
				r.Address)
		}
	}
	if len(members) > 0 && s.duplicateID == "" {
		return f.requestAdmission(ctx, members)
	}
	waits = cmp.Or(s.duplicateID, filled, waits, whyNotForming(seeker), f.env.WhyNotForm)
	if waits != "" || ctx.Err() != nil {
		return waits, nil
	}
	for _, o := range others {
		if s.reached[o.Address] != o.Node {
			return fmt.Sprintf("it does not reach node %s at %q, which that node advertises. Config.Advertise must be the address of "+
				"each node itself", f.env.Cluster.Name(o.Node), o.Address), nil
		}
	}
	// Members of an earlier cluster get a moment to call, since Join may no longer name any of them.
	settled := time.Since(began) >= 4*f.env.Timing.Election() ||
		len(f.env.Join) == 0 && time.Since(began) >= 2*f.env.Transport.PingInterval()
	promise, formed := seeker.Form(others, len(s.missing) == 0 && settled, randid.New)
	if formed != nil {
		f.env.Logger.Info("a new cluster has formed", "voters", len(formed.Members))
		return "", f.env.Tables.Install(formed)
	}
	if promise != seeker.Promise {
		if err := (datadir.Members{Node: seeker.Node, Promise: promise}).Write(f.env.Dir); err != nil {
			return "", err
		}
		next := *seeker
		next.Promise = promise
		f.env.Cluster.SetSeeker(&next)
		return "", nil
	}
	return f.formingObstacle(*seeker, others, s.missing), nil
}

// SeekRestored calls the other nodes for a node with a Config.RestoreID, and changes nothing. It returns "" if a member of the cluster with
// that id has answered, and otherwise what the node is waiting for.
func (f *Finder) SeekRestored(ctx context.Context) (waits string) {
	seeker := f.env.Cluster.Seeker()
	waits = whyNotForming(seeker)
	for _, r := range f.survey(ctx).replies {
		switch {
		case r.Standing == nil, r.Standing.YieldedTo != 0, r.Standing.Restored.ID != seeker.RestoreID:
		case r.Table != nil:
			return ""
		default:
			waits = notBegun(r)
		}
	}
	return waits
}

func notBegun(filled transport.Reply) string {
	return fmt.Sprintf("the node at %q has restored data, and has not begun to serve. Its log says what it waits for", filled.Address)
}

// whyNotForming explains why a node only joins an existing cluster. It returns "" for a node that may form one.
func whyNotForming(s *membership.Seeker) string {
	switch {
	case s.RestoreID != "":
		return fmt.Sprintf("it joins only the cluster with Config.RestoreID %q, and no node of that cluster answers. Start its nodes, or "+
			"restore, recover or import on one node with that id", s.RestoreID)
	case s.JoinsOnly:
		return "it has been in a cluster, so it forms no new one, and no member answers. Start the members, or correct Config.Join. To " +
			"form a new cluster, empty the directory of this node"
	}
	return ""
}

// sharedName describes two seekers with one Config.Name, or returns "".
func sharedName(all []membership.Seeker) string {
	for i, s := range all {
		if j := slices.IndexFunc(all[:i], func(o membership.Seeker) bool { return s.Named && o.Naming == s.Naming }); j >= 0 {
			return fmt.Sprintf("the nodes at %q and %q both have the Config.Name %s, and count as one. Give each its own name, or start "+
				"more nodes", all[j].Address, s.Address, s.NodeName)
		}
	}
	return ""
}

// formingObstacle explains to an operator why no cluster has formed yet.
func (f *Finder) formingObstacle(s membership.Seeker, others []membership.Seeker, missing []string) string {
	p, expect := s.Promise, s.Expect
	for _, o := range others {
		expect = max(expect, o.Expect)
	}
	switch {
	case p != nil && p.Proposer != s.Node && !slices.ContainsFunc(others, func(o membership.Seeker) bool { return o.Node == p.Proposer }):
		return fmt.Sprintf("node %s at %q was forming one with it, and does not answer. Start that node; if its directory is lost, empty "+
			"the directories of the waiting nodes, which hold no messages", f.env.Cluster.Name(p.Proposer), p.Nodes[p.Proposer])
	case len(missing) > 0:
		return fmt.Sprintf("a new one forms only when every address in Config.Join answers, since any of them may have the data of an "+
			"existing one, and %s. Start the missing instances, or correct the Config", strings.Join(missing, ", and "))
	case len(others)+1 < expect:
		return fmt.Sprintf("%d of the %d nodes that Config.Expect asks for have met. Start more", len(others)+1, expect)
	}
	return cmp.Or(sharedName(append(slices.Clip(others), s)),
		"the nodes are agreeing to form one. If this lasts, check that each reaches all others at their Config.Advertise")
}

// requestAdmission asks the members in turn to admit this node, and installs the first table that lists it.
func (f *Finder) requestAdmission(ctx context.Context, members []transport.Reply) (waits string, _ error) {
	slices.SortStableFunc(members, func(a, b transport.Reply) int { return cmp.Compare(b.Table.Version, a.Table.Version) })
	for _, r := range members {
		var err error
		if _, in := r.Table.Member(f.env.NodeID); !in {
			address := r.Address
			r, err = f.env.Transport.Call(ctx, address, transport.Call{Apply: r.Table.Cluster})
			if err != nil || r.Table == nil {
				waits = cmp.Or(waits, fmt.Sprintf("the member at %q does not admit it: %v", address, err))
				continue
			}
		}
		if m, in := r.Table.Member(f.env.NodeID); in && m.Name == membership.NameOf(m.Node) {
			return "", f.env.Tables.Install(r.Table)
		}
	}
	holder, held := members[0].Table.Namesake(f.env.NodeID, f.env.Cluster.OwnNaming())
	if waits != "" && held && holder.Shutdown != membership.NoShutdown {
		return waits, ErrSucceeding
	}
	return cmp.Or(waits, "a member has the same id. Empty the directory of this node"), nil
}
