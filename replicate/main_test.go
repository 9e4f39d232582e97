package replicate

import (
	"flag"
	"fmt"
	"os"
	"runtime"
	"runtime/debug"
	"slices"
	"strconv"
	"sync"
	"testing"
	"time"
)

var long = flag.Bool("long", false, "run all tests in their full size, with the data of the nodes on disk")

// sized returns the size of a test.
func sized(usual, full int) int {
	if *long {
		return full
	}
	return usual
}

// raced says that the race detector is on.
var raced = func() bool {
	build, ok := debug.ReadBuildInfo()
	return ok && slices.Contains(build.Settings, debug.BuildSetting{Key: "-race", Value: "true"})
}()

// affordable returns the RTT that a cluster gets in the place of a short one. Under the race detector, the heartbeats of one idle cluster
// with an RTT of 30 ms take half a CPU. If the clusters get less than their heartbeats need, these come late, and each group has one
// election after the other for as long as the computer is busy. Heartbeats cost 1/RTT, and may be late by 10 × RTT.
func affordable(rtt time.Duration) time.Duration {
	if !raced {
		return rtt
	}
	return max(rtt, min(3*rtt, 100*time.Millisecond))
}

// inMemory is a directory in memory that has room for all nodes; empty: there is none, or it is not to be used. A node that crashes within
// this process loses nothing either way, and dozens of nodes on one disk mostly wait for each other's syncs.
var inMemory string

// dataRoots has the directory in memory of each testing.TB.
var dataRoots sync.Map

// dataDir returns a new directory for the nodes of a test. As with TempDir, the first call registers the removal of all. So a directory
// that a node gets later is not deleted before that node is closed.
func dataDir(tb testing.TB) string {
	tb.Helper()
	if inMemory == "" {
		return tb.TempDir()
	}
	mkdir := func(in string) string {
		dir, err := os.MkdirTemp(in, "bourse-test-")
		if err != nil {
			tb.Fatal(err)
		}
		return dir
	}
	if root, ok := dataRoots.Load(tb); ok {
		return mkdir(fmt.Sprint(root))
	}
	root := mkdir(inMemory)
	dataRoots.Store(tb, root)
	tb.Cleanup(func() { dataRoots.Delete(tb); _ = os.RemoveAll(root) })
	return mkdir(root)
}

// TestMain runs more tests at once than there are processors, unless it is told how many: most of them wait for an election.
func TestMain(m *testing.M) {
	flag.Parse()
	atOnce := min(5*runtime.GOMAXPROCS(0), 32)
	if *long || inMemory == "" {
		inMemory, atOnce = "", 3*runtime.GOMAXPROCS(0)
	}
	if raced {
		atOnce = 2 * runtime.GOMAXPROCS(0) // else heartbeats alone would keep the processors busy
	}
	told := false
	flag.Visit(func(f *flag.Flag) { told = told || f.Name == "test.parallel" })
	if !told {
		if err := flag.Set("test.parallel", strconv.Itoa(atOnce)); err != nil {
			panic(err)
		}
	}
	os.Exit(m.Run())
}
