package cluster

import (
	"bytes"
	"context"
	"fmt"
	"io"
	"slices"
	"strconv"
	"sync"
	"sync/atomic"
	"testing"
	"time"

	"github.com/boursemq/bourse"
	"github.com/boursemq/bourse/internal/machine"
	"github.com/boursemq/bourse/internal/model"
	"github.com/boursemq/bourse/internal/test/inspect"
	"github.com/boursemq/bourse/replicate"
	"github.com/boursemq/bourse/replicate/internal/test/testkit"
)

// Goal: a backup through any node opens as a single process, with each message once. Method: three brokers; restore, and look.

// restored opens a backup as a single process.
func (c *callers) restored(backup io.Reader) *callers {
	dir := c.TempDir()
	c.ok(bourse.Restore(dir, backup))
	b, err := bourse.NewBroker(c.ctx, bourse.Options{Dir: dir})
	c.ok(err)
	c.Cleanup(func() { c.ok(b.Close()) })
	return newCallers(c.T, b)
}

func (c *callers) backup(b *bourse.Broker) *bytes.Buffer {
	var out bytes.Buffer
	c.ok(b.Backup(c.ctx, &out))
	return &out
}

// idsIn returns the ids in a queue, whatever their state.
func (c *callers) idsIn(queue string) (ids []string) {
	for m, err := range c.all[0].Browse(c.ctx, queue, bourse.BrowseOptions{}) {
		c.ok(err)
		ids = append(ids, m.ID)
	}
	return ids
}

func TestBackupHasEverything(t *testing.T) {
	t.Parallel()
	for name, pebble := range map[string][]uint64{"bodies in the log": nil, "bodies in memory": {1, 2, 3}} {
		testkit.RunCase(t, name, pebble != nil, func(t *testing.T) {
			nodes := newCluster(t)
			nodes.pebble = pebble
			c := newCallers(t, nodes.startBrokers(t, func(*replicate.Node) {}).all...)
			jobs := bourse.Queue{Name: "jobs", Dedup: bourse.Dedup{Window: time.Hour}, Status: bourse.StatusMemory{Window: time.Hour}}
			all := []bourse.Declaration{
				jobs, bourse.Queue{Name: "paused"}, bourse.Queue{Name: "shards", Shards: 3},
				bourse.Schedule{Name: "daily", Every: 24 * time.Hour, Message: bourse.Message{RoutingKey: "jobs"}},
			}
			c.declare(append(all, bourse.Queue{Name: "replies", Transient: true, AutoDelete: true})...)
			c.put(bourse.Message{RoutingKey: "jobs", Body: bytes.Repeat([]byte("x"), 10_000)}, "done parked unacked ready")
			c.put(bourse.Message{RoutingKey: "jobs", Delay: time.Hour}, "delayed")
			c.put(bourse.Message{RoutingKey: "shards", GroupID: "g"}, "first second")
			c.put(bourse.Message{RoutingKey: "paused"}, "waits")
			c.ok(c.next().Pause(c.ctx, "paused"))
			c.ok(c.get("jobs").AckSync(c.ctx))
			c.ok(c.get("jobs").Reject("no"))
			c.awaitStats(bourse.ParkingQueue, func(s bourse.QueueStats) bool { return s.Ready == 1 })
			c.get("jobs")

			for _, b := range c.all {
				r := c.restored(c.backup(b))
				r.ok(inspect.Check(r.next(), all...))
				r.is(inspect.Check(r.next(), bourse.Queue{Name: "replies"}), bourse.ErrNotFound)
				r.put(bourse.Message{RoutingKey: "jobs"}, "done") // a duplicate
				r.equal("[delayed ready unacked]", slices.Sorted(slices.Values(r.idsIn("jobs"))))
				r.awaitStats("jobs", func(s bourse.QueueStats) bool { return s.Delayed == 1 && s.Ready == 2 })
				d := r.get("jobs")
				r.equal("unacked 10000 2", d.ID, len(d.Body), d.Deliveries)
				status, err := r.next().Status(r.ctx, "jobs", "done")
				r.ok(err)
				r.equal("done", status.State)
				r.equal("jobs", r.get(bourse.ParkingQueue).Deaths[0].Queue)
				r.equal("[first second]", r.idsIn("shards"))
				r.awaitStats("paused", func(s bourse.QueueStats) bool { return s.Paused && s.Ready == 1 })
				r.ok(r.next().Compact(r.ctx))
				r.equal("[waits]", r.restored(r.backup(r.next())).idsIn("paused"))
			}
		})
	}
}

// A dead letter, a replay and a run of a schedule are in their source and in one of their targets.
func TestBackupCompletesTransfers(t *testing.T) { simulate(t, testBackupCompletesTransfers) }

