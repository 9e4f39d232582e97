package embedded

import (
	"time"

	"github.com/boursemq/bourse/internal/machine"
)

// alarmInterval is the least time between two log records. While consumers are slower than publishers, the limit is reached all the time.
const alarmInterval = time.Minute

// memoryAlarm logs that the memory limit blocks publishers, with the queue that takes the most.
type memoryAlarm struct {
	broker   *Broker
	stopping chan struct{}
	stopped  chan struct{}
}

func startMemoryAlarm(b *Broker) *memoryAlarm {
	a := &memoryAlarm{broker: b, stopping: make(chan struct{}), stopped: make(chan struct{})}
	go a.run() // stop ends it and waits
	return a
}

func (a *memoryAlarm) stop() {
	close(a.stopping)
	<-a.stopped
}

func (a *memoryAlarm) run() {
	defer close(a.stopped)
	gate := &a.broker.Gate
	for lasts := false; lasts || a.await(gate.Alarms()); {
		a.broker.History.Nudge()
		a.log()
		if !a.pause() {
			return
		}
		select {
		case <-gate.Alarms(): // It was raised during the pause, and may be over.
			lasts = gate.AlarmLasts()
		default:
			lasts = false
		}
	}
}

// await reports whether event has come before stop.
func (a *memoryAlarm) await(event <-chan struct{}) bool {
	select {
	case <-event:
		return true
	case <-a.stopping:
		return false
	}
}

func (a *memoryAlarm) pause() bool {
	over := make(chan struct{})
	defer a.broker.Clock.AfterFunc(alarmInterval, func() { close(over) })()
	return a.await(over)
}

func (a *memoryAlarm) log() {
	b := a.broker
	usage := b.Gate.Usage()
	queue, bytes := b.largestInMemory()
	b.Log.Warn("the memory limit is reached, so publishers are blocked", "queue", queue, "queue_bytes", bytes,
		"unconfirmed_bytes", usage.Pending, "limit", usage.Limit,
		"cure", "consume, purge or delete that queue, which takes the most, or raise Options.MemoryLimit (-memory-limit)")
}

// largestInMemory returns the queue that takes the most of the memory limit, together with its shards and its transient messages.
func (b *Broker) largestInMemory() (queue string, bytes int64) {
	sums := map[string]int64{}
	for _, r := range b.Replicas.All() {
		r.State.Look(func(state *machine.Machine) {
			for _, q := range state.Order {
				name, usage := q.Def.DeclaredName(), q.MemoryUsage()
				sums[name] += usage.Messages + usage.IDs - usage.Done
				if r.Log.HoldsBodies() {
					sums[name] += q.Stats().Bytes
				}
				if sums[name] > bytes {
					queue = name
					bytes = sums[name]
				}
			}
		})
	}
	return queue, bytes
}
