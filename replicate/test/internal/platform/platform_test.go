package platform

import (
	"cmp"
	"fmt"
	"hash/crc32"
	"math/rand/v2"
	"net/netip"
	"os"
	"path/filepath"
	"slices"
	"sync"
	"testing"
	"time"

	"github.com/boursemq/bourse/replicate/internal/test/simnet"
	"github.com/boursemq/bourse/replicate/internal/test/testkit"
)

const (
	expect  = 3
	service = "app.internal" // the DNS name of all instances
	secret  = "7Zp0vK3qXc9LmW2sRt8yBn5dHf1gJu6eAo4iQx+MwEk="

	restartTime     = 2 * time.Second  // from an exit to the start of the successor
	machineTime     = 40 * time.Second // the same with a new machine; a stopped member is not waited for so long
	gracePeriod     = 30 * time.Second // from SIGTERM to SIGKILL
	rolloutDeadline = 2 * time.Minute  // for an instance to become ready
	probeInterval   = 200 * time.Millisecond
)

// platform starts and stops instances as its script says. Its methods are for the test's goroutine.
type platform struct {
	t       *testing.T
	script  script
	random  *rand.Rand
	network *simnet.Network
	oracle  *oracle
	dir     string

	running  []*instance // those that have got no signal, oldest first
	stopping []*instance
	volumes  int // how many there have been

	mu       sync.Mutex // guards the fields below
	machines []netip.Addr
	gone     []netip.Addr // machines that answer nothing
	listed   []netip.Addr // in DNS
}

// slot is what a platform gives to an instance.
type slot struct {
	ordinal int
	name    string // Config.Name
	volume  string
	machine netip.Addr
}

func newPlatform(t *testing.T, s script, seed int64, o *oracle) *platform {
	dir, err := os.MkdirTemp(testkit.MemoryDir(), "bourse-test-")
	testkit.Check(t).OK(err)
	p := &platform{t: t, script: s, network: testkit.NetworkOf(t).Network, oracle: o, dir: dir}
	p.random = rand.New(rand.NewPCG(uint64(seed), uint64(crc32.ChecksumIEEE([]byte(s.String())))))
	t.Cleanup(func() {
		all := slices.Concat(p.running, p.stopping)
		for _, in := range all {
			in.kill()
		}
		for _, in := range all {
			<-in.exited
		}
		time.Sleep(gracePeriod) // for the goroutines of terminate
		_ = os.RemoveAll(dir)
	})
	return p
}

// install starts the first instances, and their load.
func (p *platform) install() {
	for range p.script.sizes[0] {
		p.start(p.freeSlot())
	}
	p.awaitReady(p.running...)
	p.oracle.beginLoad(p.running[0].broker())
}

// pause lets a change come at once after the last, or while the cluster still reacts to that, or afterwards.
func (p *platform) pause() {
	pauses := []time.Duration{time.Second, 8 * time.Second, 19 * time.Second, 30 * time.Second}
	time.Sleep(pauses[p.random.IntN(len(pauses))])
}

func (p *platform) scale(size int) {
	p.oracle.note("scale to ", size)
	for len(p.running) < size {
		in := p.start(p.freeSlot())
		p.step(func() { p.awaitReady(in) })
	}
	for _, in := range p.inOrder()[:len(p.running)-size] {
		p.terminate(in, true)
		p.step(p.awaitExits)
	}
	p.awaitReady(p.running...)
	p.awaitExits()
}

// step waits between two instances that the platform treats alike.
func (p *platform) step(done func()) {
	switch p.script.pace {
	case oneByOne:
		done()
	case surge:
		time.Sleep(time.Second)
	case atOnce:
		time.Sleep(time.Duration(1+p.random.IntN(20)) * time.Millisecond) // signals never arrive at the same moment
	}
}

// renew gives each instance a successor.
func (p *platform) renew() {
	old := p.inOrder()
	switch {
	case p.script.pace == atOnce:
		p.succeed(old...)
	case p.script.pace == surge && p.script.inherits == nothing:
		for _, in := range old {
			p.awaitReady(p.start(p.freeSlot()))
			p.terminate(in, true)
		}
	case p.script.pace == surge:
		// Two instances cannot have one name or volume, so the further one has its own, and stays until the end.
		further := p.start(p.freeSlot())
		p.awaitReady(further)
		for _, in := range old {
			p.succeed(in)
		}
		p.terminate(further, true)
	default:
		for _, in := range old {
			p.succeed(in)
		}
	}
}

