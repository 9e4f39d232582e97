package health

import (
	"slices"

	"github.com/boursemq/bourse/internal/model"
)

// Workers collects the evidence that failures are the fault of a consumer, and not of the jobs. A run of failures does not show that: a
// few bad jobs and their retries cause one too, while another consumer happens to get the sound jobs.
type Workers struct {
	failed      []failedJob   // since the last success of their consumers
	recoveredAt model.Instant // when a consumer last succeeded after a failure
}

// failedJob is a job that one consumer has failed.
type failedJob struct {
	consumer  model.ConsumerID
	number    uint64
	at        model.Instant // of the failure; once the job is completed, of the latest failure of its consumer
	completed bool          // by another consumer
}

// These bound the jobs that are followed, for a queue and for each consumer.
const maxFailedJobs, maxFailedJobsEach = 64, 8

// NoteFailure records that a consumer has failed the job with a number.
func (w *Workers) NoteFailure(now model.Instant, consumer model.ConsumerID, number uint64) {
	followed, known := 0, false
	w.failed = slices.DeleteFunc(w.failed, func(j failedJob) bool { return now-j.at >= Recent })
	for i := range w.failed {
		j := &w.failed[i]
		if j.consumer != consumer {
			continue
		}
		followed++
		known = known || j.number == number
		if j.completed {
			j.at = now
		}
	}
	if !known && followed < maxFailedJobsEach && len(w.failed) < maxFailedJobs {
		w.failed = append(w.failed, failedJob{consumer: consumer, number: number, at: now})
	}
}

// NoteRecovery records a success of a consumer after so many failures in a row. After a long run, an outage has probably ended. The jobs
// that failed during it will now succeed anywhere, which says nothing about their consumers.
func (w *Workers) NoteRecovery(now model.Instant, consumer model.ConsumerID, failures uint32) {
	w.recoveredAt = now
	w.failed = slices.DeleteFunc(w.failed, func(j failedJob) bool { return j.consumer == consumer || failures >= ManyJobs && !j.completed })
}

// NoteCompletion records the success of a job that has failed before.
func (w *Workers) NoteCompletion(number uint64) {
	for i := range w.failed {
		if j := &w.failed[i]; j.number == number {
			j.completed = true
		}
	}
}

// OthersComplete reports whether other consumers have completed many of the jobs that a consumer has failed since its last success.
func (w *Workers) OthersComplete(consumer model.ConsumerID) bool {
	completed := 0
	for _, j := range w.failed {
		if j.consumer == consumer && j.completed {
			completed++
		}
	}
	return completed >= ManyJobs
}

// HasMixedResults reports whether some consumer has lately had a success after a failure.
func (w *Workers) HasMixedResults(now model.Instant) bool {
	return w.recoveredAt != 0 && now-w.recoveredAt < Recent
}
