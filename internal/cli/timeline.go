package cli

import (
	"cmp"
	"fmt"
	"net/url"
)

// How the CLI shows durable jobs.

// maxShownValue is how many characters of the value of a step or a signal are printed without -json.
const maxShownValue = 4096

// journalEntry is a step, a sleep, a wait or a signal in a response of the API.
type journalEntry struct {
	Kind, Name, At, Until string
	Value                 string   // JSON
	Signals               []string // of a wait that has a name of its own
	Omitted               int64    `json:"omitted_bytes"`
}

// suspension says what a job with this last entry waits for, and until when. It is "" unless the job is suspended. e may be nil.
func (e *journalEntry) suspension() string {
	switch {
	case e == nil:
		return ""
	case e.Kind == "sleeping":
		return fmt.Sprintf("sleeps in %q until %s", e.Name, localTime(e.Until))
	case e.Kind == "awaiting" && len(e.Signals) > 0:
		return fmt.Sprintf("awaits one of the signals %q until %s", e.Signals, localTime(e.Until))
	case e.Kind == "awaiting":
		return fmt.Sprintf("awaits the signal %q until %s", e.Name, localTime(e.Until))
	}
	return ""
}

// mark returns the note that follows the state of a durable job in a list, or "" if e is nil.
func (e *journalEntry) mark() string {
	if e == nil {
		return ""
	}
	short := *e
	short.Name = shortened(e.Name, 30)
	return " (" + cmp.Or(short.suspension(), fmt.Sprintf("after %q", short.Name)) + ")"
}

// entryWords puts the kinds of entries into words.
var entryWords = map[string]string{
	"received": "received signal", "awaiting": "awaiting signal", "timed_out": "timed out", "signal": "stored signal",
	"failed": "failed step",
}

// printTimeline prints the journal of a job as a table, below an empty line. Other messages have none.
func (c *call) printTimeline(journal []journalEntry) error {
	if len(journal) == 0 {
		return nil
	}
	if err := c.printLine(""); err != nil {
		return err
	}
	t := newTable(c.out, "time", "event", "name", "value")
	for _, e := range journal {
		value := cmp.Or(e.Value, "-")
		if size := max(e.Omitted, int64(len(e.Value))); e.Omitted > 0 || size > maxShownValue {
			value = "(" + formatBytes(size) + "; bourse jobs -json with the id shows it)"
		}
		if e.Until != "" {
			value = "until " + localTime(e.Until)
		}
		name := quoteName(e.Name)
		if len(e.Signals) > 0 {
			name += " (" + quoteNames(e.Signals) + ")"
		}
		t.row(localTime(e.At), cmp.Or(entryWords[e.Kind], e.Kind), name, value)
	}
	return t.flush()
}

// journalOfDeadLetter returns the journal of a job that has died in a queue. It has left that queue with the message. The search is a
// single request. The status is worth showing without a journal, so a failure is only a note.
func (c *call) journalOfDeadLetter(api *apiClient, queue string, j *job) []journalEntry {
	where := j.Where[0]
	var page struct {
		Messages []apiMessage
		Next     string
	}
	filter := url.Values{"id": {j.ID}, "died_in": {queue}, "preview": {"0"}, "limit": {"1000"}}
	err := api.getKnown("/queues/-/messages", ofQueue(where, filter), "messages", &page)
	var letter apiMessage
	switch n := len(page.Messages); {
	case err != nil:
	case page.Next != "": // a match may be an earlier job with the same ID
		c.note("%s has too many messages to search for the timeline; use bourse browse with -id, and then with -seq", quoteName(where))
	case n > 0 && page.Messages[n-1].LastEntry != nil:
		ref := url.PathEscape(page.Messages[n-1].Ref)
		err = api.getKnown("/queues/-/messages/"+ref, ofQueue(where, url.Values{"preview": {"0"}}), "seq", &letter)
	}
	if err != nil && !isGone(err) {
		c.note("the timeline cannot be read from the dead letter: %v", err)
	}
	return letter.Journal
}

// includingSuspended returns the words that follow a number of messages, of which n are suspended jobs.
func includingSuspended(n int64) string {
	if n == 0 {
		return ""
	}
	return ", including " + counted(n, "suspended job")
}
