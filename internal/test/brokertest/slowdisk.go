package brokertest

import (
	"sync"
	"time"

	"github.com/boursemq/bourse/storage"
)

// SlowDisk is a file system in memory whose fsyncs can take time, hang or fail. They queue, as on a disk that serves one at a time. It is
// made for a synctest bubble, and must be created in it.
type SlowDisk struct {
	*storage.MemFS
	turn chan struct{} // capacity 1; holds a value during an fsync

	mu      sync.Mutex // guards the fields below
	latency time.Duration
	resumed chan struct{} // closed by Resume; nil if fsyncs do not hang
	failure error
}

// NewSlowDisk returns an empty disk whose fsyncs take no time yet.
func NewSlowDisk() *SlowDisk {
	return &SlowDisk{MemFS: new(storage.MemFS), turn: make(chan struct{}, 1)}
}

// SetLatency sets how long each fsync takes. The data becomes durable halfway through, so an fsync misses what is written near its end.
func (d *SlowDisk) SetLatency(latency time.Duration) {
	d.mu.Lock()
	defer d.mu.Unlock()
	d.latency = latency
}

// Hang makes fsyncs block, before they have any effect, until Resume.
func (d *SlowDisk) Hang() {
	d.mu.Lock()
	defer d.mu.Unlock()
	d.resumed = make(chan struct{})
}

// Resume ends Hang, if that was called. With a failure, the blocked fsyncs and all later ones return it.
func (d *SlowDisk) Resume(failure error) {
	d.mu.Lock()
	defer d.mu.Unlock()
	if d.resumed != nil {
		d.failure = failure
		close(d.resumed)
		d.resumed = nil
	}
}

// Create implements storage.FS.
func (d *SlowDisk) Create(name string) (storage.File, error) { return d.wrap(d.MemFS.Create(name)) }

// Open implements storage.FS.
func (d *SlowDisk) Open(name string) (storage.File, error) { return d.wrap(d.MemFS.Open(name)) }

func (d *SlowDisk) wrap(f storage.File, err error) (storage.File, error) {
	if err != nil {
		return nil, err
	}
	return slowFile{f, d}, nil
}

// awaitResume returns the latency and the failure that apply once fsyncs no longer hang.
func (d *SlowDisk) awaitResume() (time.Duration, error) {
	d.mu.Lock()
	resumed := d.resumed
	d.mu.Unlock()
	if resumed != nil {
		<-resumed
	}
	d.mu.Lock()
	defer d.mu.Unlock()
	return d.latency, d.failure
}

type slowFile struct {
	storage.File
	disk *SlowDisk
}

func (f slowFile) Sync() error {
	f.disk.turn <- struct{}{}
	defer func() { <-f.disk.turn }()
	latency, err := f.disk.awaitResume()
	if err != nil {
		return err
	}
	_ = Takes(ctx, latency/2) // This context never ends.
	err = f.File.Sync()
	_ = Takes(ctx, latency/2)
	return err
}
