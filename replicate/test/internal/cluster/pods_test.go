package cluster

import (
	"bytes"
	"fmt"
	"log/slog"
	"net/netip"
	"regexp"
	"slices"
	"strings"
	"sync"
	"testing"

	"github.com/boursemq/bourse/internal/test/inspect"
	"github.com/boursemq/bourse/replicate"
	"github.com/boursemq/bourse/replicate/internal/layout"
	"github.com/boursemq/bourse/replicate/internal/test/testkit"
)

// pods is a cluster as a StatefulSet runs it: the nodes have names, get a new address at each start, and find each other by one DNS name.
// At the end of the test, no log record may have shown the id of a node.
type pods struct {
	*cluster
	t   *testing.T
	log lockedBuffer

	lastIP byte
	listed []netip.Addr
	hidden bool     // DNS lists no further pod
	exits  sync.Map // by directory: why the node has failed
}

type lockedBuffer struct {
	mu sync.Mutex
	bytes.Buffer
}

func (b *lockedBuffer) Write(p []byte) (int, error) {
	b.mu.Lock()
	defer b.mu.Unlock()
	return b.Buffer.Write(p)
}

func (b *lockedBuffer) text() string {
	b.mu.Lock()
	defer b.mu.Unlock()
	return b.String()
}

// bareID matches the id of a node, but not a longer number, a fraction or a part of a path.
var bareID = regexp.MustCompile(`(?m)^.*[ ="\[(][1-9][0-9]{8}([^0-9a-f.].*)?$`)

func newPods(t *testing.T) *pods {
	p := &pods{cluster: newJoinCluster(t, 1, 3), t: t, lastIP: 1}
	p.base.Join = []string{"localhost:7000"}
	p.base.Replicas = 0
	p.base.Logger = slog.New(slog.NewTextHandler(&p.log, nil))
	p.prepare = func(cfg *replicate.Config) {
		dir := cfg.Dir
		cfg.OnFailure = func(err error) { p.exits.Store(dir, err) }
	}
	t.Cleanup(func() {
		if line := bareID.FindString(p.log.text()); line != "" {
			t.Errorf("a log record shows the id of a node: %s", line)
		}
		p.exits.Range(func(_, why any) bool { t.Errorf("a node has failed: %v", why); return true })
		if t.Failed() {
			t.Log(p.log.text())
		}
	})
	return p
}

// volume returns the Config of a pod with an empty volume.
func (p *pods) volume(name string) replicate.Config {
	cfg := p.config("unassigned")
	cfg.Name = name
	return cfg
}

func (p *pods) publish() { testkit.NetworkOf(p.t).SetName("localhost", p.listed...) }

// place gives a pod an address, which is a new one if address is "".
func (p *pods) place(cfg replicate.Config, address string) replicate.Config {
	if address == "" {
		p.lastIP++
		address = fmt.Sprintf("127.0.0.%d:7000", p.lastIP)
	}
	cfg.Listen = address
	if !p.hidden {
		p.listed = append(p.listed, netip.MustParseAddrPort(address).Addr())
		p.publish()
	}
	return cfg
}

// reveal makes DNS list pods that were started while it was hidden.
func (p *pods) reveal(all ...*instance) {
	p.hidden = false
	for _, in := range all {
		p.place(in.cfg, in.cfg.Listen)
	}
}

// up starts pods at new addresses.
func (p *pods) up(cfgs ...replicate.Config) (all []*instance) {
	p.t.Helper()
	for _, cfg := range cfgs {
		all = append(all, p.upAt(cfg, ""))
	}
	return all
}

func (p *pods) upAt(cfg replicate.Config, address string) *instance {
	p.t.Helper()
	return p.run(p.place(cfg, address))
}

// down stops pods, and takes them out of DNS.
func (p *pods) down(all ...*instance) {
	together(len(all), func(i int) { all[i].stop() })
	for _, in := range all {
		p.listed = slices.DeleteFunc(p.listed, func(ip netip.Addr) bool { return ip == netip.MustParseAddrPort(in.cfg.Listen).Addr() })
	}
	p.publish()
}

// install starts the pods web-0 to web-2, and gives them a queue with jobs.
func (p *pods) install(jobs int) []*instance {
	p.t.Helper()
	all := p.up(p.volume("web-0"), p.volume("web-1"), p.volume("web-2"))
	p.rest(all...)
	p.put(all[0], "jobs", jobs)
	return all
}

// rest waits until exactly these pods are the members, and nothing changes any more.
func (p *pods) rest(all ...*instance) {
	p.t.Helper()
	until(p.t, "the pods are the members", func() bool {
		return !slices.ContainsFunc(all, func(in *instance) bool {
			r := in.node.Report()
			return len(r.Members) != len(all) || r.NotReady != "" || len(partsOf(in.node).cluster.Voters()) != min(len(all), 3) ||
				strings.Contains(fmt.Sprint(r.Members), "being")
		})
	})
	if n := all[0].node; partsOf(n).cluster.Placed() {
		until(p.t, "all groups have three replicas", func() bool {
			groups := partsOf(n).cluster.Layout().All()
			return len(groups) > 0 && !slices.ContainsFunc(groups, func(g layout.Group) bool {
				return g.Assured(partsOf(n).cluster.Table()) < 3
			})
		})
		p.settle(all...)
	}
}

// restartAfterExit waits until the node of a pod has failed, and starts the pod again.
func (p *pods) restartAfterExit(in *instance, because string) *instance {
	p.t.Helper()
	until(p.t, "the node fails", func() bool { _, ended := p.exits.Load(in.cfg.Dir); return ended })
	in.stop()
	if why, _ := p.exits.LoadAndDelete(in.cfg.Dir); !strings.Contains(fmt.Sprint(why), because) {
		p.t.Fatalf("the node fails with %v, want %q", why, because)
	}
	return p.run(in.cfg)
}

// namesOf returns the names of the members as a node shows them, sorted.
func namesOf(in *instance) string {
	var names []string
	for _, m := range inspect.Stats(inspect.OrPanic, in.broker).Cluster.Members {
		names = append(names, m.Name)
	}
	slices.Sort(names)
	return strings.Join(names, " ")
}
