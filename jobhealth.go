package bourse

import (
	"cmp"
	"log/slog"
	"time"

	"github.com/boursemq/bourse/internal/backend"
	"github.com/boursemq/bourse/internal/clock"
	"github.com/boursemq/bourse/internal/jobhealth"
	"github.com/boursemq/bourse/internal/model"
	"github.com/boursemq/bourse/internal/pool"
)

// newJobHealth returns the monitor for the problems that the handlers and publishers of a broker meet.
func newJobHealth(on backend.Backend, keeper *clock.Keeper, log *slog.Logger) (m *jobhealth.Monitor) {
	env := jobhealth.Env{Clock: keeper, Log: log}
	env.Settings = func() func(string) (model.QueueDef, bool) { return backend.LatestTopology(on, log).Named }
	if client, ok := on.(backend.ProblemReporter); ok {
		env.Report = func() { client.ReportProblems(m.Shared) }
	}
	m = jobhealth.New(env)
	return m
}

// describeJob fills in j for the monitor. Returning a Job would cost each delivery of a Work two copies.
func (d *Delivery) describeJob(j *jobhealth.Job) {
	j.Queue = d.Queue
	j.ID = d.ID
	j.Attempt = d.Failures + 1
	j.Round = max(d.Deliveries-d.Failures, 1)
	if d.Headers != nil {
		j.Kind = d.plain().Kind()
	}
}

// jobBackoff implements pool.Workers.Backoff.
func jobBackoff(j *pool.Job) time.Duration {
	d, _ := j.Delivery.(*Delivery) // readJob makes nothing else
	if d.LastAttempt() {
		return jobhealth.NoRetry
	}
	queue := d.unacked.Consumer.Settings()
	return cmp.Or(d.plain().Retry, &queue.Retry).WithDefaults().Delay(uint32(j.Attempt))
}

// noteLowestLevel is called for a job with a Priority that its queue has kept on the lowest level. The publisher may not have known that
// queue, as with an exchange, a schedule, a flow or the outbox. A dead-letter queue needs no priorities.
func (b *Broker) noteLowestLevel(d *Delivery, kind string) {
	if kind != "" && len(d.Properties) == 0 && len(d.Deaths) == 0 {
		b.health.Received(d.Queue, kind, jobhealth.Priority)
	}
}
