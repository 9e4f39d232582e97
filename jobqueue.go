package bourse

import "time"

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
