// Package cluster has the tests of whole clusters in one process. cluster_test.go has their fixture, and parts_test.go the way into a node.
package cluster

import (
	"flag"
	"fmt"
	"log/slog"
	"os"
	"runtime"
	"strconv"
	"sync"
	"testing"

	"github.com/lni/dragonboat/v4/logger"

	"github.com/boursemq/bourse/internal/test/testenv"
	"github.com/boursemq/bourse/replicate/internal/test/testkit"
)

const (
	moduleRoot     = "../../.."
	repositoryRoot = moduleRoot + "/.."
)

var long = flag.Bool("long", false, "run all tests in their full size, with the data of the nodes on disk")

var backlogBody = flag.Int("body", 1000, "bytes of each of the five million messages of TestBackupMemory and TestImportMemory")

// sized returns the size of a test.
func sized(usual, full int) int {
	if *long {
		return full
	}
	return usual
}

// simulateSample is simulateCase for a table of which a quick run has about one case in oneIn.
func simulateSample(t *testing.T, oneIn int, name string, test func(*testing.T)) {
	t.Run(name, func(t *testing.T) {
		testenv.SkipUnlessSampled(t, oneIn)
		simulate(t, test)
	})
}

// inMemory is a directory in memory that has room for all nodes. It is empty if there is none, or with -long. A node that crashes within
// this process loses nothing either way, and dozens of nodes on one disk mostly wait for each other's syncs.
var inMemory = testkit.MemoryDir()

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

// silent is a logger for Dragonboat. Its records would go to the Logger of the node that was started last, which may be in another bubble.
type silent struct{}

func (silent) SetLevel(logger.LogLevel)          {}
func (silent) Debugf(string, ...any)             {}
func (silent) Infof(string, ...any)              {}
func (silent) Warningf(string, ...any)           {}
func (silent) Errorf(string, ...any)             {}
func (silent) Panicf(format string, args ...any) { panic(fmt.Sprintf(format, args...)) }

// TestMain runs more tests at once than there are CPUs, unless it is told how many: those in real time mostly wait.
func TestMain(m *testing.M) {
	flag.Parse()
	if os.Getenv("BOURSE_TEST_LOG") == "" {
		slog.SetLogLoggerLevel(slog.LevelError + 1)
	}
	logger.SetLoggerFactory(func(string) logger.ILogger { return silent{} })
	if *long {
		inMemory = ""
		os.Setenv("BOURSE_TEST_CASES", "all")
	}
	testenv.CollectRarely()
	told := false
	flag.Visit(func(f *flag.Flag) { told = told || f.Name == "test.parallel" })
	if !told {
		if err := flag.Set("test.parallel", strconv.Itoa(min(2*runtime.GOMAXPROCS(0), 16))); err != nil {
			panic(err)
		}
	}
	os.Exit(m.Run())
}
