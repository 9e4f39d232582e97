package replicate

import (
	"cmp"
	"errors"
	"fmt"
	"io"
	"maps"
	"os"
	"path/filepath"
	"slices"
	"sync"
	"syscall"
	"time"

	"github.com/boursemq/bourse/storage"
)

// The kinds of faults, and those that strike processes, the network and disks. An operator's are in faults_operator_linux_test.go.

type faultKind struct {
	run       func(l *faultLoop, n *faultNode) // returns when the cause is gone and all processes run
	losesData bool                             // the node may come back as a new replica
	proves    bool                             // afterwards the cluster must work without one of the other nodes
}

var faults = map[string]faultKind{
	"kill":     {run: (*faultLoop).killOne},
	"kill all": {run: (*faultLoop).killAll},
	"restart":  {run: func(l *faultLoop, n *faultNode) { l.shutDown(n); l.start(n) }},
	"pause":    {run: (*faultLoop).pause},
	"clock":    {run: (*faultLoop).stepClock},

	"cut":      {run: (*faultLoop).unplug},
	"long cut": {run: (*faultLoop).longCut, proves: true},
	"one way":  {run: (*faultLoop).oneWay},

	"slow disk":      {run: (*faultLoop).slowDisk},
	"full disk":      {run: (*faultLoop).fullDisk},
	"all disks full": {run: (*faultLoop).allDisksFull},
	"backlog":        {run: (*faultLoop).backlog},

	"replaced":        {run: (*faultLoop).replaced, losesData: true},
	"wiped":           {run: (*faultLoop).wiped, losesData: true, proves: true},
	"wiped witness":   {run: (*faultLoop).wipedWitness, losesData: true},
	"restored":        {run: (*faultLoop).restoredStopped, losesData: true, proves: true},
	"restored frozen": {run: (*faultLoop).restoredFrozen, losesData: true, proves: true},
	"corrupt":         {run: (*faultLoop).corrupt, losesData: true, proves: true},

	"new host name": {run: (*faultLoop).newHostName},
	"new ip":        {run: (*faultLoop).newIP, proves: true},
	"new address":   {run: (*faultLoop).newAddress, proves: true},

	"wrong cluster":     {run: (*faultLoop).wrongCluster},
	"wrong members":     {run: (*faultLoop).wrongMembers},
	"wrong certificate": {run: (*faultLoop).wrongCertificate},
	"wrong secret":      {run: (*faultLoop).wrongSecret},
	"duplicate id":      {run: (*faultLoop).duplicateID},
	"clone":             {run: (*faultLoop).clone},
}

func faultKinds() []string { return slices.Sorted(maps.Keys(faults)) }

func (l *faultLoop) killOne(n *faultNode) {
	l.kill(n)
	l.lasts(3 * time.Second)
	l.start(n)
}

func (l *faultLoop) killAll(*faultNode) {
	l.kill(l.nodes...)
	l.lasts(2 * time.Second)
	l.startShuffled(l.nodes)
}

func (l *faultLoop) pause(n *faultNode) {
	l.must(n.signal(syscall.SIGSTOP))
	l.lasts([]time.Duration{time.Second, 15 * time.Second}[l.rnd.IntN(2)])
	l.must(n.signal(syscall.SIGCONT))
}

func (l *faultLoop) stepClock(n *faultNode) {
	seconds := []int{3600, -3600, 86400, 7}[l.rnd.IntN(4)]
	l.tell(fmt.Sprint("clock ", cmp.Or(int(l.step.given.Seconds()), seconds)), n)
}

// unplug takes the link of a machine down, which its kernel notices.
func (l *faultLoop) unplug(n *faultNode) {
	l.ip("-n hub link set %s down", n.machine.space())
	l.lasts(12 * time.Second)
	l.ip("-n hub link set %s up", n.machine.space())
	l.timeBack(n, 0)
}

// longCut loses all packets of a machine for so long that TCP's retransmission backoff would keep the node out afterwards.
func (l *faultLoop) longCut(n *faultNode) {
	end := time.Now().Add(cmp.Or(l.step.given, *clusterCut))
	l.between(n, l.drop)
	l.naming(problemUnreachable, l.others(n)...)
	l.naming(problemNoMajority, n)
	l.crash()
	l.working(l.others(n)...)
	l.waitCalmly(end)
	l.between(n, l.pass)
	l.timeBack(n, 0)
}

