package storage

import (
	"encoding/binary"
	"io/fs"
	"math/rand"
	"os"
	"path/filepath"
	"strings"
	"syscall"
	"testing"

	"github.com/stretchr/testify/require"
)

// Goal: new files inherit their directory's owner, no file has its final name before it has that owner, and links cannot make root write to
// another file. Method: root works in directories of other users. internal/cli has the tests that run processes as those users.

// volumeOf makes an empty directory with that owner, and the group aGroup.
func volumeOf(t *testing.T, user int, mode fs.FileMode) string {
	t.Helper()
	if os.Geteuid() != 0 {
		t.Skip("only root can give files away")
	}
	dir := volume(t, mode)
	require.NoError(t, os.Chown(dir, user, aGroup))
	return dir
}

type ownership struct {
	owners
	mode fs.FileMode
}

func ownershipOf(t *testing.T, path string) ownership {
	t.Helper()
	info, err := os.Lstat(path)
	require.NoError(t, err)
	of, _ := ownersOf(info)
	return ownership{of, info.Mode() &^ fs.ModeDir}
}

// useFully creates every kind of file in dir.
func useFully(t *testing.T, dir string) {
	t.Helper()
	o, a := Options{SegmentBytes: testSegment}, newApp()
	require.NoError(t, a.open(dir, o, nil))
	require.NoError(t, a.work(rand.New(rand.NewSource(1)), 17))
	require.NoError(t, a.log.Close())
	l, err := Salvage(dir, o, &Salvaging{Found: func(Damage) {}})
	require.NoError(t, err)
	require.NoError(t, l.Close())
}

func TestNewFilesFollowTheDirectory(t *testing.T) {
	const setgid = fs.ModeSetgid
	for _, c := range []struct{ dir, file, inside, top fs.FileMode }{
		{0o700, 0o600, 0o700, 0o700},
		{0o755, 0o600, 0o700, 0o700},
		{0o750, 0o640, 0o750, 0o700},
		{0o770, 0o660, 0o770, 0o770},
		{0o775, 0o660, 0o770, 0o700},
		{0o775 | setgid, 0o660, 0o770 | setgid, 0o770 | setgid},
		{0o777 | fs.ModeSticky, 0o600, 0o700, 0o700},
	} {
		dir, theirs := volumeOf(t, aUser, c.dir), owners{aUser, aGroup}
		useFully(t, dir)
		require.NoError(t, filepath.WalkDir(dir, func(path string, entry fs.DirEntry, err error) error {
			want := ownership{theirs, c.file}
			if entry.IsDir() {
				want.mode = c.inside
			}
			if path != dir {
				require.Equal(t, want, ownershipOf(t, path), "%s in %v", path, c.dir)
			}
			return err
		}))
		require.DirExists(t, filepath.Join(dir, keptPrefix+"1"))

		require.NoError(t, makeDir(OS, filepath.Join(dir, "a", "b")))
		require.Equal(t, ownership{theirs, c.top}, ownershipOf(t, filepath.Join(dir, "a", "b")), c.dir)
		require.ErrorIs(t, OS.Mkdir(filepath.Join(dir, "a")), fs.ErrExist)
	}
}

// A user who cannot give a file the directory's group must not open it to the user's own group instead.
func TestOtherGroupGetsNoAccess(t *testing.T) {
	name := filepath.Join(volumeOf(t, 0, 0o777), "file")
	require.NoError(t, asUser(t, aUser, aGroup+1, func() error {
		f, err := OS.Create(name)
		if err != nil {
			return err
		}
		return f.Close()
	}))
	require.Equal(t, ownership{owners{aUser, aGroup + 1}, 0o600}, ownershipOf(t, name))
}

// Anybody can put a FORMAT into /tmp. That must not make them the owner of a backup that root writes there.
func TestOnlyALogFollowsFormat(t *testing.T) {
	dir := volumeOf(t, 0, 0o777|fs.ModeSticky)
	require.NoError(t, os.WriteFile(filepath.Join(dir, formatName), nil, 0o600))
	require.NoError(t, os.Chown(filepath.Join(dir, formatName), aUser, aGroup))
	f, err := OS.Create(filepath.Join(dir, "backup"))
	require.NoError(t, err)
	require.NoError(t, f.Close())
	require.Zero(t, ownershipOf(t, filepath.Join(dir, "backup")).user)
}

// The kernel reports each change of an owner or a mode, with the name that the file has then. A crash can leave no other files.
func TestFilesGetTheirOwnerBeforeTheirName(t *testing.T) {
	dir := volumeOf(t, aUser, 0o700)
	watch, err := syscall.InotifyInit1(syscall.IN_NONBLOCK | syscall.IN_CLOEXEC)
	require.NoError(t, err)
	defer syscall.Close(watch)
	_, err = syscall.InotifyAddWatch(watch, dir, syscall.IN_ATTRIB)
	require.NoError(t, err)
	useFully(t, dir)
	events := make([]byte, 1<<20)
	n, err := syscall.Read(watch, events)
	require.NoError(t, err, "no owner was set")
	for events = events[:n]; len(events) > 0; {
		end := syscall.SizeofInotifyEvent + int(binary.NativeEndian.Uint32(events[12:]))
		name := string(events[syscall.SizeofInotifyEvent:end])
		require.True(t, strings.HasPrefix(name, unfinishedPrefix), "%q", name)
		events = events[end:]
	}
}

func TestUnfinishedFilesAreRemoved(t *testing.T) {
	dir := volumeOf(t, aUser, 0o700)
	file, folder := filepath.Join(dir, unfinishedPrefix+"1-1"), filepath.Join(dir, unfinishedPrefix+"1-2")
	for range 2 { // in a new directory, and in one with a log
		require.NoError(t, os.WriteFile(file, nil, 0o600))
		require.NoError(t, os.Mkdir(folder, 0o700))
		require.NoError(t, asUser(t, aUser, aGroup, func() error {
			l, err := Open(dir, Options{SegmentBytes: testSegment})
			if err != nil {
				return err
			}
			return l.Close()
		}))
		require.NoFileExists(t, file)
		require.NoDirExists(t, folder)
	}
}

func TestLinksLeadRootToNoOtherFile(t *testing.T) {
	for kind, link := range map[string]func(string, string) error{"hard": os.Link, "symbolic": os.Symlink} {
		for _, name := range []string{lockName, formatName + tempSuffix, "0000000000000001.log", "0000000000000002.log", reserveName} {
			dir, other := volumeOf(t, aUser, 0o700), filepath.Join(volume(t, 0o700), "other")
			o := Options{SegmentBytes: testSegment}
			if name == reserveName || strings.HasSuffix(name, "2.log") {
				l, err := Open(dir, o)
				require.NoError(t, err)
				require.NoError(t, l.Close())
			}
			text := strings.Repeat("x", testSegment) // the size of a spare segment
			require.NoError(t, os.WriteFile(other, []byte(text), 0o400))
			before := ownershipOf(t, other)
			require.NoError(t, link(other, filepath.Join(dir, name)))
			if a := newApp(); a.open(dir, o, nil) == nil {
				require.NoError(t, a.work(rand.New(rand.NewSource(1)), 17))
				require.NoError(t, a.log.Close())
			}
			after, err := os.ReadFile(other)
			require.NoError(t, err)
			require.True(t, text == string(after), "it was changed through a %s link %s", kind, name)
			require.Equal(t, before, ownershipOf(t, other), "%s link %s", kind, name)
		}
	}
}
