package cli

import (
	"cmp"
	"errors"
	"net/url"
	"slices"
	"strings"
)

// orphanReasons puts the API's field orphan into words.
var orphanReasons = map[string]string{
	"cancelled": "flow cancelled", "failed": "flow failed", "done": "flow done", "forgotten": "flow forgotten",
	"given_up": "step given up", "unknown": "flow unreadable", "retryable": "flow can be retried",
}

func describeOrphan(reason string) string { return cmp.Or(orphanReasons[reason], escapeText(reason)) }

// orphanMark returns the note that follows the state of an orphan, or "".
func (m apiMessage) orphanMark() string {
	if m.Orphan == "" {
		return ""
	}
	return " (" + describeOrphan(m.Orphan) + ")"
}

// orphanCount is the dead letters in a replay that their flows no longer wait for.
type orphanCount struct {
	Orphans, Unknown int
	Flows            []orphanFlow
}

type orphanFlow struct{ ID, Reason string }

func (all *orphanCount) add(more orphanCount) {
	all.Orphans += more.Orphans
	all.Unknown += more.Unknown
	for _, f := range more.Flows {
		if len(all.Flows) < maxNamedFlows && !slices.Contains(all.Flows, f) {
			all.Flows = append(all.Flows, f)
		}
	}
}

// countOrphans counts the orphans that match a filter, or checks the single message at the path one.
func (api *apiClient) countOrphans(queue, one string, filter url.Values) (all orphanCount, _ error) {
	if one != "" {
		var m apiMessage
		err := api.getKnown(one, ofQueue(queue, url.Values{"preview": {"0"}}), "seq", &m)
		switch {
		case m.Orphan == "" || m.State != "ready" && m.State != "delayed":
			return all, err
		case m.Orphan == "unknown":
			return orphanCount{Unknown: 1}, err
		}
		return orphanCount{Orphans: 1, Flows: []orphanFlow{{m.Flow, m.Orphan}}}, err
	}
	query := ofQueue(queue, filter)
	for {
		var page struct {
			orphanCount
			Next, Mark string
		}
		if err := api.getKnown("/queues/-/orphans", query, "orphans", &page); err != nil {
			return all, err
		}
		all.add(page.orphanCount)
		if page.Next == "" {
			return all, nil
		}
		query.Set("after", page.Next)
		query.Set("until", page.Mark)
	}
}

var skipOrphansFlag = Flag{Name: "skip-orphans", Default: false, Usage: "leave such dead letters without asking"}

// orphanChoice is what a replay does with orphans.
type orphanChoice uint8

const (
	leaveOrphans orphanChoice = iota
	askOfOrphans              // they run if the user confirms the warning
	runOrphans
)

// chosenForOrphans returns what the options say. unasked is -yes or -dry-run, which must not count as an answer.
func (c *call) chosenForOrphans(unasked bool) orphanChoice {
	switch {
	case option[bool](c, "skip-orphans"):
		return leaveOrphans
	case option[bool](c, "run-orphans"):
		return runOrphans
	case !unasked && isTerminal(c.in) && isTerminal(c.errs):
		return askOfOrphans
	}
	return leaveOrphans
}

// runs reports whether a confirmed replay runs orphans. Without a warning, the user has not been asked about them.
func (o orphanChoice) runs(found orphanCount) bool {
	return o == runOrphans || o == askOfOrphans && found.Orphans+found.Unknown > 0
}

// setOrphanParam also says when not to run orphans, since a server that is not upgraded yet would.
func setOrphanParam(query url.Values, run bool) {
	if run {
		query.Set("run_orphans", "true")
	} else {
		query.Set("skip_orphans", "true")
	}
}

// decideOnOrphans reports the orphans of a replay, and asks about them on a terminal. It returns whether they run, or else their count.
func (c *call) decideOnOrphans(api *apiClient, queue, one string, filter url.Values, unasked bool) (run bool, left orphanCount, _ error) {
	choice := c.chosenForOrphans(unasked)
	found, err := api.countOrphans(queue, one, filter)
	if _, refused := errors.AsType[*apiError](err); refused { // the replay checks for itself
		return choice == runOrphans, orphanCount{}, nil
	}
	if err != nil {
		return false, orphanCount{}, err
	}
	c.noteOrphans(found, choice)
	if !choice.runs(found) {
		return false, found, nil
	}
	return true, orphanCount{}, c.confirmWarning(choice != askOfOrphans)
}

// noteOrphans says what becomes of the orphans in a replay, if there are any.
func (c *call) noteOrphans(found orphanCount, choice orphanChoice) {
	var names []string
	for _, f := range found.Flows {
		names = append(names, quoteName(f.ID)+" ("+describeOrphan(f.Reason)+")")
	}
	if len(names) == maxNamedFlows {
		names = append(names, "and possibly more")
	}
	orphans := counted(found.Orphans, "dead letter") + " that no flow waits for any more: " + strings.Join(names, ", ")
	switch {
	case found.Orphans == 0:
	case choice == leaveOrphans:
		c.note("this leaves out %s; -run-orphans runs such a step as a plain job", orphans)
	default:
		c.note("warning: This includes %s. Such a step runs as a plain job, even if its flow has been undone.", orphans)
	}
	if found.Orphans > 0 && choice == askOfOrphans {
		c.note("to replay only the others, pass -yes")
	}
	if slices.ContainsFunc(found.Flows, func(f orphanFlow) bool { return f.Reason == "retryable" }) {
		c.note("a replay does not continue a failed flow; retry-flow does, and replays its dead letters")
	}
	if found.Unknown > 0 && choice != leaveOrphans {
		c.note("warning: This includes %s of flows that cannot be read now, and may have ended.", counted(found.Unknown, "dead letter"))
	}
}

// orphansLeftOut returns the part of a replay's report that is about orphans.
func orphansLeftOut(n int) string {
	if n == 0 {
		return ""
	}
	return ", " + counted(n, "orphan") + " left out"
}