// oneWay loses what a node sends to one of the others.
func (l *faultLoop) oneWay(n *faultNode) {
	to := l.others(n)[l.rnd.IntN(2)]
	l.drop(n.machine, to.machine)
	l.lasts(8 * time.Second)
	l.pass(n.machine, to.machine)
}

func (l *faultLoop) slowDisk(n *faultNode) {
	l.must(faultRun("fsfreeze", "--freeze", n.volume))
	defer func() { l.must(faultRun("fsfreeze", "--unfreeze", n.volume)) }() // also after a failure: else the process could not be killed
	l.lasts(5 * time.Second)
}

// ballast takes all free space of the volumes, as another program might, until free is called. It goes on taking while noticed runs: a
// node that has just drained a backlog deletes its old segments, and would soon be right to say that its disk is not full.
func (l *faultLoop) ballast(noticed func(), nodes ...*faultNode) (free func()) {
	take := func() (err error) {
		for _, n := range nodes {
			err = errors.Join(err, takeFreeSpace(filepath.Join(n.volume, "ballast")))
		}
		return err
	}
	l.must(take())
	var taking sync.WaitGroup
	defer taking.Wait()
	ticker, done := time.NewTicker(200*time.Millisecond), make(chan struct{})
	defer ticker.Stop()
	defer close(done)
	taking.Go(func() { // ends with done
		for {
			select {
			case <-ticker.C:
				_ = take() // it has worked once, and noticed fails if the disks are not full
			case <-done:
				return
			}
		}
	})
	noticed()
	return func() {
		for _, n := range nodes {
			l.must(os.Remove(filepath.Join(n.volume, "ballast")))
		}
	}
}

// takeFreeSpace grows a file until its volume is full.
func takeFreeSpace(name string) error {
	f, err := os.OpenFile(name, os.O_CREATE|os.O_WRONLY, 0o600)
	if err != nil {
		return err
	}
	size, err := f.Seek(0, io.SeekEnd)
	for step := int64(64 << 20); step >= 4096 && err == nil; {
		switch err = syscall.Fallocate(int(f.Fd()), 0, size, step); {
		case errors.Is(err, syscall.ENOSPC):
			step, err = step/4, nil
		case errors.Is(err, syscall.EINTR):
			err = nil
		default:
			size += step
		}
	}
	return errors.Join(err, f.Close())
}

// fullDisk fills one volume, which must not stop the other nodes.
func (l *faultLoop) fullDisk(n *faultNode) {
	free := l.ballast(func() { l.naming(problemDiskFull, l.nodes...) }, n)
	const more = 3 * storage.DefaultSegmentBytes >> 20 // than the log has allocated ahead
	if size := l.fill(l.others(n)[0], more); size < more {
		l.fail("one full disk has stopped the other nodes after %d MiB", size)
	}
	l.crash()
	l.lasts(2 * time.Second)
	l.working(l.others(n)...)
	free()
	l.drain(l.nodes...)
}

func (l *faultLoop) allDisksFull(*faultNode) {
	free := l.ballast(l.refusing, l.nodes...)
	l.crash()
	l.lasts(4 * time.Second)
	free()
}

// refusing waits until the publishers of all nodes get ErrDiskFull, and Stats says why.
func (l *faultLoop) refusing() {
	l.untilEach(l.nodes, "a publish gets ErrDiskFull", func(r faultReport, since time.Time) bool { return r.full.After(since) })
	l.naming(problemDiskFull, l.nodes...)
}

// fill publishes count messages of 1 MiB at a node, or until it gets ErrDiskFull. It returns the size of the backlog.
func (l *faultLoop) fill(n *faultNode, count int) int {
	l.tell(fmt.Sprint("fill ", count), n)
	l.untilEach([]*faultNode{n}, "the backlog is published", func(r faultReport, _ time.Time) bool { return r.Filled })
	return l.reportOf(n).Backlog
}

func (l *faultLoop) drain(nodes ...*faultNode) {
	l.tell("drain", nodes...)
	l.untilEach(nodes, "the backlog is drained", func(r faultReport, _ time.Time) bool { return r.Ready && r.Backlog == 0 })
	l.tell("keep", nodes...)
}

// backlog fills all volumes with messages. Only consuming these makes room again.
func (l *faultLoop) backlog(n *faultNode) {
	const volume = volumeBytes >> 20
	size := l.fill(n, volume)
	l.naming(problemDiskFull, l.nodes...)
	if l.t.Logf("the backlog has %d MiB", size); size < volume/8 {
		l.fail("publishes were refused with a backlog of only %d MiB on volumes of %d MiB", size, volume)
	}
	l.crash()
	l.drain(l.nodes...)
}
