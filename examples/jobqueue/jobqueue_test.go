//go:build ci || long

package main

// Goal: a run that is killed repeatedly, while it enqueues and while it works, gets the same totals as an undisturbed run, and the next run
// starts afresh. Method: the test binary runs itself as the program, over a small folder with some files that do not parse.

import (
	"context"
	"errors"
	"fmt"
	"io"
	"os"
	"os/exec"
	"path/filepath"
	"regexp"
	"runtime"
	"strconv"
	"strings"
	"testing"

	"github.com/boursemq/bourse"
)

const childEnv = "JOBQUEUE_TEST_CHILD" // folder, directory, jobs done and jobs queued before the kill

func TestMain(m *testing.M) {
	words := strings.Split(os.Getenv(childEnv), "|")
	if len(words) != 4 {
		os.Exit(m.Run())
	}
	done, _ := strconv.Atoi(words[2])
	queued, _ := strconv.Atoi(words[3])
	opts := options{
		folder: words[0], dir: words[1], urgent: "urgent_*.go", workers: 2, chunk: 7, killAfter: done, killQueued: queued,
	}
	if err := run(context.Background(), opts, os.Stdout); err != nil {
		fmt.Println("error:", err)
		os.Exit(1)
	}
	os.Exit(0)
}

// runChild runs the program and returns what it printed, and whether it was killed.
func runChild(t *testing.T, folder, dir string, done, queued int) (out string, killed bool) {
	t.Helper()
	cmd := exec.Command(os.Args[0])
	cmd.Env = append(os.Environ(), fmt.Sprintf("%s=%s|%s|%d|%d", childEnv, folder, dir, done, queued))
	b, err := cmd.CombinedOutput()
	if err == nil {
		return string(b), false
	}
	if code := cmd.ProcessState.ExitCode(); code != -1 && runtime.GOOS != "windows" || strings.Contains(string(b), "error:") {
		t.Fatalf("the program failed: %v\n%s", err, b)
	}
	return string(b), true
}

// totals is the part of the output that must not depend on how often the program was killed.
func totals(t *testing.T, out string) string {
	t.Helper()
	// Leave out the text of the last failure, which may have been a kill.
	lines := regexp.MustCompile(`(?m)^(failed .*?:|(total|sha256) .*$)`).FindAllString(out, -1)
	if len(lines) < 3 {
		t.Fatalf("no totals in\n%s", out)
	}
	return strings.Join(lines, "\n")
}

// makeFolder writes files of which some are urgent and some do not parse.
func makeFolder(t *testing.T) string {
	folder := t.TempDir()
	for i := range 90 {
		name := filepath.Join(folder, strconv.Itoa(i%4), fmt.Sprintf("f%02d.go", i))
		text := fmt.Sprintf("package p\n\nfunc f%d() {}\n%s", i, strings.Repeat("// more\n", i))
		switch {
		case i%30 == 7:
			text = "package p\n\nfunc {"
			if i > 7 {
				name = filepath.Join(folder, "testdata", filepath.Base(name))
			}
		case i%10 == 3:
			name = filepath.Join(folder, "z", fmt.Sprintf("urgent_%d.go", i))
		}
		if err := os.MkdirAll(filepath.Dir(name), 0o700); err != nil {
			t.Fatal(err)
		}
		if err := os.WriteFile(name, []byte(text), 0o600); err != nil {
			t.Fatal(err)
		}
	}
	return folder
}

