package machine

import (
	"flag"
	"fmt"
	"slices"
	"testing"
	"time"

	"github.com/boursemq/bourse/internal/model"
)

// Goal: what is done to one message costs the same with a million waiting in ten levels as with a thousand. Method: for each
// operation two machines, one of each depth, in turn in short rounds, so that a noisy machine hurts both; the figure is the
// median of the ratios of each pair of rounds. -depth.most makes the benchmark fail above a ratio.

var depthMost = flag.Float64("depth.most", 0, "fail if a million waiting messages cost more than this times what a thousand do; 0: never")

// deep is a machine in which so many messages wait in ten levels, all the same afterwards.
type deep struct {
	*single
	priority uint8
	last     Effect // the delivery that is out
	cmd      []byte
	page     []model.Item
	pages    int
	after    model.Position // where the next page begins
}

const deepTTL = time.Hour

func newDeep(b *testing.B, waiting int, def model.Settings) *deep {
	def.Priorities = 10
	def.MaxRetries = model.NoLimit
	d := &deep{single: newSingle(b, def)}
	for range waiting {
		d.now += model.Instant(deepTTL) / model.Instant(waiting+1)
		d.publish()
	}
	return d
}

func (d *deep) publish() {
	d.priority = (d.priority + 1) % 10
	d.cmd = model.AppendTargets(model.AppendHeader(d.cmd[:0], model.CmdEnqueue, d.now), []model.QueueID{d.q.Def.ID})
	d.cmd = append(d.cmd, 0, d.priority)
	d.apply(d.cmd)
}

// deliver makes the queue deliver one more message.
func (d *deep) deliver() {
	for i := range d.out {
		if d.out[i].Kind == EffectDeliver {
			d.last = d.out[i]
		}
	}
}

func (d *deep) kind(v model.SettleKind) {
	c := model.Settle{Queue: d.q.Def.ID, Consumer: d.consumer(1), Tag: d.last.Tag, Slot: d.last.Slot, Kind: v}
	d.cmd = c.AppendTo(d.cmd[:0], d.now)
	d.apply(d.cmd)
	d.deliver()
}

// browse looks at a page of what is ready: four of them, one after the other, from the middle.
func (d *deep) browse() {
	d.pages++
	if d.pages%4 == 1 {
		d.after = model.Position{Seq: d.q.NextSeq / 2, State: model.StateReady, Level: 5}
	}
	d.page, d.after = d.q.Browse(d.after, 1<<model.StateReady, model.BrowsePage, d.page[:0])
	if len(d.page) != model.BrowsePage {
		panic("the page is not full")
	}
}

// depthOperations keep the depth: what goes in comes out.
var depthOperations = []struct {
	name string
	def  model.Settings
	run  func(d *deep)
}{
	{"publish, dispatch and ack", model.Settings{}, func(d *deep) { d.publish(); d.kind(model.SettleAck) }},
	{"dispatch and nack", model.Settings{}, func(d *deep) { d.kind(model.SettleNack) }},
	{"browse a page", model.Settings{}, (*deep).browse},
	{"publish and expire", model.Settings{TTL: deepTTL}, func(d *deep) {
		d.now += model.Instant(deepTTL) / model.Instant(d.q.ready.Len()+1)
		d.publish()
	}},
}

func BenchmarkDepth(b *testing.B) {
	for _, op := range depthOperations {
		b.Run(op.name, func(b *testing.B) {
			var machines []*deep
			for _, waiting := range waitingCounts {
				d := newDeep(b, waiting, op.def)
				if op.def.TTL == 0 {
					d.attach(1, 1)
					d.deliver()
				}
				machines = append(machines, d)
			}
			const round = 2000
			var times [2][]time.Duration
			var ratios []float64
			for b.Loop() {
				var took [2]time.Duration
				for i, d := range machines {
					start := time.Now()
					for range round {
						op.run(d)
					}
					took[i] = time.Since(start)
					times[i] = append(times[i], took[i])
				}
				ratios = append(ratios, float64(took[1])/float64(took[0]))
			}
			slices.Sort(ratios)
			for i := range times {
				slices.Sort(times[i])
				median := times[i][len(times[i])/2]
				b.ReportMetric(float64(median.Nanoseconds())/round, fmt.Sprintf("ns/op-at-%d", waitingCounts[i]))
			}
			ratio := ratios[len(ratios)/2]
			b.ReportMetric(ratio, "ratio")
			b.ReportMetric(0, "ns/op")
			if most := *depthMost; most > 0 && ratio > most {
				b.Errorf("a million waiting cost %.2f times a thousand, at most %.2f", ratio, most)
			}
		})
	}
}
