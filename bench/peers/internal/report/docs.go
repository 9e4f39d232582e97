package report

import (
	"errors"
	"fmt"
	"io/fs"
	"maps"
	"os"
	"path"
	"path/filepath"
	"slices"
	"strings"

	"github.com/boursemq/bourse/bench/peers/internal/results"
)

// Paths from the root of the repository.
const (
	ResultsFile     = "bench/peers/results.json"
	performancePage = "docs/reference/performance.md"
	chartDir        = "peers" // in docs
)

// The generated part of a page lies between these lines.
const (
	beginMarker = "<!-- begin: generated from " + ResultsFile + " -->\n"
	endMarker   = "<!-- end: generated -->\n"
)

// Docs returns what the generated files of the repository at root must hold, by their paths from there. An empty text means that the
// file must not exist.
func Docs(root string, runs results.Runs) (map[string]string, error) {
	drawn := allCharts(runs)
	var performance, readme string
	if len(runs) > 0 {
		performance = "\n" + summary(runs)
		readme = "\n" + headline(runs)
	}
	files := map[string]string{}
	for _, name := range []string{throughputChart, slowDiskChart} {
		files[path.Join("docs", chartDir, name)] = drawn[name]
	}
	pages := map[string]string{performancePage: performance, "README.md": readme}
	for name, generated := range pages {
		text, err := os.ReadFile(filepath.Join(root, name))
		if err != nil {
			return nil, err
		}
		files[name], err = replaceGenerated(name, string(text), beginMarker, generated)
		if err != nil {
			return nil, err
		}
	}
	return files, nil
}

// replaceGenerated returns the text of the page name, with generated between the line begin and the next endMarker.
func replaceGenerated(name, text, begin, generated string) (string, error) {
	before, rest, begins := strings.Cut(text, begin)
	_, after, ends := strings.Cut(rest, endMarker)
	if !begins || !ends {
		return "", fmt.Errorf("%s lacks the lines %q and %q", name, begin, endMarker)
	}
	return before + begin + generated + endMarker + after, nil
}

// performanceWith returns the path of the manual's page on performance, and its text with tables after the line begin.
func performanceWith(root, begin, tables string) (path, text string, err error) {
	path = filepath.Join(root, performancePage)
	old, err := os.ReadFile(path)
	if err != nil {
		return "", "", fmt.Errorf("%w; -docs works in the directory bench/peers of a clone", err)
	}
	text, err = replaceGenerated(performancePage, string(old), begin, "\n"+tables)
	return path, text, err
}

func allCharts(runs results.Runs) map[string]string {
	all := map[string]string{}
	for _, r := range runs {
		maps.Copy(all, charts(r))
	}
	return all
}

// checkPublishable refuses a system that has failed, whose error could name paths of the machine, and runs that fit no page.
func checkPublishable(runs results.Runs) error {
	for _, r := range runs {
		var names, reasons []string
		for _, s := range r.Systems {
			if s.Failed != "" {
				names = append(names, s.Name)
				reasons = append(reasons, s.Name+" has failed: "+s.Failed)
			}
		}
		if len(names) > 0 {
			return fmt.Errorf("%s\nrepeat `%s` with -systems %s, and add its file to -report",
				strings.Join(reasons, "\n"), r.Command, strings.Join(names, ","))
		}
	}
	slow := map[results.Scope]int{}
	for _, r := range runs.Comparisons() {
		if r.Delays.Fsync > 0 {
			slow[r.Scope()]++
		}
		if slow[r.Scope()] > 1 || r.Delays.Hop > 0 {
			return fmt.Errorf("the pages take one run without delays, one with -fsync and one with -targets; leave out `%s`", r.Command)
		}
	}
	return nil
}

// WriteDocs writes the results, and all that is generated from them, into the repository at root.
func WriteDocs(root string, runs results.Runs) error {
	if err := checkPublishable(runs); err != nil {
		return err
	}
	files, err := Docs(root, runs)
	if err != nil {
		return fmt.Errorf("%w; -docs works in the directory bench/peers of a clone", err)
	}
	if err := os.MkdirAll(filepath.Join(root, "docs", chartDir), 0o755); err != nil {
		return err
	}
	for _, name := range slices.Sorted(maps.Keys(files)) {
		if files[name] != "" {
			err = os.WriteFile(filepath.Join(root, name), []byte(files[name]), 0o644)
		} else {
			err = os.Remove(filepath.Join(root, name))
			if errors.Is(err, fs.ErrNotExist) {
				err = nil
			}
		}
		if err != nil {
			return err
		}
	}
	return runs.Save(filepath.Join(root, ResultsFile))
}

// WriteCharts writes the charts into dir.
func WriteCharts(dir string, runs results.Runs) error {
	err := os.MkdirAll(dir, 0o755)
	for name, svg := range allCharts(runs) {
		err = errors.Join(err, os.WriteFile(filepath.Join(dir, name), []byte(svg), 0o644))
	}
	return err
}
