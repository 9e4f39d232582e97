package offsite_test

// This file is the model of TestSimulation: every state that a machine went through, and what users were told about each job.

import (
	"errors"
	"fmt"
	"hash/maphash"
	"math"
	"sync"
	"testing/synctest"
	"time"

	"github.com/boursemq/bourse"
	"github.com/boursemq/bourse/internal/logapi"
	"github.com/boursemq/bourse/internal/machine"
	"github.com/boursemq/bourse/internal/test/brokertest"
	"github.com/boursemq/bourse/internal/test/buckettest"
	"github.com/boursemq/bourse/internal/topology"
	"github.com/boursemq/bourse/storage"
)

// state describes the command after which a machine first had a state.
type state struct {
	index uint64 // in the log
	at    time.Time
}

// A promise is something that a user was told. Points of the chain are numbered by the changes of the store that precede them.
type promise struct {
	made bool
	from int // the first point that must keep it; never while only the disk has to
}

const never = math.MaxInt

// fate is what became of a job in the queue "hot".
type fate struct {
	copied  bool      // it was also routed to "kept"
	acked   time.Time // when the first ack began; zero: none has
	stored  promise
	settled promise // by AckSync
}

// oracle knows what a restored or restarted broker may have.
type oracle struct {
	store *buckettest.Store
	wait  bool
	seed  maphash.Seed

	mu     sync.Mutex // guards the fields below, and process.dead
	states map[uint64]state
	fates  map[string]*fate
	onDisk []*promise // those that the bucket does not have to keep yet
}

func newOracle(store *buckettest.Store, wait bool) *oracle {
	o := &oracle{store: store, wait: wait, seed: maphash.MakeSeed(), states: map[uint64]state{}, fates: map[string]*fate{}}
	o.noteState(&logapi.Entry{}, machine.NewMachine(machine.RoleAll, topology.New(topology.Limits{})))
	return o
}

func (o *oracle) noteState(command *logapi.Entry, m *machine.Machine) {
	hash := maphash.Bytes(o.seed, m.AppendTo(nil))
	o.mu.Lock()
	defer o.mu.Unlock()
	if _, known := o.states[hash]; !known {
		o.states[hash] = state{command.Index, time.Unix(0, int64(m.Now))}
	}
}

func (o *oracle) noteJob(id string, copied bool) {
	o.mu.Lock()
	defer o.mu.Unlock()
	o.fates[id] = &fate{copied: copied}
}

func (o *oracle) noteAck(id string) {
	o.mu.Lock()
	defer o.mu.Unlock()
	if f := o.fates[id]; f.acked.IsZero() {
		f.acked = time.Now()
	}
}

// noteStored records a confirm or a delivery.
func (o *oracle) noteStored(by *process, id string) {
	o.mu.Lock()
	defer o.mu.Unlock()
	o.promiseLocked(by, &o.fates[id].stored)
}

func (o *oracle) noteSettled(by *process, id string) {
	o.mu.Lock()
	defer o.mu.Unlock()
	o.promiseLocked(by, &o.fates[id].settled)
}

// promiseLocked ignores what a process says after its power cut, except with Wait: then only the bucket can make it say so.
func (o *oracle) promiseLocked(by *process, p *promise) {
	switch {
	case p.made:
	case o.wait:
		*p = promise{made: true, from: len(o.store.Changes())}
	case !by.dead:
		*p = promise{made: true, from: never}
		o.onDisk = append(o.onDisk, p)
	}
}

func (o *oracle) noteDeath(p *process) {
	o.mu.Lock()
	defer o.mu.Unlock()
	p.dead = true
}

// noteCaughtUp records that the broker says that the bucket has everything. No user may be running.
func (o *oracle) noteCaughtUp() { o.resolve(promise{made: true, from: len(o.store.Changes())}) }

// noteLostDisk withdraws the promises that only the disk had to keep.
func (o *oracle) noteLostDisk() { o.resolve(promise{}) }

func (o *oracle) resolve(to promise) {
	o.mu.Lock()
	defer o.mu.Unlock()
	for _, p := range o.onDisk {
		*p = to
	}
	o.onDisk = nil
}

// checkJobs compares the jobs of a broker with the promises of a point and the acks up to a time.
func (o *oracle) checkJobs(b *bourse.Broker, point int, at time.Time) error {
	synctest.Wait() // Browse may miss a job whose backoff ends meanwhile.
	hot, errHot := jobsIn(b, "hot")
	kept, errKept := jobsIn(b, "kept")
	if err := errors.Join(errHot, errKept); err != nil {
		return err
	}
	o.mu.Lock()
	defer o.mu.Unlock()
	inHot, inKept := tally(hot), tally(kept)
	for id, f := range o.fates {
		stored := f.stored.made && f.stored.from <= point
		switch {
		case inHot[id] > 1 || inKept[id] > 1:
			return fmt.Errorf("%s is there twice", id)
		case stored && f.copied && inKept[id] == 0, stored && inHot[id] == 0 && (f.acked.IsZero() || f.acked.After(at)):
			return fmt.Errorf("%s was confirmed or delivered, and is lost", id)
		case f.settled.made && f.settled.from <= point && inHot[id] > 0:
			return fmt.Errorf("%s was settled by AckSync, and is back", id)
		}
	}
	return nil
}

func tally(ids []string) map[string]int {
	counts := map[string]int{}
	for _, id := range ids {
		counts[id]++
	}
	return counts
}

// restore restores a bucket, and finds the result among the states of the machines.
func (o *oracle) restore(bucket *buckettest.Bucket, at time.Time) (state, *storage.MemFS, error) {
	disk := new(storage.MemFS)
	if err := bourse.RestoreBucket(ctx, dataDir, on(small, bucket, disk), at); err != nil {
		return state{}, nil, fmt.Errorf("it cannot be restored: %w", err)
	}
	disk = disk.Crash(storage.CrashLost, nil) // A restore is durable when it returns.
	m, err := brokertest.Recover(dataDir, localOptions(disk))
	if err != nil {
		return state{}, nil, fmt.Errorf("its restore does not open: %w", err)
	}
	o.mu.Lock()
	defer o.mu.Unlock()
	s, known := o.states[maphash.Bytes(o.seed, m.AppendTo(nil))]
	if !known {
		return state{}, nil, errors.New("no machine has ever been in its state")
	}
	return s, disk, nil
}

// checkPoint restores the store as it was at a point. The state must not precede that of the previous point.
func (o *oracle) checkPoint(point int, previous state) (state, error) {
	s, disk, err := o.restore(o.store.After(point), latest)
	if err != nil {
		return s, err
	}
	if s.index < previous.index {
		return s, fmt.Errorf("it goes back from command %d to %d", previous.index, s.index)
	}
	at := o.store.Changes()[point-1].At
	return s, readDisk(disk, func(b *bourse.Broker) error { return o.checkJobs(b, point, at) })
}

// checkTime restores an earlier time from the store as it was at a point. then is the latest state that the store had at that time.
func (o *oracle) checkTime(point int, at time.Time, then state) error {
	switch s, _, err := o.restore(o.store.After(point), at); {
	case err != nil:
		return fmt.Errorf("at %v: %w", at, err)
	case s.at.After(at):
		return fmt.Errorf("a restore to %v has a state of %v", at, s.at)
	case s.index < then.index:
		return fmt.Errorf("a restore to %v has command %d, but the bucket had %d by then", at, s.index, then.index)
	}
	return nil
}
