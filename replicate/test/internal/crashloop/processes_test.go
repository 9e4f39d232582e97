package crashloop

// Goal: the same holds for real processes, in real time. Method: the test binary is the program, and the test is its supervisor.

import (
	"bufio"
	"context"
	"encoding/json"
	"fmt"
	"log"
	"net"
	"os"
	"os/exec"
	"path/filepath"
	"sync"
	"testing"
	"time"

	"github.com/stretchr/testify/assert"
	"github.com/stretchr/testify/require"

	"github.com/boursemq/bourse"
	"github.com/boursemq/bourse/internal/test/brokertest"
	"github.com/boursemq/bourse/remote"
	"github.com/boursemq/bourse/replicate"
	"github.com/boursemq/bourse/replicate/internal/test/testkit"
)

const releaseEnv = "BOURSE_TEST_RELEASE"

// release is how the program is started.
type release struct {
	Dir     string
	Share   bool
	Server  string   // that it dials
	Listen  string   // as a node
	Join    []string // likewise
	Enqueue bool     // it first enqueues the jobs
	Crashes bool
}

func TestMain(m *testing.M) {
	if text := os.Getenv(releaseEnv); text != "" {
		var r release
		testkit.Must(json.Unmarshal([]byte(text), &r))
		r.main(context.Background())
		return
	}
	m.Run()
}

func (r release) open(ctx context.Context) (*bourse.Broker, error) {
	switch {
	case r.Share:
		return remote.Share(ctx, bourse.Options{Dir: r.Dir})
	case r.Server != "":
		token, err := remote.NewToken(secret, "worker")
		testkit.Must(err)
		return remote.Dial(ctx, r.Server, remote.Options{Token: token})
	case r.Listen != "":
		node, err := replicate.Start(replicate.Config{Dir: r.Dir, Listen: r.Listen, Join: r.Join, Expect: len(r.Join), Secret: secret})
		testkit.Must(err)
		return bourse.NewBroker(ctx, bourse.Options{Engine: node})
	}
	return bourse.NewBroker(ctx, bourse.Options{Dir: r.Dir})
}

// main prints the ID and the failures of each job that it has finished.
func (r release) main(ctx context.Context) {
	b, err := r.open(ctx)
	testkit.Must(err)
	if r.Enqueue {
		testkit.Must(b.Declare(ctx, bourse.JobQueue(queue)))
		for _, id := range soundIDs() {
			_, err := b.Enqueue(ctx, queue, bourse.Message{ID: id})
			testkit.Must(err)
		}
	}
	takes := jobTakes
	if r.Crashes {
		takes = time.Hour
	}
	_, err = b.StartWork(ctx, queue, func(ctx context.Context, d *bourse.Delivery) error {
		if err := brokertest.Takes(ctx, takes); err != nil {
			return err
		}
		fmt.Println(d.ID, d.Failures)
		return nil
	}, bourse.WorkOptions{Concurrency: 8, WaitForQueue: true})
	testkit.Must(err)
	if r.Crashes {
		time.Sleep(lifeOfABadRelease(r.Listen != ""))
		log.Fatal("the configuration lacks a key")
	}
	select {}
}

// supervise restarts a release until ctx ends, and passes on what it prints. It returns the number of its starts.
func supervise(ctx context.Context, t *testing.T, r release, printed chan<- string) (starts int) {
	for ; ctx.Err() == nil; starts++ {
		text, err := json.Marshal(r)
		assert.NoError(t, err)
		cmd := exec.CommandContext(ctx, os.Args[0])
		cmd.Env = append(os.Environ(), releaseEnv+"="+string(text))
		out, err := cmd.StdoutPipe()
		assert.NoError(t, err)
		if cmd.Start() == nil { // or ctx has ended
			for lines := bufio.NewScanner(out); lines.Scan(); {
				printed <- lines.Text()
			}
			_ = cmd.Wait() // it has crashed, or was killed
		}
		r.Enqueue = false
		_ = brokertest.Takes(ctx, 2*time.Second)
	}
	return starts
}

func realSites(t *testing.T) map[string][]release {
	server := brokertest.Open(t, bourse.Options{Dir: t.TempDir(), Logger: quiet})
	srv, err := remote.NewServer(server, remote.ServerOptions{Secret: secret})
	require.NoError(t, err)
	l, err := net.Listen("tcp", "127.0.0.1:0")
	require.NoError(t, err)
	go func() { _ = srv.Serve(l) }() // ends when the broker closes

	root := t.TempDir()
	shared := release{Dir: filepath.Join(root, "shared"), Share: true}
	join := []string{testkit.FreeAddress(t), testkit.FreeAddress(t), testkit.FreeAddress(t)}
	var nodes []release
	for i, address := range join {
		nodes = append(nodes, release{Dir: filepath.Join(root, fmt.Sprint("node-", i)), Listen: address, Join: join})
	}
	return map[string][]release{
		"one process":      {{Dir: filepath.Join(root, "single")}},
		"shared directory": {shared, shared},
		"client":           {{Server: l.Addr().String()}},
		"cluster":          nodes,
	}
}

func TestRealProcesses(t *testing.T) {
	if !*long {
		t.Skip("needs -long, and ten minutes")
	}
	var all sync.WaitGroup // t.Parallel would run only as many at once as there are CPUs
	for name, releases := range realSites(t) {
		all.Go(func() { t.Run(name, func(t *testing.T) { rollBackProcesses(t, releases) }) })
	}
	all.Wait()
}

func rollBackProcesses(t *testing.T, releases []release) {
	var supervisors sync.WaitGroup
	defer supervisors.Wait()
	printed := make(chan string, 100)
	bad, stop := context.WithTimeout(t.Context(), 8*time.Minute)
	defer stop()
	for i, r := range releases {
		r.Crashes = true
		r.Enqueue = i == 0
		supervisors.Go(func() { t.Logf("the bad release was started %d times", supervise(bad, t, r, printed)) })
	}
	supervisors.Wait()

	began := time.Now()
	good, stop := context.WithTimeout(t.Context(), hangLimit)
	defer stop()
	for _, r := range releases {
		supervisors.Go(func() { supervise(good, t, r, printed) })
	}
	for done := map[string]bool{}; len(done) < soundJobs; {
		select {
		case line := <-printed:
			id, failures := "", 0
			_, err := fmt.Sscan(line, &id, &failures)
			require.NoError(t, err)
			require.Equal(t, 2, failures, "the failures of %s, each of which makes it wait longer", id)
			done[id] = true
		case <-good.Done():
			t.Fatalf("only these jobs have run: %v", done)
		}
	}
	t.Logf("all jobs were done %v after the rollback", time.Since(began).Round(time.Second))
}