func TestKilledRunsGetTheSameTotals(t *testing.T) {
	folder := makeFolder(t)
	out, _ := runChild(t, folder, filepath.Join(t.TempDir(), "data"), 0, 0)
	want := totals(t, out)
	for _, part := range []string{
		"total    87 files parsed, 3 failed; 87 functions, ",
		"failed   3/f07.go: died of delivery_limit after 4 failures: 3:6: expected 'IDENT', found '{'",
		"note     2 files in testdata are broken on purpose",
		"queue    90 jobs, 99 deliveries: 9 redelivered",
		"urgent   9 files match urgent_*.go; they were results 1 to ",
		"dead     3 of delivery_limit, after 12 deliveries that failed\n",
	} {
		if !strings.Contains(out, part) {
			t.Errorf("%q is not in\n%s", part, out)
		}
	}
	if !strings.HasSuffix(out, nextSteps) {
		t.Errorf("the output does not end with what to try next:\n%s", out)
	}
	if strings.Contains(out, "WARN") {
		t.Errorf("a run that went well has warned:\n%s", out)
	}

	dir := filepath.Join(t.TempDir(), "data")
	killed, kills := true, 0
	for _, at := range []struct{ done, queued int }{{0, 20}, {0, 20}, {0, 7}, {20, 0}, {1, 0}, {20, 0}, {0, 0}} {
		out, killed = runChild(t, folder, dir, at.done, at.queued)
		if !killed {
			break // a kill that comes late, on a busy machine, leaves less to the next run
		}
		kills++
		if kills > 1 && !strings.Contains(out, "resuming: ") {
			t.Errorf("run %d does not say that it resumes:\n%s", kills, out)
		}
	}
	if kills < 4 {
		t.Fatalf("killed only %d times", kills)
	}
	if got := totals(t, out); killed || got != want {
		t.Errorf("after kills:\n%s\nwithout:\n%s", got, want)
	}
	if !strings.Contains(out, "queue    111 jobs, ") { // each kill while queueing queued one chunk of 7 again
		t.Errorf("not 111 jobs:\n%s", out)
	}

	again, _ := runChild(t, folder, dir, 0, 0)
	if strings.Contains(again, "resuming") || totals(t, again) != want {
		t.Errorf("the run after that did not start afresh:\n%s", again)
	}
}

// A run that is killed while it cleans up leaves results, but no bookmark. The next run does not count them.
func TestLeftoversWithoutABookmarkAreDiscarded(t *testing.T) {
	ctx := t.Context()
	dir := filepath.Join(t.TempDir(), "data")
	b, err := bourse.NewBroker(ctx, bourse.Options{Dir: dir})
	if err != nil {
		t.Fatal(err)
	}
	leftovers := []bourse.Message{
		{RoutingKey: "jobs", Body: []byte(`{"path":"old.go"}`)},
		{RoutingKey: "results", Body: []byte(`{"path":"older.go"}`)},
	}
	if err := errors.Join(b.Declare(ctx, topology...), b.PublishBatch(ctx, leftovers), b.Close()); err != nil {
		t.Fatal(err)
	}
	out, _ := runChild(t, makeFolder(t), dir, 0, 0)
	if !strings.Contains(out, "total    87 files parsed, 3 failed") || !strings.Contains(out, "queue    90 jobs, ") {
		t.Errorf("the leftovers are counted:\n%s", out)
	}
}

// Every dead letter is counted and can be listed, however many there are.
func TestAllDeadLettersAreReported(t *testing.T) {
	var failed []outcome
	for i := range 45 {
		death := bourse.Death{Reason: bourse.ReasonDeliveryLimit, Failures: 4}
		if i%5 == 0 {
			death = bourse.Death{Reason: bourse.ReasonRejected, Failures: 1}
		}
		failed = append(failed, outcome{result: result{Path: fmt.Sprint(i, ".go")}, death: &death})
	}
	var groups, first, all strings.Builder
	groupDead(&groups, failed)
	want := "dead     36 of delivery_limit, after 144 deliveries that failed\ndead     9 of rejected, after 9 deliveries that failed\n"
	if groups.String() != want {
		t.Errorf("got\n%swant\n%s", &groups, want)
	}
	listDead(&first, failed, false)
	listed := strings.Count(first.String(), "failed   ")
	if listed != 3 || !strings.HasSuffix(first.String(), " and 42 more, which -all lists\n") {
		t.Errorf("%d are listed:\n%s", listed, &first)
	}
	listDead(&all, failed, true)
	if n := strings.Count(all.String(), "failed   "); n != len(failed) || !strings.Contains(all.String(), "44.go: died of ") {
		t.Errorf("%d are listed:\n%s", n, &all)
	}
}

// A path that is not a folder is refused before anything is stored. If the folder of an unfinished run has gone, the error names a remedy.
func TestFolderIsMissingOrAFile(t *testing.T) {
	folder, dir := makeFolder(t), filepath.Join(t.TempDir(), "data")
	var opts options
	opts.workers = 1
	if err := opts.complete([]string{filepath.Join(folder, "0", "f00.go")}); err == nil || !strings.Contains(err.Error(), "not a folder") {
		t.Fatalf("a file is taken for a folder: %v", err)
	}
	if _, killed := runChild(t, folder, dir, 0, 7); !killed {
		t.Fatal("the run was not killed")
	}
	if err := os.RemoveAll(folder); err != nil {
		t.Fatal(err)
	}
	err := run(context.Background(), options{dir: dir, workers: 1, chunk: 7}, io.Discard)
	if err == nil || !strings.Contains(err.Error(), "remove it to start over") {
		t.Fatalf("the error names no remedy: %v", err)
	}
}
