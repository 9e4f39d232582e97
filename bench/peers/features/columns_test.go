package features

import (
	"context"
	"crypto/rand"
	"fmt"
	"log/slog"
	"net"
	"net/http"
	"net/http/httptest"
	"path/filepath"
	"testing"
	"time"

	"github.com/boursemq/bourse"
	"github.com/boursemq/bourse/admin"
	"github.com/boursemq/bourse/amqp"
	"github.com/boursemq/bourse/bench/peers/internal/delay"
	"github.com/boursemq/bourse/bench/peers/internal/process"
	"github.com/boursemq/bourse/remote"
	"github.com/boursemq/bourse/replicate"
)

// column is a way to reach a broker. Each has one bit, so that a row can name several.
type column uint8

const (
	one column = 1 << iota
	overRemote
	three
	slowThree
	overHTTP
	overAMQP

	inGo = one | overRemote | three
	all  = inGo | overHTTP | overAMQP
)

var columns = []struct {
	column
	name, title string
}{
	{one, "one", "One process"},
	{overRemote, "remote", "`remote`"},
	{three, "three", "Three nodes"},
	{slowThree, "slow", "Three nodes, slow disk"},
	{overHTTP, "http", "HTTP"},
	{overAMQP, "amqp", "AMQP"},
}

const slowFsync = 2 * time.Millisecond

var silent = slog.New(slog.DiscardHandler)

// site is a single process or a cluster with default options, and its servers. All of it runs in this process.
type site struct {
	broker  *bourse.Broker // in a cluster, that of the first node
	remote  *bourse.Broker
	http    *httptest.Server
	amqpURL string
	waiting string // the long queue of cell.byID
}

// sites opens each site at its first use. They close when tb ends.
type sites struct {
	tb   testing.TB
	open map[column]*site
}

func (s sites) of(c column) *site {
	if c&(three|slowThree) == 0 {
		c = one
	}
	if s.open[c] == nil {
		s.open[c] = openSite(s.tb, c)
	}
	return s.open[c]
}

func openSite(tb testing.TB, c column) *site {
	ctx := tb.Context()
	dir := must(filepath.EvalSymlinks(tb.TempDir()))
	secret := rand.Text() + rand.Text()
	s := new(site)
	if c == one {
		s.broker = must(bourse.NewBroker(ctx, bourse.Options{Dir: dir, Logger: silent}))
		tb.Cleanup(func() { check(s.broker.Close()) })
		address := serve(tb, must(remote.NewServer(s.broker, remote.ServerOptions{Secret: secret})))
		s.remote = must(remote.Dial(ctx, address, remote.Options{Token: must(remote.NewToken(secret, "bench")), Logger: silent}))
		tb.Cleanup(func() { check(s.remote.Close()) })
		s.http = httptest.NewServer(admin.Handler(s.broker, admin.Options{BehindLogin: true}))
		tb.Cleanup(s.http.Close)
		s.http.Client().Transport.(*http.Transport).MaxIdleConnsPerHost = callers
	} else {
		s.broker = openCluster(tb, dir, secret, c == slowThree)
	}
	login := amqp.Users(map[string]string{"bench": secret})
	address := serve(tb, must(amqp.NewServer(s.broker, amqp.Options{Login: login, Logger: silent})))
	s.amqpURL = fmt.Sprintf("amqp://bench:%s@%s/", secret, address)
	return s
}

type server interface {
	Serve(net.Listener) error
	Shutdown(context.Context) error
}

func serve(tb testing.TB, s server) (address string) {
	l := must(net.Listen("tcp", "127.0.0.1:0"))
	go func() { _ = s.Serve(l) }() // it ends with Shutdown, and a client would report an earlier end
	tb.Cleanup(func() { check(s.Shutdown(context.Background())) })
	return l.Addr().String()
}

func openCluster(tb testing.TB, dir, secret string, slow bool) *bourse.Broker {
	var join, dirs []string
	for i, port := range must(process.Ports(3)) {
		join = append(join, process.Address(port))
		dirs = append(dirs, filepath.Join(dir, fmt.Sprint("node", i)))
	}
	if slow {
		check(delay.SetDisk(delay.Disk{Fsync: slowFsync, Queue: true, Dirs: dirs}))
		tb.Cleanup(func() { check(delay.SetDisk(delay.Disk{})) })
	}
	brokers := make([]*bourse.Broker, len(join))
	concurrently(len(join), func(i int) {
		node := must(replicate.Start(replicate.Config{
			Dir: dirs[i], Name: fmt.Sprint("node", i), Listen: join[i], Join: join, Expect: len(join), Secret: secret, Logger: silent,
		}))
		brokers[i] = must(bourse.NewBroker(tb.Context(), bourse.Options{Engine: node, Logger: silent}))
	})
	// Nodes that stop together may not get their last commands confirmed.
	tb.Cleanup(func() { concurrently(len(join), func(i int) { _ = brokers[i].Close() }) })
	for i := range join { // one for each Raft group, so that no cell has to create a group
		check(brokers[0].Declare(tb.Context(), bourse.Queue{Name: fmt.Sprint("first", i), AtomicSet: fmt.Sprint("set", i)}))
	}
	return brokers[0]
}
