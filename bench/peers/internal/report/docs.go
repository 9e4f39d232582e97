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
	ResultsFile = "bench/peers/results.json"
	chartDir    = "peers" // in docs
)

// The generated part of a page lies between these lines.
const (
	beginMarker = "<!-- begin: generated from " + ResultsFile + " -->\n"
	endMarker   = "<!-- end: generated -->\n"
)

// Docs returns what the generated files of the repository at root must hold, by their paths from there. An empty text means that the
// file must not exist. r is nil if there are no results.
func Docs(root string, r *results.Run) (map[string]string, error) {
	var drawn map[string]string
	var full, performance, readme string
	if r != nil {
		drawn = charts(r)
		full = "\n" + markdown(r, drawn)
		performance = "\n" + summary(r, drawn)
	}
	if drawn[throughputChart] != "" {
		readme = fmt.Sprintf("\n![%s](docs/%s/%s)\n\n", throughputAlt, chartDir, throughputChart)
	}
	files := map[string]string{}
	for _, name := range []string{throughputChart, cpuChart, confirmChart, deliveryChart, memoryChart} {
		files[path.Join("docs", chartDir, name)] = drawn[name]
	}
	for name, generated := range map[string]string{"bench/README.md": full, "docs/performance.md": performance, "README.md": readme} {
		text, err := os.ReadFile(filepath.Join(root, name))
		if err != nil {
			return nil, err
		}
		before, rest, begins := strings.Cut(string(text), beginMarker)
		_, after, ends := strings.Cut(rest, endMarker)
		if !begins || !ends {
			return nil, fmt.Errorf("%s lacks the lines %q and %q", name, beginMarker, endMarker)
		}
		files[name] = before + beginMarker + generated + endMarker + after
	}
	return files, nil
}

// WriteDocs writes the results, and all that is generated from them, into the repository at root. It refuses a run in which a system has
// failed, whose error could name paths of the machine, and one that was interrupted.
func WriteDocs(root string, r *results.Run) error {
	if i := slices.IndexFunc(r.Systems, func(s results.System) bool { return s.Failed != "" }); i >= 0 {
		return fmt.Errorf("%s has failed in this run: %s", r.Systems[i].Name, r.Systems[i].Failed)
	}
	if r.Interrupted {
		return errors.New("this run was interrupted")
	}
	files, err := Docs(root, r)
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
	return r.Save(filepath.Join(root, ResultsFile))
}

// WriteCharts writes the charts of a run into dir.
func WriteCharts(dir string, r *results.Run) error {
	err := os.MkdirAll(dir, 0o755)
	for name, svg := range charts(r) {
		err = errors.Join(err, os.WriteFile(filepath.Join(dir, name), []byte(svg), 0o644))
	}
	return err
}
