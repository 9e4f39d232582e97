package cli

// Goal: serve, restore and check keep all virtual hosts in one bucket, and refuse mistakes without showing a credential. Method: the
// commands run in this process on a simulated bucket. The module s3bucket runs them on a real store.

import (
	"context"
	"errors"
	"fmt"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"sync"
	"testing"
	"testing/synctest"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/boursemq/bourse"
	"github.com/boursemq/bourse/internal/test/buckettest"
	"github.com/boursemq/bourse/internal/test/testenv"
)

const bucketURL = "s3://jobs/mail"

// withBucket is the program for which every URL is that bucket.
type withBucket struct{ *buckettest.Bucket }

func (w withBucket) runUntil(ctx context.Context, out *screen, args ...string) int {
	p := Bourse()
	p.OpenBucket = func(string) (bourse.Bucket, error) { return w.Bucket, nil }
	return p.run(console{ctx, nil, out, out}, args)
}

// expect runs a command, and checks its exit status and its output.
func (w withBucket) expect(t *testing.T, status int, says string, args ...string) {
	t.Helper()
	out := &screen{}
	require.Equal(t, status, w.runUntil(ctx, out, args...), out.String())
	require.Regexp(t, says, out.String())
}

// serveWhile runs a server on dir until f returns.
func (w withBucket) serveWhile(t *testing.T, dir, definitions string, f func()) {
	running, stop := context.WithCancel(ctx)
	out, status := &screen{}, make(chan int, 1)
	args := []string{"serve", "-dir", dir, "-http", "off", "-definitions", saved(t, definitions), "-offsite", bucketURL, "-offsite-wait"}
	go func() { status <- w.runUntil(running, out, args...) }() // ends with running; awaited below
	defer func() {
		stop()
		testenv.Within("serve", func() { require.Equal(t, exitOK, <-status, out.String()) })
	}()
	require.Contains(t, announced(t, out)["bucket"], "confirms wait")
	f()
}

func TestVirtualHostsInABucket(t *testing.T) {
	testenv.NotQuick(t)
	const before = `{"queues": [{"name": "q", "vhost": "/"}, {"name": "q", "vhost": "Shop"}]}`
	after := strings.Replace(before, "]", `, {"name": "q", "vhost": "later"}]`, 1)
	w, shop := withBucket{buckettest.New()}, filepath.Join("vhosts", "~53hop")
	requireMessages := func(dir string) {
		t.Helper()
		w.expect(t, exitOK, `^[^\n]*\n?[^\n]*"in the root"[^\n]*\n$`, "dump", dir)
		w.expect(t, exitOK, `^[^\n]*"in the shop"[^\n]*\n$`, "dump", filepath.Join(dir, shop))
	}
	first, second := t.TempDir(), t.TempDir()
	w.serveWhile(t, first, before, func() {
		w.expect(t, exitOK, "", "publish", first, "q", "in the root")
		w.expect(t, exitOK, "", "publish", filepath.Join(first, shop), "q", "in the shop")
	})
	w.serveWhile(t, second, before, func() { requireMessages(second) })
	unpurged := time.Now().Format(time.RFC3339Nano)
	w.serveWhile(t, second, after, func() {
		w.expect(t, exitOK, "", "purge", "-all", "-yes", filepath.Join(second, shop), "q")
		w.expect(t, exitOK, `(?s)virtual host later.* 0 messages.*virtual host Shop.* 0 messages`, "check", bucketURL)
		earlier := t.TempDir()
		require.NoError(t, os.WriteFile(filepath.Join(earlier, "LOCK"), nil, 0o600)) // as a server leaves it that has refused to start
		w.expect(t, exitOK, "the virtual host later is left out", "restore", "-time", unpurged, bucketURL, earlier)
		requireMessages(earlier)
	})
	w.expect(t, exitError, "must be empty", "restore", bucketURL, first)

	// No broker may open a directory that lacks a virtual host.
	w.Remove(w.Names("vhosts/~53hop/log/")[1])
	partial, temp := t.TempDir(), t.TempDir()
	w.expect(t, exitCorrupt, "Shop.*delete .*restoring before another attempt", "restore", bucketURL, partial)
	w.expect(t, exitError, "restoring.*has not finished", "serve", "-dir", partial, "-http", "off", "-offsite", bucketURL)
	w.expect(t, exitError, "has not finished", "check", partial)
	t.Setenv("TMPDIR", temp)
	w.expect(t, exitCorrupt, "Shop", "check", bucketURL)
	left, err := os.ReadDir(temp)
	require.NoError(t, err)
	require.Empty(t, left)
}

func TestAStoppedDirectoryWithABackupIsOnlyRead(t *testing.T) {
	w, dir := withBucket{buckettest.New()}, t.TempDir()
	w.serveWhile(t, dir, `{"queues": [{"name": "q", "vhost": "/"}]}`, func() { w.expect(t, exitOK, "", "publish", dir, "q", "kept") })
	for _, args := range [][]string{
		{"publish", dir, "q", "more"}, {"purge", "-all", "-yes", dir, "q"}, {"pause", dir, "q"}, {"compact", dir},
		{"serve", "-dir", dir, "-http", "off"},
	} {
		w.expect(t, exitError, "serve -offsite, or to give the backup up, delete .*BUCKET", args...)
	}
	for _, args := range [][]string{{"stats", dir}, {"check", dir}, {"backup", dir, filepath.Join(t.TempDir(), "backup")}, {"repair", dir}} {
		w.expect(t, exitOK, "", args...)
	}
	w.expect(t, exitOK, "kept", "browse", dir, "q")
	w.expect(t, exitOK, `^[^\n]*"kept"[^\n]*\n$`, "dump", dir)
}

