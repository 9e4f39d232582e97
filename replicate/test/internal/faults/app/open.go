package app

import (
	"context"
	"errors"
	"fmt"
	"hash/crc32"
	"net"
	"net/netip"
	"os"
	"strings"
	"sync/atomic"
	"time"

	"github.com/lni/dragonboat/v4/config"

	"github.com/boursemq/bourse"
	"github.com/boursemq/bourse/amqp"
	"github.com/boursemq/bourse/internal/admit"
	"github.com/boursemq/bourse/internal/backend"
	"github.com/boursemq/bourse/internal/logapi"
	"github.com/boursemq/bourse/internal/offsite"
	"github.com/boursemq/bourse/remote"
	"github.com/boursemq/bourse/replicate"
	"github.com/boursemq/bourse/replicate/internal/layout"
	"github.com/boursemq/bourse/replicate/internal/membership"
	"github.com/boursemq/bourse/replicate/internal/raftentry"
	"github.com/boursemq/bourse/replicate/internal/raftlog"
	"github.com/boursemq/bourse/replicate/internal/seam"
	"github.com/boursemq/bourse/replicate/test/internal/faults/history"
	"github.com/boursemq/bourse/storage"
)

// The ports of a process.
const (
	RaftPort   = 7000
	remotePort = 7001
	amqpPort   = 5672
)

// Secret is that of all servers and clusters.
const Secret = "a secret for fault runs, and long enough for one"

// ReservedSegments is Config.MinFreeDisk in segments of the log, as with the default sizes.
const ReservedSegments = 4

func (a *app) open(ctx context.Context) (err error) {
	opts := bourse.Options{Clock: a.clock, Logger: a.log, MemoryLimit: a.Plan.MemoryLimit}
	if !a.Plan.Measures && !a.Plan.Service {
		ctx = backend.WithTracer(ctx, tracer{a, a.Plan.Rules()})
	}
	switch a.Role {
	case Client:
		return a.dial(ctx)
	case Shared:
		return a.share(ctx, opts)
	case Node:
		opts.Engine, err = a.startNode(ctx)
	case Single:
		opts.Dir = a.Dir
		if a.Plan.Offsite {
			opts.MinFreeDisk = ReservedSegments * int64(a.env.SegmentBytes)
			opts.Offsite = a.offsite()
		} else if a.env.FS != nil {
			opts.Dir = ""
			opts.Engine, err = bourse.NewLocalEngine(a.Dir, bourse.LocalOptions{
				FS: a.env.FS, Logger: a.log, Clock: a.clock, SegmentBytes: a.env.SegmentBytes,
				MinFreeDisk: ReservedSegments * int64(a.env.SegmentBytes), CheckpointBytes: 2 * int64(a.env.SegmentBytes),
				CacheBytes: admit.CacheOf(a.Plan.MemoryLimit),
			})
		}
	}
	if err != nil {
		return err
	}
	a.broker, err = bourse.NewBroker(ctx, opts)
	if err != nil && opts.Engine != nil {
		return errors.Join(err, opts.Engine.Close())
	}
	if err != nil || len(a.Plan.Servers) == 0 || a.Stranger {
		return err
	}
	if err := a.serve(); err != nil {
		return errors.Join(err, a.broker.Close())
	}
	return nil
}

// offsite has sizes that match the segments. With Wait, its interval and its lease keep confirms and restarts about as quick as the
// checkers expect.
func (a *app) offsite() bourse.Offsite {
	segment := int64(a.env.SegmentBytes)
	o := bourse.Offsite{Wait: a.Plan.Wait, Keep: time.Minute, Bucket: offsite.Tuned{
		Bucket: a.env.Bucket, FS: a.env.FS, SegmentBytes: a.env.SegmentBytes, CheckpointBytes: 2 * segment,
		BaseBytes: 4 * segment, LinkWeight: 1 << 10, HeldBytes: 16 * segment, LeaseTick: 200 * time.Millisecond,
	}}
	if o.Wait {
		o.Interval = time.Millisecond
	}
	return o
}