// succeed stops some instances, starts their successors when all have exited, and waits until those are ready.
func (p *platform) succeed(old ...*instance) {
	for _, in := range old {
		p.terminate(in, p.script.machines)
		time.Sleep(time.Duration(1+p.random.IntN(20)) * time.Millisecond)
	}
	p.awaitExits()
	if p.script.machines {
		time.Sleep(machineTime)
	} else {
		time.Sleep(restartTime)
	}
	var successors []*instance
	for _, in := range old {
		machine := in.machine
		if p.script.machines {
			machine = p.newMachine()
		}
		successors = append(successors, p.start(p.slotOf(in.ordinal, machine)))
	}
	p.awaitReady(successors...)
}

// inOrder returns the running instances in the order in which they are to stop.
func (p *platform) inOrder() []*instance {
	all := slices.Clone(p.running)
	switch p.script.first {
	case newest:
		slices.Reverse(all)
	case anyOrder:
		p.random.Shuffle(len(all), func(i, j int) { all[i], all[j] = all[j], all[i] })
	}
	return all
}

// freeSlot has the lowest ordinal that is not in use, so a scale-up gets the names and volumes that a scale-down has left.
func (p *platform) freeSlot() slot {
	ordinal := 0
	for slices.ContainsFunc(slices.Concat(p.running, p.stopping), func(in *instance) bool { return in.ordinal == ordinal }) {
		ordinal++
	}
	return p.slotOf(ordinal, p.newMachine())
}

func (p *platform) slotOf(ordinal int, machine netip.Addr) slot {
	s := slot{ordinal: ordinal, machine: machine}
	if p.script.inherits != nothing {
		s.name = fmt.Sprint("web-", ordinal)
	}
	s.volume = filepath.Join(p.dir, s.name)
	if p.script.inherits != nameAndVolume {
		p.volumes++
		s.volume = filepath.Join(p.dir, fmt.Sprint(p.volumes))
	}
	return s
}

func (p *platform) newMachine() netip.Addr {
	p.mu.Lock()
	defer p.mu.Unlock()
	machine := netip.AddrFrom4([4]byte{10, 0, 0, byte(len(p.machines) + 1)})
	p.machines = append(p.machines, machine)
	for _, gone := range p.gone {
		p.network.Cut(machine, gone)
	}
	return machine
}

// removeMachine makes an address silent. Nothing refuses a connection there any more.
func (p *platform) removeMachine(machine netip.Addr) {
	p.mu.Lock()
	defer p.mu.Unlock()
	p.gone = append(p.gone, machine)
	for _, other := range p.machines {
		p.network.Cut(other, machine)
	}
}

// list adds a machine to the DNS name, or takes it out.
func (p *platform) list(machine netip.Addr, listed bool) {
	p.mu.Lock()
	defer p.mu.Unlock()
	p.listed = slices.DeleteFunc(p.listed, func(other netip.Addr) bool { return other == machine })
	if listed {
		p.listed = append(p.listed, machine)
	}
	p.network.SetName(service, p.listed...)
}

func (p *platform) start(s slot) *instance {
	p.list(s.machine, true)
	in := startInstance(s, p.network, p.oracle)
	p.running = append(p.running, in)
	return in
}

// terminate sends SIGTERM, and SIGKILL after the grace period. It does not wait.
func (p *platform) terminate(in *instance, withMachine bool) {
	p.running = slices.DeleteFunc(p.running, func(other *instance) bool { return other == in })
	p.stopping = append(p.stopping, in)
	p.oracle.note("SIGTERM for ", in)
	in.signal()
	go func() { // ends soon after the instance; the cleanup of the platform waits for that
		select {
		case <-in.exited:
		case <-time.After(gracePeriod):
			p.oracle.fault("slow stop", "%v has not exited %v after SIGTERM", in, gracePeriod)
			in.kill()
		}
		p.list(in.machine, false)
		if withMachine {
			time.Sleep(100 * time.Millisecond)
			p.removeMachine(in.machine)
		}
	}()
}

func (p *platform) awaitExits() {
	for _, in := range p.stopping {
		<-in.exited
	}
	p.stopping = nil
}

func (p *platform) awaitReady(all ...*instance) {
	deadline := time.After(rolloutDeadline)
	for _, in := range all {
		select {
		case <-in.ready:
		case <-deadline:
			p.t.Fatalf("%v is not ready after %v: %s", in, rolloutDeadline, in.broker().Health().WhyNotReady)
		}
	}
}

// killOne kills one of the instances that have the most votes.
func (p *platform) killOne() {
	all := slices.Clone(p.running)
	p.random.Shuffle(len(all), func(i, j int) { all[i], all[j] = all[j], all[i] })
	victim := slices.MaxFunc(all, func(a, b *instance) int { return cmp.Compare(a.votes(), b.votes()) })
	p.running = slices.DeleteFunc(p.running, func(in *instance) bool { return in == victim })
	p.stopping = append(p.stopping, victim)
	victim.kill()
	p.list(victim.machine, false)
}
