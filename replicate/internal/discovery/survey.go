package discovery

import (
	"cmp"
	"context"
	"fmt"
	"slices"
	"sync"

	"github.com/boursemq/bourse/replicate/internal/chansync"
	"github.com/boursemq/bourse/replicate/internal/hostport"
	"github.com/boursemq/bourse/replicate/internal/transport"
)

// surveyResult is the result of calling all nodes that can be found.
type surveyResult struct {
	replies     []transport.Reply // one from each other node
	missing     []string          // one error for each entry of Join that has not answered
	reached     map[string]uint64 // the node that answered at each address
	duplicateID string            // describes two processes that answered with the same id; otherwise empty

	listed   map[string]bool   // the addresses that Join stands for
	hasNames bool              // an entry of Join is a DNS name
	clusters map[string]uint64 // the cluster of the node with data that answered at each address
}

// lists reports whether the Join addresses lead to a cluster.
func (s *surveyResult) lists(cluster uint64) bool {
	for address := range s.listed {
		if s.clusters[address] == cluster {
			return true
		}
	}
	return false
}

// survey calls the Join addresses, the addresses at which other nodes were seen recently, and the further ones. It calls each address once.
func (f *Finder) survey(ctx context.Context, further ...string) (s surveyResult) {
	ctx, cancel := context.WithTimeout(ctx, transport.SilenceTimeout)
	defer cancel()
	var mu sync.Mutex
	results := map[string]func() error{}
	s.reached = map[string]uint64{}
	s.listed = map[string]bool{}
	s.clusters = map[string]uint64{}
	ask := func(address string) error {
		r, err := f.env.Transport.Call(ctx, address, transport.Call{})
		if err != nil {
			return err
		}
		mu.Lock()
		defer mu.Unlock()
		s.reached[address] = r.Node
		if r.Standing != nil {
			s.clusters[address] = r.Standing.Cluster
		}
		f.add(&s, r)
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
	tryListed := func(address string) func() error {
		mu.Lock()
		s.listed[address] = true
		mu.Unlock()
		return try(address)
	}
	missing := make([]error, len(f.env.Join))
	var calls sync.WaitGroup
	for i, entry := range f.env.Join {
		s.hasNames = s.hasNames || !hostport.IsIP(hostport.Host(entry))
		calls.Go(func() { missing[i] = f.callAll(entry, tryListed) })
	}
	for _, address := range append(f.env.Transport.Sighted(func(uint64) bool { return true }), further...) {
		calls.Go(func() { _ = try(address)() }) // only the Join addresses have to answer
	}
	calls.Wait()
	for _, err := range missing {
		if err != nil {
			s.missing = append(s.missing, err.Error())
		}
	}
	slices.SortFunc(s.replies, func(a, b transport.Reply) int { return cmp.Compare(a.Node, b.Node) })
	return s
}

// add records a reply in s, and notes the addresses that it reveals.
func (f *Finder) add(s *surveyResult, r transport.Reply) {
	same := slices.IndexFunc(s.replies, func(o transport.Reply) bool { return o.Node == r.Node })
	seeker := f.env.Cluster.Seeker()
	switch self := r.Node == f.env.NodeID; {
	case r.Seeker == nil && r.Address != f.env.Address && (self && seeker == nil || same >= 0 && s.replies[same].Address != r.Address):
		s.replies = append(s.replies, r) // not a copy: every restored cluster begins with the same node id
	case self && r.Address != f.env.Address, same >= 0 && s.replies[same].Address != r.Address:
		s.duplicateID = fmt.Sprintf("the process at %q has the id %d, and so has another. Empty the directory of one: it is a copy",
			r.Address, r.Node)
	case self:
	case same < 0:
		s.replies = append(s.replies, r)
	case r.Seeker == nil:
		s.replies[same] = r
	}
	if r.Node != f.env.NodeID {
		f.env.Transport.NoteSighting(r.Node, r.Address)
	}
	for _, address := range r.Found[:min(len(r.Found), transport.MaxSightings)] {
		if f.env.Transport.MayDial(address) {
			f.env.Transport.NoteSighting(0, address)
		}
	}
}
