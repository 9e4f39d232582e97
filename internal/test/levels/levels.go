// Package levels judges the tests of ageing: under a steady load, nothing may keep growing.
package levels

import (
	"errors"
	"fmt"
	"io/fs"
	"os"
	"path/filepath"
	"runtime"
	"slices"
)

// Gauge is a quantity that must level off.
type Gauge struct {
	Name string
	// Slack is how much the quantity may grow beyond a tenth, since it moves in steps. If it is negative, the gauge is only reported.
	Slack float64
}

// Samples has the values of each gauge, taken at about equal intervals.
type Samples map[Gauge][]float64

// Add appends a value.
func (s Samples) Add(g Gauge, value float64) { s[g] = append(s[g], value) }

// Judge compares each gauge's peak in the last quarter with that in the second, since the first quarter fills windows and caches. It
// returns a line for each gauge, and an error that names those which have grown or have too few samples.
func (s Samples) Judge() (report []string, err error) {
	for g, values := range s {
		var peaks [4]float64
		for i, value := range values {
			quarter := len(peaks) * i / len(values)
			peaks[quarter] = max(peaks[quarter], value)
		}
		report = append(report, fmt.Sprintf("%s, peak of each quarter: %.0f", g.Name, peaks))
		switch {
		case g.Slack < 0:
		case len(values) < len(peaks):
			err = errors.Join(err, fmt.Errorf("%s has only %d samples", g.Name, len(values)))
		case peaks[3] > 1.1*peaks[1]+g.Slack:
			err = errors.Join(err, fmt.Errorf("%s does not level off: %.0f", g.Name, values))
		}
	}
	slices.Sort(report)
	return report, err
}

// Resources is what a process holds.
type Resources struct {
	HeapBytes, Goroutines, Files int
}

// Own returns the resources of this process, after a garbage collection. It needs Linux.
func Own() (Resources, error) {
	runtime.GC()
	runtime.GC() // The second collection empties the pools.
	var memory runtime.MemStats
	runtime.ReadMemStats(&memory)
	files, err := os.ReadDir("/proc/self/fd")
	return Resources{HeapBytes: int(memory.HeapAlloc), Goroutines: runtime.NumGoroutine(), Files: len(files)}, err
}

// AddResources appends a value to each of the three gauges of a process.
func (s Samples) AddResources(process string, held, slack Resources) {
	s.Add(Gauge{process + ": KiB of heap", float64(slack.HeapBytes) / 1024}, float64(held.HeapBytes)/1024)
	s.Add(Gauge{process + ": goroutines", float64(slack.Goroutines)}, float64(held.Goroutines))
	s.Add(Gauge{process + ": open files", float64(slack.Files)}, float64(held.Files))
}

// DirectoryKiB returns the size of the files below dir. It leaves out those that vanish meanwhile.
func DirectoryKiB(dir string) (size float64) {
	_ = filepath.Walk(dir, func(_ string, info fs.FileInfo, err error) error { // the callback returns no error
		if err == nil && !info.IsDir() {
			size += float64(info.Size()) / 1024
		}
		return nil
	})
	return size
}
