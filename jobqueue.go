package bourse

import (
	"time"

	"github.com/boursemq/bourse/internal/topology"
)

// JobQueue returns the declaration of a queue for background jobs. A plain Queue retries a failed message at once, as RabbitMQ does, so a
// short outage of a database uses up all its retries. A JobQueue retries for days:
//
//   - Retry is an exponential backoff with 20% jitter. It starts at 1 second, doubles with each failure, and stops growing at 24 hours.
//     The first ten retries take about 17 minutes.
//   - MaxRetries is DefaultRetries, 20. The last retry comes after about 4.5 days, and never sooner than 3.5.
//   - MaxCrashes is 6, so a job that keeps ending its process is dead-lettered after about nine hours.
//   - History keeps finished jobs with their arguments for 7 days, within 64 MiB. NoHistory switches that off. A Transient queue keeps none.
//
// All other fields have the defaults of Queue:
//
//   - The queue is durable, and has no length limit and no TTL, so no job is dropped.
//   - A job that is rejected or has used up its retries moves to ParkingQueue, and stays there until you Replay or Cancel it.
//   - A job that runs for longer than DefaultDeadline, 30 minutes, fails and is retried. See WorkOptions.AutoExtend for longer jobs.
//   - Dedup and Status are off, since they take memory for each job.
//
// Change any field of the result before you pass it to Declare or Reconcile. A job in backoff holds up the later jobs of its
// Message.GroupID, so with message groups consider fewer retries or BackoffFreesGroup.
//
// A release may add settings to JobQueue, and existing queues stay as they are. For such a setting, zero and the value in JobQueue match
// any value in Declare and Check, and change nothing in Reconcile. "Off" has a value of its own, and Update sets any value. If the server
// or a member of the cluster is too old for the setting, the queue goes without it. Declare and Reconcile log a warning for a queue that
// has neither History nor MaxCrashes.
func JobQueue(name string) Queue {
	// Declare compares these two values, so changing them would stop programs from starting. New ones go into model.QueueSettings.
	q := Queue{Name: name, MaxRetries: DefaultRetries, Retry: Backoff{Min: time.Second, Max: 24 * time.Hour, Jitter: 0.2}}
	return queueOf(q.settings().ForJobs())
}

// warnOfKeptHistories logs the queues that keep a History of their own, although Reconcile was given that of JobQueue. Its caller may have
// meant to return to that.
func (b *Broker) warnOfKeptHistories(declarations []Declaration) {
	usual := JobQueue("").History
	var t *topology.Topology
	for _, d := range declarations {
		q, _ := d.(Queue)
		if q.History != usual && q.History != (History{Window: usual.Window}) {
			continue
		}
		if t == nil {
			t = b.latestTopology()
		}
		if has, _ := t.Named(q.Name); has.History.Window != 0 && History(has.History) != usual {
			b.log.Warn("Reconcile has left the History of a queue as it is, since the values of JobQueue match any", "queue", q.Name,
				"window", max(has.History.Window, 0), "max_bytes", has.History.MaxBytes, "cure", "Update sets them")
		}
	}
}

// warnOfOldJobQueues logs, once for each, the queues that lack both the History and the MaxCrashes of their declaration. A JobQueue
// from before these settings stays as it is, and nothing else would say so.
func (b *Broker) warnOfOldJobQueues(declarations []Declaration) {
	var t *topology.Topology
	for _, d := range declarations {
		q, _ := d.(Queue)
		if q.History.Window <= 0 && q.MaxCrashes <= 0 {
			continue
		}
		if t == nil {
			t = b.latestTopology()
		}
		if has, ok := t.Named(q.Name); ok && has.History.Window == 0 && has.MaxCrashes == 0 && b.oldJobQueues.First(q.Name) {
			b.log.Warn("a queue lacks History and MaxCrashes of JobQueue, so it records no attempts and parks no job for its crashes",
				"queue", q.Name, "cure", "Update with the JobQueue adds them; NoHistory ends this warning")
		}
	}
}
