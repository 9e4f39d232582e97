package main

import (
	"fmt"
	"io/fs"
	"os"
	"os/exec"
	"path/filepath"
	"slices"
	"strings"
	"syscall"
	"testing"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/boursemq/bourse/bench/peers/internal/process"
)

// BenchmarkAtRest runs examples/hello and its equivalent on River in turn, and reports what each takes some seconds after its job.
func BenchmarkAtRest(b *testing.B) {
	programs := b.TempDir()
	_, err := process.Output(exec.CommandContext(b.Context(), "go", "build", "-ldflags=-s -w", "-o", programs,
		"github.com/boursemq/bourse/examples/hello", "./internal/riverhello"))
	require.NoError(b, err)
	rounds := map[string][]float64{}
	for b.Loop() {
		for _, name := range []string{"hello", "riverhello"} {
			memory, disk := atRest(b, filepath.Join(programs, name))
			rounds[name+"-resident-MiB"] = append(rounds[name+"-resident-MiB"], float64(memory)/(1<<20))
			rounds[name+"-disk-MiB"] = append(rounds[name+"-disk-MiB"], float64(disk)/(1<<20))
		}
	}
	b.ReportMetric(0, "ns/op")
	for name, all := range rounds {
		slices.Sort(all)
		b.ReportMetric(all[len(all)/2], name)
	}
}

func atRest(b *testing.B, program string) (residentBytes, diskBytes int64) {
	const rest = 10 * time.Second
	group, cmd := &process.Group{Dir: b.TempDir()}, exec.CommandContext(b.Context(), program)
	_, err := group.Start("hello", cmd, syscall.SIGKILL)
	require.NoError(b, err)
	defer func() { require.NoError(b, group.Close()) }()
	time.Sleep(rest)
	output, err := os.ReadFile(filepath.Join(group.Dir, "hello.log"))
	require.NoError(b, err)
	require.Contains(b, string(output), "ann@example.com")

	status, err := os.ReadFile(fmt.Sprintf("/proc/%d/status", cmd.Process.Pid))
	require.NoError(b, err)
	_, line, _ := strings.Cut(string(status), "VmRSS:")
	var kiB int64
	_, err = fmt.Sscan(line, &kiB)
	require.NoError(b, err)
	require.NoError(b, filepath.Walk(group.Dir, func(_ string, info fs.FileInfo, err error) error {
		if err == nil {
			diskBytes += info.Size()
		}
		return err
	}))
	return kiB << 10, diskBytes
}
