//go:build ci || long

package enginetest

import (
	"fmt"
	"runtime"
	"strings"
	"sync"
	"testing"
	"time"

	"github.com/boursemq/bourse"
)

// Goal: the suite accepts a correct engine, and rejects every faulty one that we could think of. Method: the reference engine must pass.
// Then all cases run with each planted fault, and at least one case must fail.

func harness(d *Disk, timeout time.Duration) Harness {
	var e *MemoryEngine
	return Harness{
		Open:     func() (bourse.Engine, error) { e = Memory(d); return e, nil },
		Snapshot: func(replica uint64) error { return e.Snapshot(replica) },
		Held:     func(replica uint64) int { return e.Held(replica) },
		Patience: timeout,
	}
}

func TestMemory(t *testing.T) {
	Run(t, func(t *testing.T) Harness { return harness(NewDisk(), 0) })
}

// TestMemoryAlone covers harnesses that have none of the optional parts.
func TestMemoryAlone(t *testing.T) {
	Run(t, func(t *testing.T) Harness {
		d := NewDisk()
		return Harness{Open: func() (bourse.Engine, error) { return Memory(d), nil }, LateLead: true, MaxCommand: 1 << 20}
	})
}

func TestFaultsAreCaught(t *testing.T) {
	for f := none + 1; f < faults; f++ {
		t.Run(f.String(), func(t *testing.T) {
			t.Parallel()
			var caught []string
			// Forbidden concurrent calls are detected only if they overlap, which may take several tries on a busy machine.
			for try := 0; try < 10 && len(caught) == 0; try++ {
				for _, c := range Cases() {
					d := NewDisk()
					d.fault = f
					if text := run(c, harness(d, 200*time.Millisecond)); text != "" {
						caught = append(caught, c.Name+": "+text)
						break
					}
				}
			}
			if len(caught) == 0 {
				t.Fatalf("no case noticed %v", f)
			}
			t.Logf("noticed by %s", caught[0])
		})
	}
}

// run runs one case and returns its first complaint.
func run(c Case, h Harness) string {
	r := &recorder{}
	ended := make(chan struct{})
	go func() { // ends with the case; waited for below
		defer close(ended)
		defer r.end()
		defer func() {
			if p := recover(); p != nil {
				r.Errorf("panic: %v", p)
			}
		}()
		c.Run(r, h)
	}()
	<-ended
	r.mu.Lock()
	defer r.mu.Unlock()
	if len(r.texts) == 0 {
		return ""
	}
	return strings.Join(r.texts[:1], "; ")
}

// recorder is a TB that notes failures instead of reporting them.
type recorder struct {
	mu       sync.Mutex
	texts    []string
	cleanups []func()
}

func (r *recorder) Helper() {}

func (r *recorder) Errorf(format string, args ...any) {
	r.mu.Lock()
	defer r.mu.Unlock()
	r.texts = append(r.texts, fmt.Sprintf(format, args...))
}

func (r *recorder) Fatalf(format string, args ...any) {
	r.Errorf(format, args...)
	runtime.Goexit()
}

func (r *recorder) Cleanup(f func()) { r.cleanups = append(r.cleanups, f) }

func (r *recorder) end() {
	for _, f := range r.cleanups {
		f()
	}
}