func TestRestoreRetriesEachRequest(t *testing.T) {
	testenv.NotQuick(t)
	w := withBucket{buckettest.New()}
	dir := t.TempDir()
	w.serveWhile(t, dir, `{"queues": [{"name": "q", "vhost": "shop"}]}`, func() {
		w.expect(t, exitOK, "", "publish", filepath.Join(dir, "vhosts", "shop"), "q", "kept")
	})
	var seen sync.Map
	w.SetRule(func(r buckettest.Request) buckettest.Fate {
		if _, again := seen.LoadOrStore(fmt.Sprint(r.Op, r.Name), true); again {
			return buckettest.Fate{}
		}
		return buckettest.Fate{Fault: buckettest.Fails}
	})
	restored := t.TempDir()
	w.expect(t, exitOK, "virtual host shop", "restore", bucketURL, restored)
	w.expect(t, exitOK, `"kept"`, "dump", filepath.Join(restored, "vhosts", "shop"))
}

func TestMistakesWithABucket(t *testing.T) {
	t.Chdir(t.TempDir())
	const url = "s3://id:HID/DEN@jobs/mail?key=HIDDEN"
	w := withBucket{buckettest.New()}
	for line, says := range map[string]string{
		"serve -dir d -offsite-wait":                "-offsite-wait needs -offsite URL",
		"serve -dir d -offsite URL -offsite-keep 0": "more than 0",
		"serve -dir d -offsite a -offsite URL":      "given twice",
		"serve -dir URL":                            "want a directory",
		"restore d URL":                             "comes before the directory",
		"restore URL":                               "too few",
		"restore -time 12:00 URL d":                 "with its zone",
		"restore -time= URL d":                      "with its zone",
		"restore -time URL d e":                     "with its zone",
		"restore -time 2999-01-01T00:00:00Z URL d":  "in the future",
		"restore -time 15m backup.tar d":            "needs the s3:// URL",
		"backup d URL":                              "want a directory",
		"stats URL":                                 "want a directory",
		"browse URL q":                              "want a directory",
		"URL":                                       "no command",
	} {
		out := &screen{}
		require.Equal(t, exitError, w.runUntil(ctx, out, strings.Fields(strings.ReplaceAll(line, "URL", url))...), line)
		require.Contains(t, out.String(), says)
		require.NotContains(t, out.String(), "HID")
	}
	require.Empty(t, w.TakeRequests())
	for _, args := range [][]string{{"serve", "-dir", "d", "-offsite", url}, {"restore", url, "d"}, {"check", url}} {
		status, _, errs := bourseOn(args...)
		require.Equal(t, exitError, status)
		require.Contains(t, errs, "go install -C bourse/s3bucket ./cmd/bourse")
	}
	require.NoDirExists(t, "d")
}

func TestURLsInPlaceOfPaths(t *testing.T) {
	t.Chdir(t.TempDir())
	p := Bourse()
	p.OpenBucket = func(string) (bourse.Bucket, error) { return nil, errors.New("the S3 client has got it") }
	expect := func(line, url, says string) {
		t.Helper()
		args, out := strings.Fields(line), &screen{}
		args[slices.Index(args, "URL")] = url
		require.Equal(t, exitError, p.run(console{ctx, nil, out, out}, args), "%q", args)
		require.Contains(t, out.String(), says, "%q", args)
		require.NotContains(t, out.String(), "HIDDEN")
	}
	others := []string{"https://a.test/jobs?sign=HIDDEN", "HTTP://a.test", "gs://jobs", "s3a://jobs", "s3:/jobs", "arn:aws:s3:::j"}
	for _, line := range []string{"check URL", "restore URL d", "restore -time 15m URL d"} {
		expect(line, bucketURL, "the S3 client has got it")
		for _, other := range others {
			expect(line, other, "s3://BUCKET/PREFIX, got another kind of URL")
		}
	}
	for _, line := range []string{"stats URL", "dump URL", "repair URL", "compact URL", "backup d URL", "browse URL q", "serve -dir URL"} {
		expect(line, bucketURL, "want a directory")
	}
	expect("restore backup.tar URL", bucketURL, "comes before the directory")
	expect("backup d URL", "https://a.test/jobs", "cannot write to a URL")
	expect("serve -dir d -offsite URL", "https://a.test/jobs", "the S3 client has got it")
	expect("check -at URL", "https://a.test", "supports neither -at nor -json")
	created, err := os.ReadDir(".")
	require.NoError(t, err)
	require.Empty(t, created)
}

func TestProgressOfADownload(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		var lines []string
		b := &meteredBucket{Bucket: buckettest.New(), reported: time.Now()}
		b.note = func(format string, args ...any) { lines = append(lines, fmt.Sprintf(format, args...)) }
		require.NoError(t, b.Create(ctx, "part", make([]byte, 1<<20)))
		for range 5 {
			time.Sleep(progressInterval / 2)
			_, err := b.Read(ctx, "part")
			require.NoError(t, err)
		}
		require.Equal(t, []string{"downloaded 2.0 MiB in 2 objects", "downloaded 4.0 MiB in 4 objects"}, lines)
	})
}
