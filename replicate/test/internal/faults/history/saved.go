package history

import (
	"bytes"
	"encoding/json"
	"fmt"
	"io/fs"
)

// The files of a saved run.
const (
	EventsFile = "events.jsonl" // an Event in each line
	RulesFile  = "rules.json"
)

// CheckSaved judges the run that is saved in a directory. A crash may have cut its last line short.
func CheckSaved(dir fs.FS) (Result, error) {
	var rules Rules
	text, err := fs.ReadFile(dir, RulesFile)
	if err != nil {
		return Result{}, err
	}
	if err := json.Unmarshal(text, &rules); err != nil {
		return Result{}, fmt.Errorf("%s: %w", RulesFile, err)
	}
	text, err = fs.ReadFile(dir, EventsFile)
	if err != nil {
		return Result{}, err
	}
	var events []Event
	for line := range bytes.Lines(text[:bytes.LastIndexByte(text, '\n')+1]) {
		var e Event
		if err := json.Unmarshal(line, &e); err != nil {
			return Result{}, fmt.Errorf("%s, line %d: %w", EventsFile, len(events)+1, err)
		}
		events = append(events, e)
	}
	return Check(events, rules), nil
}