func testBackupCompletesTransfers(t *testing.T) {
	b, c := startMeddled(t)
	c.declare(bourse.Exchange{Name: "both", Kind: bourse.Fanout}, bourse.Queue{Name: "a"}, bourse.Queue{Name: "b"},
		bourse.Binding{Exchange: "both", Queue: "a"}, bourse.Binding{Exchange: "both", Queue: "b"},
		bourse.Queue{Name: "jobs", DeadLetter: bourse.DeadLetter{Exchange: "both"}}, bourse.Queue{Name: "parks"})
	c.put(bourse.Message{RoutingKey: "parks"}, "replayed")
	c.ok(c.get("parks").Reject("no"))
	c.awaitStats("parks", func(s bourse.QueueStats) bool { return s.Dead == 1 && s.Dying == 0 })
	drops := func(_ uint64, cmd []byte) bool {
		receipt, transfers := machine.TransferIn(cmd)
		return transfers && receipt.Queue == model.ParkingID+2 || model.CommandKind(cmd[0]) == model.CmdChange // to b
	}
	b.drops.Store(&drops)
	_, err := c.next().Replay(c.ctx, bourse.ParkingQueue, bourse.ReplayOptions{})
	c.is(err, errDropped)
	c.put(bourse.Message{RoutingKey: "jobs"}, "dead")
	c.ok(c.get("jobs").Reject("no"))
	c.declare(bourse.Schedule{Name: "s", Every: time.Second, CatchUp: bourse.CatchUpAll, Message: bourse.Message{Exchange: "both"}})
	until(t, "a has the dead letter and the run", func() bool { return len(c.idsIn("a")) == 2 })

	r := c.restored(c.backup(c.next()))
	r.awaitStats("jobs", func(s bourse.QueueStats) bool { return s.Dead == 1 && s.Dying == 0 })
	for _, id := range c.idsIn("a") {
		for _, queue := range []string{"a", "b"} {
			r.equal("1", len(slices.DeleteFunc(r.idsIn(queue), func(other string) bool { return other != id })))
		}
	}
	r.equal("[replayed] []", r.idsIn("parks"), r.idsIn(bourse.ParkingQueue))
}

// Messages are dead-lettered from one group into the next all the time, while a consumer acks those of another queue.
func TestBackupUnderLoad(t *testing.T) { eachPlacement(t, backUpUnderLoad) }

func backUpUnderLoad(t *testing.T, c *callers) {
	chain := []string{"first", "second", "last"}
	c.declare(bourse.Queue{Name: "first", DeadLetter: bourse.DeadLetter{RoutingKey: "second"}}, bourse.Queue{Name: "last"},
		bourse.Queue{Name: "second", DeadLetter: bourse.DeadLetter{RoutingKey: "last"}}, bourse.Queue{Name: "acked"})
	ctx, stop := context.WithCancel(c.ctx)
	var load sync.WaitGroup
	defer load.Wait()
	defer stop()
	var confirmed, acked atomic.Int64 // messages count from 1, and are acked in order
	load.Go(func() {
		for i := int64(1); ; i++ {
			for _, queue := range []string{"first", "acked"} {
				if c.all[i%3].Publish(ctx, bourse.Message{RoutingKey: queue, ID: fmt.Sprint(i), Body: make([]byte, 500)}) != nil {
					return
				}
			}
			confirmed.Store(i)
		}
	})
	for _, queue := range []string{"first", "second", "acked"} {
		s := c.subscribe(queue, 16)
		load.Go(func() {
			for d, err := s.Next(ctx); err == nil; d, err = s.Next(ctx) {
				if queue != "acked" {
					_ = d.Reject("no") // a message that stays is in the backup too
				} else if i, _ := strconv.ParseInt(d.ID, 10, 64); i%2 == 0 {
					acked.Store(i)
					_ = d.Ack()
				} else {
					_ = d.NackAfter(time.Hour)
				}
			}
		})
	}
	type taken struct {
		backup           *bytes.Buffer
		confirmed, acked int64
	}
	var all []taken
	for i := range sized(6, 60) {
		until(t, "there are more messages", func() bool { return confirmed.Load() > int64(20*(i+1)) })
		all = append(all, taken{confirmed: confirmed.Load(), backup: c.backup(c.all[i%3])})
		all[i].acked = acked.Load()
	}
	stop()
	for _, x := range all {
		r := c.restored(x.backup)
		copies := map[string]int{}
		for _, queue := range chain {
			r.awaitStats(queue, func(s bourse.QueueStats) bool { return s.Dying == 0 })
			for _, id := range r.idsIn(queue) {
				copies[id]++
			}
		}
		waiting := r.idsIn("acked")
		for i := int64(1); i <= x.confirmed; i++ {
			if id := fmt.Sprint(i); copies[id] != 1 || (i%2 == 1 || i > x.acked) && !slices.Contains(waiting, id) {
				t.Fatalf("message %d: %d copies among the dead letters; waits: %v", i, copies[id], slices.Contains(waiting, id))
			}
		}
	}
}

// A backup becomes a new cluster, whose backup becomes a single process.
func TestBackupRoundTrip(t *testing.T) { simulate(t, testBackupRoundTrip) }

func testBackupRoundTrip(t *testing.T) {
	c := newCallers(t, startBrokers(t).all...)
	c.declare(bourse.Queue{Name: "a"}, bourse.Queue{Name: "b", Shards: 2})
	c.put(bourse.Message{RoutingKey: "a"}, "1 2")
	c.put(bourse.Message{RoutingKey: "b", Delay: time.Hour}, "3")
	cfg := newCluster(t).cfgs[0]
	cfg.Members = map[uint64]string{cfg.NodeID: cfg.Members[cfg.NodeID]}
	c.ok(replicate.Restore(c.ctx, cfg, c.backup(c.next())))
	node, err := replicate.Start(cfg)
	c.ok(err)
	b, err := bourse.NewBroker(c.ctx, bourse.Options{Engine: node})
	c.ok(err)
	defer func() { c.ok(b.Close()) }()
	r := c.restored(c.backup(b))
	r.equal("[1 2] [3]", r.idsIn("a"), r.idsIn("b"))
	r.awaitStats("b", func(s bourse.QueueStats) bool { return s.Delayed == 1 })
}
