package killtest

import (
	"fmt"
	"maps"
	"slices"
)

// history is what the instances have reported.
type history struct {
	brokerOf   map[int]string // by instance
	outage     int            // the instances up to this one have lived through a kill of the database
	violations []string

	clock        int // counts events
	transactions map[int]*transactionRecord
	jobs         map[int]*jobRecord
	positions    map[groupInBroker]int // the highest position that has arrived
	uniqueJobs   map[keyInBroker]int   // the job that has arrived
	latestBegun  int                   // the highest begun of the transactions of which a job has arrived

	relay   int // the instance that has last deleted rows
	deletes int
	trapped event

	takeOvers    int
	overtaken    int // transactions that committed after the arrival of a job that was inserted later than theirs
	relayedAgain int // skipped duplicates that were new messages
	redelivered  int // skipped duplicates that were further deliveries
}

type groupInBroker struct {
	broker string
	group  int
}

type keyInBroker struct {
	broker string
	key    int
}

type transactionRecord struct {
	transaction
	begun, enqueued int  // the clock before its first insert, and after it
	committing      bool // it has come as far as its commit
	overtaken       bool
	outcome         eventKind // empty if its instance was killed
}

type jobRecord struct {
	job
	tx        *transactionRecord
	messageID string
	arrived   bool
}

func newHistory() *history {
	return &history{
		brokerOf: map[int]string{}, transactions: map[int]*transactionRecord{}, jobs: map[int]*jobRecord{},
		positions: map[groupInBroker]int{}, uniqueJobs: map[keyInBroker]int{},
	}
}

func (h *history) violate(format string, args ...any) {
	if len(h.violations) < 20 {
		h.violations = append(h.violations, fmt.Sprintf(format, args...))
	}
}

func (h *history) plan(t transaction) {
	tx := &transactionRecord{transaction: t}
	h.transactions[t.ID] = tx
	for _, j := range t.Jobs {
		h.jobs[j.ID] = &jobRecord{job: j, tx: tx}
	}
}

func (h *history) add(e event) {
	h.clock++
	tx := h.transactions[e.Tx]
	switch e.Kind {
	case begun:
		tx.begun = h.clock
	case enqueued:
		h.jobs[e.Job.ID].job = e.Job
		h.jobs[e.Job.ID].messageID = e.MessageID
		if tx.enqueued == 0 {
			tx.enqueued = h.clock
		}
	case committing:
		tx.committing = true
		tx.overtaken = h.latestBegun > tx.enqueued
	case committed, rolledBack, failed:
		h.addOutcome(tx, e)
	case relayed:
		if h.relay != 0 && h.relay != e.Instance {
			h.takeOvers++
		}
		h.relay = e.Instance
		h.deletes++
	case arrived:
		h.addArrival(e)
	case skipped:
		if e.Count == 1 {
			h.relayedAgain++
		} else {
			h.redelivered++
		}
	case trapped:
		h.trapped = e
	case wrong:
		h.violate("instance %d: %s", e.Instance, e.Text)
	}
}

func (h *history) addOutcome(tx *transactionRecord, e event) {
	tx.outcome = e.Kind
	if e.Kind == committed && tx.overtaken {
		h.overtaken++
	}
	if e.Kind == failed && e.Instance > h.outage {
		h.violate("transaction %+v has failed without a fault: %s", tx.transaction, e.Text)
	}
}

func (h *history) addArrival(e event) {
	j := h.jobs[e.Job.ID]
	switch {
	case j == nil:
		h.violate("job %+v was never enqueued", e.Job)
		return
	case !j.tx.committing:
		h.violate("job %d has arrived without a commit", j.ID)
		return
	case e.Job != j.job || e.MessageID != j.messageID:
		h.violate("job %+v with the ID %q has arrived as %+v with the ID %q", j.job, j.messageID, e.Job, e.MessageID)
	}
	h.latestBegun = max(h.latestBegun, j.tx.begun)
	// Unconnected brokers know nothing of each other, so order and uniqueness hold in each of them.
	broker := h.brokerOf[e.Instance]
	if group := (groupInBroker{broker, j.Group}); j.Group != 0 {
		if !j.arrived && j.Position < h.positions[group] {
			h.violate("group %d is out of order: position %d has first arrived after %d", j.Group, j.Position, h.positions[group])
		}
		h.positions[group] = max(h.positions[group], j.Position)
	}
	if key := (keyInBroker{broker, j.Key}); j.Key != 0 {
		if other := h.uniqueJobs[key]; other != 0 && other != j.ID {
			h.violate("jobs %d and %d have both arrived, although they have the same unique key", other, j.ID)
		}
		h.uniqueJobs[key] = j.ID
	}
	j.arrived = true
}

// judge compares the history with the number of rows for each job in the tables orders and effects.
func (h *history) judge(orders, effects map[int]int) {
	keyApplied := map[int]bool{}
	for id := range effects {
		keyApplied[h.jobs[id].Key] = true
	}
	for _, id := range slices.Sorted(maps.Keys(h.jobs)) {
		j, stored := h.jobs[id], orders[id] > 0
		switch {
		case stored && j.tx.Rollback, !stored && j.tx.outcome == committed:
			h.violate("the database disagrees with the outcome %q of transaction %d", j.tx.outcome, j.tx.ID)
		case !stored && (j.arrived || effects[id] > 0):
			h.violate("job %d has arrived without a commit", id)
		case effects[id] > 1:
			h.violate("job %d was applied %d times", id, effects[id])
		case j.arrived && effects[id] == 0:
			h.violate("job %d has arrived, but was never applied", id)
		case stored && !j.arrived && (j.Key == 0 || !keyApplied[j.Key]):
			h.violate("job %d is lost: it was committed, and has never arrived", id)
		}
	}
}

// judgeCopies takes the number of messages that the queue without Dedup has stored.
func (h *history) judgeCopies(orders map[int]int, stored int) {
	for id := range orders {
		if h.jobs[id].Key == 0 {
			stored--
		}
	}
	if stored > 0 {
		h.violate("%d rows were stored twice", stored)
	}
}

// countTransactions returns the number of transactions that match.
func (h *history) countTransactions(match func(*transactionRecord) bool) (n int) {
	for _, tx := range h.transactions {
		if match(tx) {
			n++
		}
	}
	return n
}

// countCommittedJobs returns the number of jobs that match, and are known to be committed.
func (h *history) countCommittedJobs(match func(*jobRecord) bool) (n int) {
	for _, j := range h.jobs {
		if j.tx.outcome == committed && match(j) {
			n++
		}
	}
	return n
}

// repeatedKeys returns the number of committed unique jobs that are not the first with their key.
func (h *history) repeatedKeys() int {
	keys := map[int]bool{}
	all := h.countCommittedJobs(func(j *jobRecord) bool {
		if j.Key != 0 {
			keys[j.Key] = true
		}
		return j.Key != 0
	})
	return all - len(keys)
}
