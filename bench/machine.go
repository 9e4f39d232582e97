package bench

import (
	"fmt"
	"os"
	"os/exec"
	"path/filepath"
	"runtime"
	"runtime/debug"
	"strings"
	"time"
)

// Machine describes the hardware of a run. Results cannot be compared without it.
type Machine struct {
	Processor  string
	Cores      int
	Go         string
	System     string
	FileSystem string        // of the directory of the log
	Sync4K     time.Duration // median time to write and fsync 4 KiB to previously written blocks
	Sync64K    time.Duration // the same for 64 KiB
	Sync1M     time.Duration // the same for 1 MiB
	Commit     string        // of bourse, if it is known
}

// Probe collects the machine's data and measures the disk that holds dir.
func Probe(dir string) (Machine, error) {
	m := Machine{
		Processor: cpuModel(), Cores: runtime.GOMAXPROCS(0), Go: runtime.Version(),
		System: runtime.GOOS + "/" + runtime.GOARCH, FileSystem: fileSystem(dir), Commit: commit(),
	}
	f, err := os.Create(filepath.Join(dir, "probe"))
	if err != nil {
		return m, err
	}
	defer os.Remove(f.Name())
	defer f.Close()
	m.Sync4K, err = probeSync(f, 4<<10, 200)
	if err != nil {
		return m, err
	}
	m.Sync64K, err = probeSync(f, 64<<10, 100)
	if err != nil {
		return m, err
	}
	m.Sync1M, err = probeSync(f, 1<<20, 30)
	return m, err
}

// probeSync returns the median time to write size bytes after the previous block and sync them.
func probeSync(f *os.File, size, times int) (time.Duration, error) {
	block := make([]byte, size)
	for i := range times {
		if _, err := f.WriteAt(block, int64(i*size)); err != nil {
			return 0, err
		}
	}
	if err := f.Sync(); err != nil {
		return 0, err
	}
	took := make([]time.Duration, times)
	for i := range took {
		start := time.Now()
		if _, err := f.WriteAt(block, int64(i*size)); err != nil {
			return 0, err
		}
		if err := datasync(f); err != nil {
			return 0, err
		}
		took[i] = time.Since(start)
	}
	return quantile(took, 0.5), nil
}

// commit returns the commit from the build information or the working directory, or "unknown" if neither has it.
func commit() string {
	if info, ok := debug.ReadBuildInfo(); ok {
		for _, s := range info.Settings {
			if s.Key == "vcs.revision" && len(s.Value) >= 12 {
				return s.Value[:12]
			}
		}
	}
	out, err := exec.Command("git", "describe", "--always", "--dirty", "--abbrev=12").Output()
	if err != nil {
		return "unknown"
	}
	return strings.TrimSpace(string(out))
}

// String returns a one-line summary for a table heading.
func (m Machine) String() string {
	return fmt.Sprintf("%s, %d cores, %s %s, %s, write and fsync %.2f ms for 4 KiB, %.2f for 64 KiB, %.2f for 1 MiB, commit %s",
		m.Processor, m.Cores, m.Go, m.System, m.FileSystem, milliseconds(m.Sync4K), milliseconds(m.Sync64K),
		milliseconds(m.Sync1M), m.Commit)
}

func milliseconds(d time.Duration) float64 { return float64(d) / float64(time.Millisecond) }

// Dir creates a directory for a run in parent, or in the temporary directory if parent is empty. In the latter case it avoids an
// in-memory file system if it finds an alternative, because fsync costs nothing there.
func Dir(parent string) (string, error) {
	if parent == "" {
		parent = os.TempDir()
		for _, other := range []string{"/var/tmp", "."} {
			if fileSystem(parent) == "tmpfs" {
				parent = other
			}
		}
	}
	return os.MkdirTemp(parent, "bourse-bench-")
}