func (a *app) dial(ctx context.Context) (err error) {
	a.emit(history.Event{Kind: history.Dials, Name: a.clientName()})
	var addresses []string
	for _, server := range a.Plan.Servers {
		addresses = append(addresses, fmt.Sprint(server, ":", remotePort))
	}
	address := strings.Join(addresses, ",")
	if a.Plan.Balanced {
		address, err = a.startBalancer(ctx, addresses)
		if err != nil {
			return err
		}
	}
	var connected atomic.Bool
	dialer := func(ctx context.Context, _, address string) (net.Conn, error) {
		conn, err := a.connect(ctx, address)
		if err != nil {
			return nil, err
		}
		if connected.Swap(true) {
			a.emit(history.Event{Kind: history.Reconnects, Name: address})
		}
		return a.traps.watch(conn), nil
	}
	opts := remote.Options{Logger: a.log, Dialer: dialer}
	if a.Plan.TokenLife > 0 {
		opts.NewToken = a.newToken
	} else {
		opts.Token, err = remote.NewToken(Secret, a.clientName())
	}
	if err != nil {
		return err
	}
	a.broker, err = remote.Dial(ctx, address, opts)
	return err
}

func (a *app) clientName() string { return fmt.Sprint("client ", a.Process) }

func (a *app) newToken(context.Context) (string, error) {
	if a.modes.get().NoTokens {
		a.denied.Store(true)
		return "", errors.New("the vault is down")
	}
	return remote.NewExpiringToken(Secret, a.clientName(), time.Now().Add(a.Plan.TokenLife))
}

func (a *app) listen(address string) (net.Listener, error) {
	if a.env.Listen != nil {
		return a.env.Listen("tcp", address)
	}
	return net.Listen("tcp", address)
}

func (a *app) connect(ctx context.Context, address string) (conn net.Conn, err error) {
	if a.env.Dial != nil {
		conn, err = a.env.Dial(ctx, address)
	} else {
		conn, err = new(net.Dialer).DialContext(ctx, "tcp", address)
	}
	if err == nil && peerOf(conn).Port() == remotePort {
		a.emit(history.Event{Kind: history.Connects, To: peerOf(conn).Addr()})
	}
	return conn, err
}

func peerOf(conn net.Conn) netip.AddrPort { return netip.MustParseAddrPort(conn.RemoteAddr().String()) }

func (a *app) share(ctx context.Context, opts bourse.Options) (err error) {
	a.emit(history.Event{Kind: history.Dials, Name: fmt.Sprint(os.Getpid())}) // it has no token
	opts.Dir = a.Dir
	opts.DirWait = time.Hour
	opts.Preallocate = 1 << 20 // a short log makes checkpoints frequent, which must keep the stamps of publishes
	a.broker, err = remote.Share(ctx, opts)
	if err == nil && !backend.PartsOf(a.broker).Backend.Traits().Resumes {
		a.emit(history.Event{Kind: history.Owns})
	}
	return err
}

// serve starts the servers for remote and for AMQP.
func (a *app) serve() (err error) {
	a.server, err = remote.NewServer(a.broker, remote.ServerOptions{Secret: Secret})
	if err != nil {
		return err
	}
	login := amqp.Users(map[string]string{amqpUser: Secret})
	a.amqp, err = amqp.NewServer(a.broker, amqp.Options{Login: login, AllowPlaintext: true, Logger: a.log})
	if err != nil {
		return err
	}
	for port, serve := range map[uint16]func(net.Listener) error{remotePort: a.server.Serve, amqpPort: a.amqp.Serve} {
		l, err := a.listen(netip.AddrPortFrom(a.IP, port).String())
		if err != nil {
			return err
		}
		a.running.Go(func() {
			if err := serve(l); !errors.Is(err, net.ErrClosed) { // A kill in a bubble closes the port just before it ends the output.
				a.expect("Serve", err)
			}
		})
	}
	return nil
}

