package admin

import (
	"cmp"
	"fmt"
	"slices"
	"strings"

	"github.com/boursemq/bourse"
	"github.com/boursemq/bourse/admin/internal/apijson"
	"github.com/boursemq/bourse/internal/model"
)

// jobProblemTexts say, for each bourse.JobProblem.Reason, what is wrong and what to do. what is a format string for the queue.
var jobProblemTexts = map[string]struct {
	kind         problemKind
	what, remedy string
}{
	model.ProblemJobsFailing: {
		problemJobsFailing, "Most jobs fail in queue %q",
		"Fix the cause of the error. Then replay the dead jobs, and run the retrying ones now or wait for their backoff",
	},
	model.ProblemUnknownKind: {
		problemUnknownKind, "No worker has a handler for some jobs in queue %q", "Deploy a handler for their kind, or cancel them",
	},
	model.ProblemHandlerStuck: {
		problemHandlerStuck, "A handler of queue %q still runs although its context has ended",
		"Its stack is in the worker's log. Restart the worker, and pass the context to every blocking call",
	},
	model.ProblemCrashSuspect: {
		problemCrashSuspect, "Jobs in queue %q were unacked in several crashes of a worker in a row",
		"Find out why the worker has ended, and fix or roll back its release. Sound jobs then run by themselves",
	},
	model.ProblemWorkerFailing: {
		problemWorkerFailing, "A worker of queue %q fails jobs that other workers complete",
		"Compare its configuration and release with theirs, and repair or stop it",
	},
	model.ProblemGroupBlocked: {
		problemGroupBlocked, "A message group in queue %q waits behind a failing job",
		"Fix the cause and run that job now, or cancel it. With Queue.BackoffFreesGroup, later jobs overtake a retry",
	},
	model.ProblemNoWorker: {
		problemNoWorker, "Jobs have been due in queue %q for ten minutes or more, and no worker takes them",
		"Start a worker, and check that it names this queue. If the jobs are meant to wait, pause the queue",
	},
	model.ProblemJobReturning: {
		problemJobReturning, "A job in queue %q keeps coming back without a failure, so no retry limit ends it",
		"Find the consumer that releases or requeues it, or cancel the job",
	},
	model.ProblemOptionIgnored: {
		problemOptionIgnored, "Jobs are enqueued to queue %q with an option that has no effect there",
		"Give the queue the setting that the option needs, or drop the option",
	},
}

// jobProblemsByQueue returns the problems of each queue. It leaves out those that only repeat a more precise one, and those of a later
// release whose reason it does not know.
func jobProblemsByQueue(all []bourse.JobProblem) map[string][]bourse.JobProblem {
	byQueue := map[string][]bourse.JobProblem{}
	for _, p := range all {
		if _, known := jobProblemTexts[p.Reason]; known {
			byQueue[p.Queue] = append(byQueue[p.Queue], p)
		}
	}
	for queue, problems := range byQueue {
		ofKind := func(reason string) bool {
			return slices.ContainsFunc(problems, func(p bourse.JobProblem) bool { return p.Reason == reason && p.Kind != "" })
		}
		kindFails, kindIsUnknown := ofKind(model.ProblemJobsFailing), ofKind(model.ProblemUnknownKind)
		byQueue[queue] = slices.DeleteFunc(problems, func(p bourse.JobProblem) bool {
			return kindFails && p.Reason == model.ProblemJobsFailing && p.Kind == "" || kindIsUnknown && p.Reason == model.ProblemJobReturning
		})
	}
	return byQueue
}

// addJobProblems adds the kinds of some problems to those of q.
func (q *diagnosedQueue) addJobProblems(problems []bourse.JobProblem) {
	for _, p := range problems {
		q.problems = append(q.problems, jobProblemTexts[p.Reason].kind)
	}
	slices.Sort(q.problems)
	q.problems = slices.Compact(q.problems)
}

// isOfJobs reports whether problems of this kind come from Stats.JobProblems.
func (k problemKind) isOfJobs() bool {
	_, ok := jobProblemTexts[problemKindsInJSON[k]]
	return ok
}

// jobProblemToJSON describes p, without what the view hides.
func jobProblemToJSON(p bourse.JobProblem, view View) problemJSON {
	if !view.reads(p.Queue) || view.Reads != nil && p.Queue == bourse.ParkingQueue { // A parked job may come from any queue.
		(*model.JobProblem)(&p).Withhold()
	}
	if view.User != "" { // The worker may be the connection of another user.
		p.Worker = ""
	}
	texts := jobProblemTexts[p.Reason]
	var facts []string
	for _, fact := range [][2]string{{"kind", p.Kind}, {"worker", p.Worker}, {"group", p.Group}, {"job", p.Job}} {
		if fact[1] != "" {
			facts = append(facts, fmt.Sprintf("%s %q", fact[0], fact[1]))
		}
	}
	text := fmt.Sprintf(texts.what, p.Queue)
	if len(facts) > 0 {
		text += " (" + strings.Join(facts, ", ") + ")"
	}
	if p.Detail != "" {
		text += fmt.Sprintf(": %q", p.Detail)
	}
	return problemJSON{
		kind: texts.kind, Kind: p.Reason, Severity: texts.kind.severity(), Text: text + ". " + texts.remedy + ".",
		Queue: p.Queue, Count: int64(p.Count), Age: apijson.Age(p.Age),
		JobKind: p.Kind, Worker: p.Worker, Job: linkTo(p.Job), Group: linkTo(p.Group),
	}
}

// linkTo returns an ID for a field to which the web UI links. Only the text of a problem says that an ID is withheld.
func linkTo(id string) string {
	if id == model.Withheld {
		return ""
	}
	return id
}

// jobProblemsToJSON describes the problems of one queue, the most severe first.
func jobProblemsToJSON(problems []bourse.JobProblem, view View) (all []problemJSON) {
	for _, p := range problems {
		all = append(all, jobProblemToJSON(p, view))
	}
	slices.SortStableFunc(all, func(a, b problemJSON) int { return cmp.Compare(a.kind, b.kind) })
	return all
}

// outboxProblems reports the outboxes whose rows are not relayed. They belong to no queue, since a missing queue may be the cause.
func outboxProblems(all []bourse.JobProblem, view View, add func(problemJSON)) {
	for _, p := range all {
		if p.Reason != model.ProblemOutboxStalled {
			continue
		}
		text := fmt.Sprintf("Committed jobs wait in an outbox, the first of them for %q", p.Queue)
		if !view.reads(p.Queue) {
			p.Detail = model.Withheld
		}
		text += fmt.Sprintf(": %q. Run the relay in an instance that may publish there, or fix what holds the row.", p.Detail)
		add(problemJSON{kind: problemOutboxStalled, Text: text, Count: int64(p.Count), Age: apijson.Age(p.Age)})
	}
}
