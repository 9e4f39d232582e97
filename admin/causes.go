package admin

import (
	"regexp"
	"strings"

	"github.com/boursemq/bourse/internal/model"
)

// causeCounts counts dead letters by cause. Errors that differ only in numbers and IDs are one cause.
type causeCounts map[causeJSON]*causeCountJSON // the Note of a key is a notePattern

type causeCountJSON struct {
	causeJSON
	Count int `json:"count"`
}

// add counts a dead letter. The note of a cause is exact as long as all its dead letters have the same, and else their pattern. Either way
// it selects all of them as a filter.
func (all causeCounts) add(c causeJSON) {
	key := causeJSON{c.Queue, c.Reason, notePattern(c.Note)}
	counted := all[key]
	if counted == nil {
		counted = &causeCountJSON{causeJSON: c}
		all[key] = counted
	}
	if counted.Note != c.Note {
		counted.Note = key.Note
	}
	counted.Count++
}

// matchesNote reports whether want is the note of c, or the pattern of that note.
func (c causeJSON) matchesNote(want string) bool {
	return c.Note == want || strings.Contains(want, wildcard) && notePattern(c.Note) == want
}

const wildcard = "*"

var (
	// noteWord matches a word together with the punctuation that IDs, addresses and numbers have within them.
	noteWord = regexp.MustCompile(`-?[\w+=]+(?:[-.@][\w+=]+)*µ?s?`)
	hexWord  = regexp.MustCompile(`^[a-fA-F-]{8,}$`)
)

// notePattern replaces the numbers and IDs in a note with a wildcard. An ID is a word with a digit, an email address or a long hexadecimal
// number.
func notePattern(note string) string {
	pattern := noteWord.ReplaceAllStringFunc(note, func(word string) string {
		name, value := "", word
		if i := strings.IndexByte(word, '='); i >= 0 && !strings.ContainsAny(word[:i], "0123456789") {
			name = word[:i+1]
			value = word[i+1:]
		}
		if strings.ContainsAny(value, "0123456789@") || hexWord.MatchString(value) {
			return name + wildcard
		}
		return word
	})
	// A long error was cut in the middle, at places that move with the lengths of its numbers. Only its ends can be compared.
	const firstWords, lastWords, slack = 4, 10, 8
	if words := strings.Fields(pattern); len(note) > model.MaxNoteBytes-slack && len(words) > firstWords+lastWords {
		return strings.Join(words[:firstWords], " ") + " " + wildcard + " " + strings.Join(words[len(words)-lastWords:], " ")
	}
	return pattern
}
