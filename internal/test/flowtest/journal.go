package flowtest

import (
	"bytes"
	"encoding/json"
	"errors"
	"fmt"
	"io/fs"
	"os"
	"path/filepath"
)

// These are the files of a journal. All processes append to the same files, so the lines are in chronological order. Submitters read their
// file at every start, so the many events of handlers go to a separate one.
const (
	flowsFile = "flows"
	stepsFile = "steps"
)

type eventKind string

const (
	// In flowsFile.
	submitting eventKind = "submitting" // Start or the first Batch.Add is about to be called
	submitted  eventKind = "submitted"  // all steps are confirmed
	refused    eventKind = "refused"    // the flow had stopped before all steps were stored
	ended      eventKind = "ended"      // Wait has returned the state in Text
	wrong      eventKind = "wrong"      // an error that must never occur

	// In stepsFile.
	began     eventKind = "began"     // the first thing that a handler does
	acking    eventKind = "acking"    // the last thing, if it returns nil
	rejecting eventKind = "rejecting" // or if it rejects its step
)

type event struct {
	Kind     eventKind
	Graph    int
	Text     string            `json:",omitzero"`
	Step     string            `json:",omitzero"`
	Attempt  string            `json:",omitzero"` // unique, and the result of the step if this attempt is the one that is acked
	Deaths   int               `json:",omitzero"` // how often the message had been dead-lettered
	Delivery int               `json:",omitzero"` // Delivery.Deliveries
	Saw      map[string]string `json:",omitzero"` // the results that the handler has read at its start, by step
	Maybe    bool              `json:",omitzero"` // it happened during a backup, which may not contain it
}

// line encodes e. It begins with the newline, since kill -9 can truncate the previous write.
func (e event) line() []byte {
	text, err := json.Marshal(e)
	must(err)
	return append([]byte{'\n'}, text...)
}

// must panics on an error of the journal, without which a run means nothing.
func must(err error) {
	if err != nil {
		panic(fmt.Errorf("flowtest: %w", err))
	}
}

func (r *Run) record(file string, e event) {
	if r.Dead != nil && r.Dead() {
		return
	}
	f, err := os.OpenFile(filepath.Join(r.Dir, file), os.O_CREATE|os.O_APPEND|os.O_WRONLY, 0o600)
	must(err)
	_, err = f.Write(e.line())
	must(errors.Join(err, f.Close()))
}

func (r *Run) recordError(graph int, format string, args ...any) {
	r.record(flowsFile, event{Kind: wrong, Graph: graph, Text: fmt.Sprintf(format, args...)})
}

func (r *Run) events(file string) (all []event) {
	text, err := os.ReadFile(filepath.Join(r.Dir, file))
	if !errors.Is(err, fs.ErrNotExist) {
		must(err)
	}
	for line := range bytes.Lines(text) {
		var e event
		if json.Unmarshal(line, &e) == nil {
			all = append(all, e)
		}
	}
	return all
}

// StepBytes is about how much one step adds to Progress.
const StepBytes = 300

// Progress returns a number that grows while handlers run. It is cheap.
func (r *Run) Progress() int64 {
	info, err := os.Stat(filepath.Join(r.Dir, stepsFile))
	if err != nil {
		return 0
	}
	return info.Size()
}

// Submitting reports whether the last thing that a submitter has recorded is the beginning of a submission.
func (r *Run) Submitting() bool {
	text, _ := os.ReadFile(filepath.Join(r.Dir, flowsFile)) // it may not exist yet
	return bytes.Contains(text[bytes.LastIndexByte(text, '\n')+1:], []byte(submitting))
}

// Finished reports whether the submitters are done with all graphs. It is cheap.
func (r *Run) Finished(parts int) bool {
	for part := range parts {
		if _, err := os.Stat(r.finishedFile(part)); err != nil {
			return false
		}
	}
	return true
}

func (r *Run) finishedFile(part int) string {
	return filepath.Join(r.Dir, fmt.Sprint("finished", part))
}

// Fork calls backup, during which the run may go on, and returns a run in dir for a broker that is restored from that backup.
func (r *Run) Fork(dir string, backup func()) *Run {
	flows, certain := r.events(flowsFile), len(r.events(stepsFile))
	backup()
	fork := &Run{Dir: dir, Seed: r.Seed, Graphs: r.Graphs}
	for _, e := range flows {
		fork.record(flowsFile, e)
	}
	for i, e := range r.events(stepsFile) {
		e.Maybe = e.Maybe || i >= certain
		fork.record(stepsFile, e)
	}
	return fork
}
