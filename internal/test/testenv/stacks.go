package testenv

import (
	"cmp"
	"fmt"
	"maps"
	"os"
	"path"
	"regexp"
	"runtime/pprof"
	"slices"
	"strings"
	"sync"
)

const (
	maxReportLines = 150 // of a summary of stacks, or a list of leaked goroutines
	maxFrames      = 8   // of one stack in a summary
)

var stacksShown sync.Once

// ShowStacks prints a summary of all goroutines, and saves their full stacks in a file. It does so once in a process, because one hang
// makes many waits time out.
func ShowStacks(why string) {
	stacksShown.Do(func() {
		var dump strings.Builder
		_ = pprof.Lookup("goroutine").WriteTo(&dump, 2) // a Builder does not fail
		fmt.Fprintf(os.Stderr, "%s\n\n%s\n%s\n", why, shorten(summarize(dump.String())), save(dump.String()))
	})
}

// save writes dump to a file, and returns a sentence that names it.
func save(dump string) string {
	f, err := os.CreateTemp("", "bourse-stacks-*.txt")
	if err == nil {
		_, err = f.WriteString(dump)
		err = cmp.Or(err, f.Close())
	}
	if err != nil {
		return "The full stacks cannot be saved: " + err.Error()
	}
	return "The full stacks are in " + f.Name()
}

// frame matches the function and the source position of a call in a stack dump.
var frame = regexp.MustCompile(`(?m)^(\S+)\(.*\)\n\t(.*:\d+)`)

// summarize counts the goroutines with equal stacks. Those in test code come first, then those that wait for a mutex, then the rarest.
func summarize(dump string) string {
	counts, ranks := map[string]int{}, map[string]int{}
	for goroutine := range strings.SplitSeq(dump, "\n\n") {
		var stack string
		for _, call := range frame.FindAllStringSubmatch(goroutine, maxFrames) {
			stack += fmt.Sprintf("\t%s  %s\n", path.Base(call[1]), path.Base(call[2]))
		}
		counts[stack]++
		switch {
		case strings.Contains(goroutine, "_test.go:") || strings.Contains(goroutine, "bourse/internal/test/"):
			ranks[stack] = 2
		case strings.Contains(stack, "Mutex"):
			ranks[stack] = 1
		}
	}
	order := func(a, b string) int { return cmp.Or(ranks[b]-ranks[a], counts[a]-counts[b], cmp.Compare(a, b)) }
	var summary strings.Builder
	for _, stack := range slices.SortedFunc(maps.Keys(counts), order) {
		fmt.Fprintf(&summary, "goroutines: %d\n%s", counts[stack], stack)
	}
	return summary.String()
}

func shorten(text string) string {
	lines := strings.SplitAfter(text, "\n")
	if len(lines) <= maxReportLines {
		return text
	}
	return fmt.Sprintf("%s... and %d more lines\n", strings.Join(lines[:maxReportLines], ""), len(lines)-maxReportLines)
}
