package cli

import (
	"context"
	"errors"
	"fmt"
	"io"
	"io/fs"
	"log/slog"
	"os"
	"os/signal"
	"slices"
	"syscall"
	"time"
)

const (
	// reloadPoll is how often serve looks for changed files. Kubernetes replaces mounted files without sending a signal.
	reloadPoll = time.Second
	// reloadRetry is how long a reload that has failed waits for its next attempt, unless its files change again.
	reloadRetry = 30 * time.Second
)

// reloadable is something that serve takes from files, and replaces on SIGHUP and when one of the files changes.
type reloadable struct {
	what     string // for the log, such as "-login-file"
	files    []string
	maxBytes int64 // of each file

	// apply gets the content of each file, which may be the same as before. If it returns an error, what it had must stay in use. It is
	// called from one goroutine, and only while the broker is open. ctx ends when serve shuts down.
	apply func(ctx context.Context, contents [][]byte) error
	// applyOnHangup, if not nil, replaces apply after SIGHUP.
	applyOnHangup func(ctx context.Context, contents [][]byte) error
}

// reloader watches the files of reloadables. It is not safe for concurrent use: all calls of add come before start.
type reloader struct{ all []*watchedFiles }

type watchedFiles struct {
	reloadable
	polled, tried []fs.FileInfo // the files at the last poll and at the last reload; nil for one that was missing

	failure               string // the error of the last reload, or ""
	failedAt, succeededAt time.Time
	hangup                bool // the last reload was asked for by SIGHUP, and so are its retries
}

// add registers item. Call it before the files are first read, so that a change right after that read is noticed. It does not call apply.
func (r *reloader) add(item reloadable) {
	now := statFiles(item.files)
	r.all = append(r.all, &watchedFiles{reloadable: item, polled: now, tried: now})
}

// catchHangups keeps SIGHUP from ending the process. It cannot be undone, since a signal just before the exit would change the exit status.
func catchHangups() <-chan os.Signal {
	hangups := make(chan os.Signal, 1) // a signal during a reload causes one more
	signal.Notify(hangups, syscall.SIGHUP)
	return hangups
}

// start reloads until stop is called, which waits for a reload that is running.
func (r *reloader) start(hangups <-chan os.Signal, log *slog.Logger) (stop func()) {
	ctx, cancel := context.WithCancel(context.Background())
	done := make(chan struct{})
	go func() { // ends with ctx; stop waits for it
		defer close(done)
		var polls <-chan time.Time
		if len(r.all) > 0 {
			polls = time.Tick(reloadPoll)
		}
		for {
			select {
			case <-ctx.Done():
				return
			case <-hangups:
				r.reloadAll(ctx, log)
			case <-polls:
				for _, w := range r.all {
					w.poll(ctx, log, r.lastSuccess())
				}
			}
		}
	}()
	return func() {
		cancel()
		<-done
	}
}

func (r *reloader) reloadAll(ctx context.Context, log *slog.Logger) {
	log.Info("SIGHUP: reloading files; options and environment variables change only with a restart")
	for _, w := range r.all {
		w.failure = "" // whoever has sent the signal expects an answer in the log
		w.hangup = true
		w.reload(ctx, log)
	}
}

// lastSuccess returns when a reload has last succeeded.
func (r *reloader) lastSuccess() (last time.Time) {
	for _, w := range r.all {
		if w.succeededAt.After(last) {
			last = w.succeededAt
		}
	}
	return last
}

// poll reloads files that have changed, once they have stayed the same for a whole interval. So it does not read a file that is being
// written, or a certificate whose key is about to follow. A failure is retried early after the success of another file, which may have
// been its cause, as when a user moves from one file to the other.
func (w *watchedFiles) poll(ctx context.Context, log *slog.Logger, lastSuccess time.Time) {
	now := statFiles(w.files)
	settled := sameFiles(now, w.polled)
	w.polled = now
	switch {
	case !settled:
	case !sameFiles(now, w.tried):
		w.failure = ""
		w.hangup = false
		w.reload(ctx, log)
	case w.failure != "" && (time.Since(w.failedAt) >= reloadRetry || lastSuccess.After(w.failedAt)):
		w.reload(ctx, log)
	}
}

// reload logs its outcome, unless it fails as it did before.
func (w *watchedFiles) reload(ctx context.Context, log *slog.Logger) {
	w.tried = statFiles(w.files)
	apply := w.apply
	if w.hangup && w.applyOnHangup != nil {
		apply = w.applyOnHangup
	}
	contents, err := w.read()
	if err == nil {
		err = apply(ctx, contents)
	}
	if err == nil {
		w.failure = ""
		w.succeededAt = time.Now()
		log.Info("reloaded", "what", w.what)
		return
	}
	if err.Error() != w.failure && ctx.Err() == nil {
		log.Error("not reloaded; the earlier content stays in use", "what", w.what, "err", err)
	}
	w.failure = err.Error()
	w.failedAt = time.Now()
}

func (w *watchedFiles) read() (contents [][]byte, _ error) {
	for _, name := range w.files {
		content, err := readRegularFile(name, w.maxBytes)
		if err != nil {
			return nil, err
		}
		contents = append(contents, content)
	}
	if !sameFiles(statFiles(w.files), w.tried) {
		return nil, errors.New("the file has changed while it was read")
	}
	return contents, nil
}

var errNotRegular = errors.New("only a regular file can be read again, so a change needs a restart")

// readRegularFile refuses a pipe, since opening one would block.
func readRegularFile(name string, maxBytes int64) ([]byte, error) {
	if name == "-" {
		return nil, errNotRegular
	}
	info, err := os.Stat(name)
	if err != nil {
		return nil, err
	}
	if !info.Mode().IsRegular() {
		return nil, errNotRegular
	}
	f, err := os.Open(name)
	if err != nil {
		return nil, err
	}
	defer func() { _ = f.Close() }() // it is only read
	content, err := io.ReadAll(io.LimitReader(f, maxBytes+1))
	if int64(len(content)) > maxBytes {
		return nil, fmt.Errorf("%s has more than %d bytes", name, maxBytes)
	}
	return content, err
}

// statFiles follows symbolic links. The result is nil for a name that is not a regular file.
func statFiles(names []string) []fs.FileInfo {
	all := make([]fs.FileInfo, len(names))
	for i, name := range names {
		if info, err := os.Stat(name); err == nil && info.Mode().IsRegular() {
			os.SameFile(info, info) // on Windows, the first comparison looks up the identity by the name
			all[i] = info
		}
	}
	return all
}

func sameFiles(a, b []fs.FileInfo) bool {
	return slices.EqualFunc(a, b, func(a, b fs.FileInfo) bool {
		if a == nil || b == nil {
			return a == b
		}
		return os.SameFile(a, b) && a.Size() == b.Size() && a.ModTime().Equal(b.ModTime())
	})
}