func (a *app) startNode(ctx context.Context) (bourse.Engine, error) {
	cfg := a.Config
	cfg.Dir = a.Dir
	cfg.Logger = a.log
	seams := seam.Seams{
		Listen: a.env.Listen, Dial: a.env.Dial, Lookup: a.env.Lookup, DiskSpace: a.env.DiskSpace, KeptLogBytes: a.Plan.KeptLogBytes,
	}
	seams.BusyCommands = a.Plan.BusyCommands
	if !a.Plan.Measures {
		seams.Hooks = a.hooks()
	}
	if a.env.FS != nil {
		segment := a.env.SegmentBytes
		cfg.MinFreeDisk = ReservedSegments * int64(segment)
		seams.Log = raftlog.Options{Storage: storage.Options{FS: a.env.FS, SegmentBytes: segment}, CheckpointBytes: 2 * int64(segment)}
		seams.HostConfig = func(hc *config.NodeHostConfig) { hc.Expert.FS = a.env.RaftFS }
	}
	if a.NoReadAhead {
		seams.Log.Storage.AheadBytes = -1
	}
	if !a.NoOnFailure {
		cfg.OnFailure = a.onFailure
	}
	*seam.Of(&cfg) = seams
	if a.Replace {
		if err := replicate.Replace(ctx, cfg); err != nil {
			return nil, err
		}
	}
	node, err := replicate.Start(cfg)
	if err != nil {
		return nil, err
	}
	a.node.Store(node)
	sleep(ctx, a.Late)
	a.emit(history.Event{Kind: history.Opens, Name: fmt.Sprint(node.Node())})
	return node, nil
}

// hooks report what the checker needs from inside a node.
func (a *app) hooks() seam.Hooks {
	return seam.Hooks{
		Applied:   a.reportState,
		Proposing: a.checkOneChange,
		Planning:  a.churn,
		Reviving:  a.dieIfArmed,
		Elected: func(group, term, leader uint64) {
			// Only a leader's own word counts. A snapshot carries no term, so a follower takes even its deposed sender for the leader.
			if node := a.node.Load(); node != nil && node.Node() == leader {
				a.emit(history.Event{Kind: history.Leads, Name: fmt.Sprint(group, "/", term), Group: int(group), Count: int(leader)})
			}
			a.reportRise("term", group, term)
		},
		Promoting: func(node uint64) { a.emit(history.Event{Kind: history.Promotes, Name: fmt.Sprint(node)}) },
		Moving: func(step membership.Step) {
			if step.Action == membership.Remove {
				a.emit(history.Event{Kind: history.Moves, Name: fmt.Sprint(step.Node)})
			}
		},
	}
}

// reportRise leaves out the groups whose replica may move away and come back, since the new replica starts afresh.
func (a *app) reportRise(what string, group, value uint64) {
	if group == 1 || !a.Plan.Placed {
		a.emit(history.Event{Kind: history.Rises, Name: fmt.Sprint(what, "/", a.Process, "/", group), Count: int(value)})
	}
}

// reportState hashes a machine at indexes that are the same on all nodes. They get rarer as the state grows.
func (a *app) reportState(group, index uint64, m logapi.Machine) {
	every := uint64(32)
	for every*16 < index%raftentry.RevivalCommands {
		every *= 2
	}
	if index%every != 0 {
		return
	}
	a.reportRise("index", group, index)
	hash := crc32.NewIEEE()
	state, err := m.Snapshot()
	if err == nil {
		_, err = state.WriteTo(hash)
	}
	a.expect("Snapshot", err)
	a.emit(history.Event{Kind: history.State, Name: fmt.Sprint(group, "/", index), Count: int(hash.Sum32() >> 1)})
}

func (a *app) checkOneChange(table *membership.Table) {
	changing := 0
	for _, m := range table.Members {
		if m.Role == membership.Promoting || (m.Role == membership.Removing || m.Demoting) && !m.Paused {
			changing++
		}
	}
	if changing > 1 {
		a.wrongf("two members change at once: %+v", table)
	}
}

// churn tells the planner that one node after the other is leaving, so that replicas move all the time.
func (a *app) churn(s *layout.ClusterState) {
	const turn = 1500 * time.Millisecond
	turns := s.Now.UnixNano() / int64(turn)
	if a.modes.get().Churn && turns%2 == 0 && len(s.Nodes) > 3 {
		s.Nodes[turns/2%int64(len(s.Nodes))].Leaving = true
	}
}

// steppedClock is a wall clock that can be set.
type steppedClock struct {
	start time.Time
	step  atomic.Int64
}

func (c *steppedClock) Now() time.Time         { return time.Now().Round(0).Add(time.Duration(c.step.Load())) }
func (c *steppedClock) Elapsed() time.Duration { return time.Since(c.start) }

func (c *steppedClock) AfterFunc(d time.Duration, f func()) func() bool {
	return time.AfterFunc(max(d, time.Nanosecond), f).Stop // see sleep
}
