package main

import (
	"fmt"
	"io"
	"slices"
	"sync"
)

// jobLog is the supervisor's record of every job. It is safe for concurrent use.
type jobLog struct {
	mu   sync.Mutex
	jobs map[string]*entry // by ID
}

type entry struct {
	round    int   // the round in which the web process confirmed the job: 1, or 2 for the deploys
	started  []int // the worker of each run
	finished bool  // a handler has run to its end
	done     bool  // according to the broker

	cancelled string // why the context of a handler has ended; "": none has
}

func (l *jobLog) update(id string, change func(*entry)) {
	l.mu.Lock()
	defer l.mu.Unlock()
	if l.jobs[id] == nil {
		l.jobs[id] = &entry{}
	}
	change(l.jobs[id])
}

// get returns a copy of the entry of a job that update has been called for.
func (l *jobLog) get(id string) entry {
	l.mu.Lock()
	defer l.mu.Unlock()
	return *l.jobs[id]
}

// report prints the totals. It returns an error unless the broker and a worker agree that each job is done, and each job of the deploys
// has run once and to its end.
func (l *jobLog) report(out io.Writer) error {
	l.mu.Lock()
	defer l.mu.Unlock()
	var done, workerKilled, stalled, deployed, repeated int
	var causes []string // of the cancellations during the deploys
	for _, e := range l.jobs {
		if e.done && e.finished {
			done++
		}
		if e.round == 2 {
			deployed++
		}
		if e.round == 2 && e.cancelled != "" {
			causes = append(causes, e.cancelled)
		}
		switch {
		case len(e.started) < 2:
		case e.round == 2:
			repeated++
		case slices.Contains(e.started, 1):
			workerKilled++
		default:
			stalled++
		}
	}
	lost := len(l.jobs) - done
	fmt.Fprintf(out, "\n%d jobs confirmed, %d done, %d lost\n", len(l.jobs), done, lost)
	fmt.Fprintf(out, "%d ran twice because worker 1 was killed before it had acked them\n", workerKilled)
	if stalled > 0 {
		fmt.Fprintf(out, "%d ran twice because worker 2 stalled for longer than its lease\n", stalled)
	}
	fmt.Fprintf(out, "%d jobs during the deploys: %d handlers cancelled, %d ran twice\n", deployed, len(causes), repeated)
	switch {
	case lost > 0:
		return fmt.Errorf("%d confirmed jobs are not done", lost)
	case len(causes) > 0:
		return fmt.Errorf("a deploy has cancelled a handler: %s", causes[0])
	case repeated > 0:
		return fmt.Errorf("the deploys have repeated %d jobs", repeated)
	}
	return nil
}
