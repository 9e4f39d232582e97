package main

import (
	"context"
	"crypto/sha256"
	"encoding/hex"
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"io/fs"
	"os"
	"os/exec"
	"path"
	"path/filepath"
	"slices"
	"strings"
	"unicode"
	"unicode/utf8"

	"github.com/boursemq/bourse"
)

// job is the body of a message in the queue jobs.
type job struct {
	Path string `json:"path"` // below the folder, with slashes
}

// bookmark records which files of a folder are already queued as jobs. The newest bookmark is always in the
// queue bookmark, because the next one is published before the last one is acked. If the queue holds two, the
// one with more jobs counts.
//
// A bookmark is published after its jobs. If the program is killed between the two, the next run finds the
// bookmark from before that chunk and publishes the chunk again. So each kill queues at most one chunk twice.
// The collector recognises a repeated result by its path. Other finished files are not parsed again.
type bookmark struct {
	Folder   string `json:"folder"`
	Urgent   string `json:"urgent"`
	After    string `json:"after"`  // the last queued path, in string order
	Queued   int    `json:"queued"` // number of queued jobs
	Complete bool   `json:"complete"`
}

// plan holds the current bookmark.
type plan struct {
	b       *bourse.Broker
	opts    options
	mark    bookmark
	at      *bourse.Delivery // the message that holds mark; nil before the first
	resumed bool
}

// openPlan finds the bookmark of an unfinished run, or starts one.
func openPlan(ctx context.Context, b *bourse.Broker, opts options) (*plan, error) {
	p := &plan{b: b, opts: opts}
	for {
		d, err := b.Get(ctx, "bookmark")
		if errors.Is(err, bourse.ErrEmpty) {
			break
		}
		if err != nil {
			return nil, err
		}
		mark, err := bourse.JSON[bookmark]().Decode(d.Body)
		if err != nil {
			return nil, err
		}
		older := d
		if p.at == nil || mark.Queued >= p.mark.Queued {
			older = p.at
			p.at = d
			p.mark = mark
		}
		if older != nil {
			if err := older.Ack(); err != nil {
				return nil, err
			}
		}
	}
	if p.at != nil {
		p.resumed = true
		if opts.folder != "" && opts.folder != p.mark.Folder || opts.urgent != "" && opts.urgent != p.mark.Urgent {
			return nil, fmt.Errorf("%s holds an unfinished run over %s with -urgent %q: finish it, remove it, or use another -dir",
				opts.dir, p.mark.Folder, p.mark.Urgent)
		}
		if err := isFolder(p.mark.Folder); err != nil {
			return nil, fmt.Errorf("%s holds an unfinished run, which cannot be resumed; remove it to start over: %w", opts.dir, err)
		}
		return p, nil
	}
	jobs, err := b.QueueStatsContext(ctx, "jobs")
	if err != nil {
		return nil, err
	}
	// If there were jobs but there is no bookmark, the last run finished and was killed while it cleaned up.
	if jobs.Enqueued > 0 {
		if err := deleteQueues(ctx, b); err != nil {
			return nil, err
		}
		if err := b.Declare(ctx, topology...); err != nil {
			return nil, err
		}
	}
	p.mark = bookmark{Folder: opts.folder, Urgent: opts.urgent}
	if p.mark.Folder == "" {
		folder, err := standardLibrary()
		if err != nil {
			return nil, fmt.Errorf("no FOLDER given, and the source of the standard library was not found: %w", err)
		}
		p.mark.Folder = folder
	}
	return p, p.move(ctx)
}

// standardLibrary returns the folder with the source of the Go standard library.
func standardLibrary() (string, error) {
	root, err := exec.Command("go", "env", "GOROOT").Output()
	if err != nil {
		return "", err
	}
	return filepath.EvalSymlinks(filepath.Join(strings.TrimSpace(string(root)), "src"))
}

// move publishes mark as the new bookmark and acks the previous one.
func (p *plan) move(ctx context.Context) error {
	body, err := json.Marshal(p.mark)
	if err != nil {
		return err
	}
	if _, err := p.b.Enqueue(ctx, "bookmark", bourse.Message{Body: body}); err != nil {
		return err
	}
	if p.at != nil {
		if err := p.at.Ack(); err != nil {
			return err
		}
	}
	p.at, err = p.b.Get(ctx, "bookmark")
	return err
}

// enqueue publishes the jobs that are not queued yet.
func (p *plan) enqueue(ctx context.Context, out io.Writer) error {
	if p.mark.Complete {
		return nil
	}
	files, err := goFiles(p.mark.Folder)
	if err != nil {
		return err
	}
	from, _ := slices.BinarySearch(files, p.mark.After+"\x00") // the first path after After
	if p.mark.After == "" {
		from = 0
	}
	before := p.mark.Queued
	for chunk := range slices.Chunk(files[from:], p.opts.chunk) {
		messages := make([]bourse.Message, 0, len(chunk))
		for _, file := range chunk {
			m, err := p.message(file)
			if err != nil {
				return err
			}
			messages = append(messages, m)
		}
		if err := p.b.PublishBatch(ctx, messages); err != nil {
			return err
		}
		if n := p.opts.killQueued; n > 0 && p.mark.Queued-before+len(chunk) >= n {
			killMyself() // at the worst moment: the jobs are stored, but the bookmark is not
		}
		p.mark.After = chunk[len(chunk)-1]
		p.mark.Queued = p.mark.Queued + len(chunk)
		if err := p.move(ctx); err != nil {
			return err
		}
	}
	p.mark.Complete = true
	fmt.Fprintf(out, "queued   %s jobs, %s in all\n", number(p.mark.Queued-before), number(p.mark.Queued))
	return p.move(ctx)
}

func (p *plan) message(file string) (bourse.Message, error) {
	body, err := json.Marshal(job{file})
	m := bourse.Message{RoutingKey: "jobs", ID: file, Body: body}
	if len(file) > bourse.MaxNameBytes || !utf8.ValidString(file) || strings.ContainsFunc(file, unicode.IsControl) {
		sum := sha256.Sum256([]byte(file)) // a file name may be too long or invalid for a message ID
		m.ID = hex.EncodeToString(sum[:])
	}
	if isUrgent(p.mark.Urgent, file) {
		m.Priority = 1
	}
	return m, err
}

// isUrgent reports whether a path, or the name at its end, matches the pattern.
func isUrgent(pattern, file string) bool {
	whole, _ := path.Match(pattern, file) // the pattern was checked with the command line
	name, _ := path.Match(pattern, path.Base(file))
	return whole || name
}

// goFiles returns the paths of all Go files below folder, those of testdata included, sorted.
func goFiles(folder string) ([]string, error) {
	var files []string
	err := fs.WalkDir(os.DirFS(folder), ".", func(file string, entry fs.DirEntry, err error) error {
		if err == nil && entry.Type().IsRegular() && strings.HasSuffix(file, ".go") {
			files = append(files, file)
		}
		return err
	})
	slices.Sort(files)
	return files, err
}
