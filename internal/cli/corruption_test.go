package cli

import (
	"bytes"
	"encoding/json"
	"errors"
	"fmt"
	"io/fs"
	"os"
	"path/filepath"
	"strings"
	"testing"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/boursemq/bourse"
	"github.com/boursemq/bourse/internal/test/testenv"
)

// Goal: a corrupt byte on disk loses no more data than it must, and is reported. Method: directories with such a byte before the newest
// checkpoint, after it, and in the last write before a crash.

// small opens a broker in dir, with small files.
func small(t *testing.T, dir string) *bourse.Broker {
	t.Helper()
	e, err := bourse.NewLocalEngine(dir, bourse.LocalOptions{SegmentBytes: 64 << 10})
	require.NoError(t, err)
	b, err := bourse.NewBroker(ctx, bourse.Options{Engine: e})
	require.NoError(t, err)
	require.NoError(t, b.Declare(ctx, bourse.Queue{Name: "q"}))
	return b
}

func publish(t *testing.T, b *bourse.Broker, bodies ...string) {
	t.Helper()
	for _, body := range bodies {
		require.NoError(t, b.Publish(ctx, bourse.Message{RoutingKey: "q", Body: []byte(body)}))
	}
}

// corruptText corrupts one byte of text wherever it occurs in the log, and returns the last file that contains it.
func corruptText(t *testing.T, dir, text string) (file string) {
	t.Helper()
	names, err := filepath.Glob(filepath.Join(dir, "*.log"))
	require.NoError(t, err)
	for _, name := range names {
		b, err := os.ReadFile(name)
		require.NoError(t, err)
		if i := bytes.Index(b, []byte(text)); i >= 0 {
			b[i] ^= 1
			require.NoError(t, os.WriteFile(name, b, 0o600))
			file = name
		}
	}
	require.NotEmpty(t, file, "%q is not there", text)
	return file
}

// copyLive copies a directory that a broker has open, which gives what a killed process would leave. Files that vanish during the copy were
// temporary.
func copyLive(t *testing.T, from, to string) {
	t.Helper()
	entries, err := os.ReadDir(from)
	require.NoError(t, err)
	for _, e := range entries {
		b, err := os.ReadFile(filepath.Join(from, e.Name()))
		if errors.Is(err, fs.ErrNotExist) {
			continue
		}
		require.NoError(t, err)
		require.NoError(t, os.WriteFile(filepath.Join(to, e.Name()), b, 0o600))
	}
}

func TestDamageBelowCheckpoint(t *testing.T) {
	dir := t.TempDir()
	b := small(t, dir)
	publish(t, b, "first", "second", "third")
	require.NoError(t, b.Compact(ctx)) // writes a checkpoint
	require.NoError(t, b.Close())
	file := corruptText(t, dir, "second")

	status, out, errs := bourseOn("check", dir)
	require.Equal(t, exitCorrupt, status, errs)
	require.Contains(t, out, "message 2: ")
	require.Contains(t, out, file+" is corrupt at offset ")
	require.Contains(t, out, "2 queues, 2 messages with 10 bytes of bodies, 1 damaged\n")

	status, out, _ = bourseOn("dump", dir)
	require.Equal(t, exitCorrupt, status)
	var bodies []string
	for line := range strings.Lines(out) {
		var m dumpLine
		require.NoError(t, json.Unmarshal([]byte(line), &m))
		require.Equal(t, m.Seq == 2, m.Error != "")
		bodies = append(bodies, m.Body)
	}
	require.Equal(t, []string{"first", "", "third"}, bodies)

	to := t.TempDir()
	status, _, errs = bourseOn("backup", dir, to)
	require.Equal(t, exitCorrupt, status)
	require.Contains(t, errs, file+" is corrupt at offset ")
	require.Empty(t, files(t, to), "there is no half of a backup")
}

func TestDamageBehindCheckpoint(t *testing.T) {
	in, dir := t.TempDir(), t.TempDir()
	b := small(t, in)
	publish(t, b, "first", "second", "third")
	copyLive(t, in, dir) // Close writes a checkpoint
	require.NoError(t, b.Close())
	file := corruptText(t, dir, "second")
	for _, command := range []string{"check", "dump", "stats"} {
		status, _, errs := bourseOn(command, dir)
		require.Equal(t, exitCorrupt, status, command)
		require.Contains(t, errs, file+" is corrupt at offset ")
	}
}

// A byte of the last write before a crash is corrupt. If the process was idle when it was killed, that is corruption. After a power failure
// it cannot be told from a torn write, so bourse check reports what was truncated.
func TestDamageInTail(t *testing.T) {
	dir := t.TempDir()
	b := small(t, dir)
	publish(t, b, "first", "last")
	leave := func() (left, file string) { // as a killed process does
		left = t.TempDir()
		copyLive(t, dir, left)
		return left, corruptText(t, left, "last")
	}
	left, file := leave()
	for until := time.Now().Add(testenv.Limit); ; left, file = leave() { // until the log has recorded that all is durable
		status, _, errs := bourseOn("check", left)
		if status == exitCorrupt {
			require.Contains(t, errs, file+" is corrupt at offset ")
			break
		}
		require.True(t, time.Now().Before(until), "it takes the message for a write that was cut off")
	}
	require.NoError(t, b.Close())

	content, err := os.ReadFile(file)
	require.NoError(t, err)
	end := bytes.Index(content, []byte("mast")) + len("mast") // what was the last message
	clear(content[end:])
	require.NoError(t, os.WriteFile(file, content, 0o600))
	status, out, errs := bourseOn("check", left)
	require.Equal(t, exitOK, status, errs)
	note, rest, _ := strings.Cut(out, "\n")
	require.Equal(t, "2 queues, 1 messages with 5 bytes of bodies, 0 damaged\n", rest)
	_, where, found := strings.Cut(note, "end of the log, file "+file+", ")
	require.True(t, found, note)
	var offset, length int
	_, err = fmt.Sscanf(where, "offset %d, bytes %d, ", &offset, &length)
	require.NoError(t, err, note)
	require.Contains(t, string(content[offset:offset+length]), "mast")
}
