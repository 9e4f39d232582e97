package datadir

import (
	"errors"
	"io/fs"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"testing"

	pb "github.com/lni/dragonboat/v4/raftpb"
	"github.com/stretchr/testify/require"

	"github.com/boursemq/bourse/replicate/internal/identity"
	"github.com/boursemq/bourse/replicate/internal/membership"
	"github.com/boursemq/bourse/replicate/internal/raftlog"
	"github.com/boursemq/bourse/storage"
)

// Goal: after a power cut at any step, the next start finds a node's files as they were before a change or as they are after it, and a
// change that has returned is never undone. Method: a recordingDisk lists what the cut may leave, and each of these images is built and
// started. storage.MemFS cannot do that, since it moves neither folders nor files between folders. The log has power-cut tests of its own.

func TestPowerCutAtEachStep(t *testing.T) {
	addresses := map[uint64]string{1: membership.NameOf(1), 2: membership.NameOf(2), 3: membership.NameOf(3)}
	placed := Members{Node: 4, Table: membership.First(9, addresses, addresses, 3)}
	placed.Table.Replicas = 3
	errCommit := errors.New("the commit has failed")

	// The steps of a rejoin and of a start, as package bootstrap takes them.
	renew := func(dir string, result error) error {
		log := raftlog.Options{Storage: storage.Options{FS: new(storage.MemFS), SegmentBytes: 1 << 20}}
		return Renew(dir, RejoinFolder, Owner{Node: 4}, log, func() error {
			return errors.Join(ReplaceFile(filepath.Join(dir, LogFolder, "new"), nil), result)
		})
	}
	rejoin := func(dir string) error {
		if !Exists(dir, DamagedFile) {
			return nil
		}
		if !RenewInterrupted(dir) {
			if err := VacateRejoinFolder(dir); err != nil {
				return err
			}
		}
		return renew(dir, nil)
	}
	discard := func(dir string) error {
		if !Exists(dir, MembersFile) {
			return nil
		}
		return Discard(dir)
	}
	adopt := func(dir string) error { return AdoptAs(dir, "other", func(step func() error) error { return step() }) }
	setAside := func(dir string) error {
		_, err := SetAside(dir, "r1")
		return err
	}
	markCorrupt := func(dir string) error { return MarkDamaged(dir, "corrupt") }
	interruptRejoin := func(dir string) error {
		if err := VacateRejoinFolder(dir); err != nil {
			return err
		}
		if err := renew(dir, errCommit); !errors.Is(err, errCommit) {
			return errors.Join(errors.New("not interrupted"), err)
		}
		return nil
	}
	writeIdentity := func(dir string) error {
		file := NewIdentityStore(dir)
		defer file.Close()
		return file.Write(identity.Record{Node: 4})
	}

	type steps = []func(dir string) error
	for _, c := range []struct {
		name          string
		setUp         steps
		change, start func(dir string) error
	}{
		{name: "identity", change: writeIdentity},
		{name: "members", change: placed.Write},
		{name: "addresses", change: Addresses{RaftAddresses: addresses}.Write},
		{name: "features", change: func(dir string) error { return WriteFeatures(dir, []string{"new"}) }},
		{name: "origin", change: Origin{RestoreID: "r1"}.Write},
		{name: "yield", change: Yielded{To: 7}.Write},
		{name: "end of a yield", setUp: steps{Yielded{To: 7}.Write}, change: RemoveYielded},
		{name: "settlements", change: func(dir string) error { return WriteSettlements(dir, []byte("acks")) }},
		{name: "end of settlements", change: func(dir string) error { return WriteSettlements(dir, nil) }},
		{name: "new host name", change: adopt, start: adopt},
		{name: "rejoin", setUp: steps{markCorrupt}, change: rejoin, start: rejoin},
		{name: "rejoin, placed", setUp: steps{placed.Write, markCorrupt}, change: rejoin, start: rejoin},
		{name: "rejoin, second attempt", setUp: steps{interruptRejoin}, change: rejoin, start: rejoin},
		{name: "replace", setUp: steps{VacateRejoinFolder}, change: func(dir string) error { return renew(dir, nil) }, start: rejoin},
		{name: "discard", setUp: steps{writeIdentity}, change: discard, start: discard},
		{name: "discard, placed", setUp: steps{writeIdentity, placed.Write}, change: discard, start: discard},
		{name: "set aside", change: setAside, start: FinishSetAside},
		{
			name: "bring back", setUp: steps{setAside}, start: FinishSetAside,
			change: func(dir string) error { return BringBack(dir, filepath.Join(dir, BeforeFolder+"r1")) },
		},
	} {
		t.Run(c.name, func(t *testing.T) {
			first := t.TempDir()
			recordChanges(t, first)
			fillNodeDir(t, first)
			for _, step := range c.setUp {
				require.NoError(t, step(first))
			}
			dir := copyOf(t, first)
			record := recordChanges(t, dir)
			require.NoError(t, c.change(dir))
			before, after := filesIn(t, first), filesIn(t, dir)
			require.NotEqual(t, before, after)
			for _, op := range record.operations {
				require.Empty(t, op.unsynced, "%s is not durable when the change returns", op.name)
			}
			for _, image := range record.images {
				dir := copyOf(t, first)
				var kept []string
				for _, i := range image {
					_ = record.operations[i].apply(dir) // fails if it depends on an operation that was lost
					kept = append(kept, record.operations[i].name)
				}
				recordChanges(t, dir)
				if c.start != nil {
					require.NoError(t, c.start(dir), "after %q", kept)
				}
				if got := filesIn(t, dir); !slices.Equal(got, before) {
					require.Equal(t, after, got, "after %q", kept)
				}
			}
		})
	}
}

func fillNodeDir(t *testing.T, dir string) {
	for _, name := range []string{
		LogFolder + "/old", "host/00000000000000000009/snapshot", RejoinFolder + "/" + LogFolder + "/older", RestoredFile, SettlementsFile,
	} {
		path := filepath.Join(dir, name)
		require.NoError(t, MkdirAll(filepath.Dir(path)))
		require.NoError(t, os.WriteFile(path, []byte(name), 0o600))
	}
	require.NoError(t, WriteDragonboatFile(filepath.Join(dir, DragonboatFile), &pb.RaftDataStatus{Hostname: "host"}))
	require.NoError(t, WriteFeatures(dir, []string{"old"}))
	require.NoError(t, Members{Node: 4}.Write(dir))
}

func copyOf(t *testing.T, dir string) string {
	copied := t.TempDir()
	require.NoError(t, os.CopyFS(copied, os.DirFS(dir)))
	return copied
}

// filesIn returns the path and content of each file below dir, except for locks and temporary files.
func filesIn(t *testing.T, dir string) (files []string) {
	require.NoError(t, filepath.WalkDir(dir, func(path string, e fs.DirEntry, err error) error {
		if err != nil || e.IsDir() || e.Name() == DragonboatLock || strings.HasSuffix(path, ".tmp") {
			return err
		}
		content, err := os.ReadFile(path)
		files = append(files, path[len(dir):]+": "+string(content))
		return err
	}))
	return files
}

// recordingDisk changes a real directory, and records what a power cut may leave of it. An operation is atomic. Until it is fsynced it
// may be lost, whatever becomes of the others.
type recordingDisk struct {
	fileSystem
	dir        string
	operations []operation
	images     [][]int // each lists the operations that have survived a cut
}

type operation struct {
	name     string
	apply    func(dir string) error // repeats the operation in a copy of the directory
	unsynced []string               // the files and folders whose fsyncs it waits for
}

// recordChanges replaces disk until the test ends.
func recordChanges(t *testing.T, dir string) *recordingDisk {
	was := disk
	t.Cleanup(func() { disk = was })
	d := &recordingDisk{fileSystem: osDisk{storage.OS.(storage.Rooter)}, dir: dir}
	disk = d
	return d
}

// record notes an operation on path, and the images that a cut right after it adds.
func (d *recordingDisk) record(verb, path string, apply func(path string) error, unsynced ...string) {
	name := path[len(d.dir):]
	images := [][]int{nil}
	for i, op := range d.operations {
		var lost [][]int
		if len(op.unsynced) > 0 {
			lost = slices.Clone(images)
		}
		for k := range images {
			images[k] = append(slices.Clone(images[k]), i)
		}
		images = append(images, lost...)
	}
	for _, image := range images {
		d.images = append(d.images, append(image, len(d.operations)))
	}
	d.operations = append(d.operations, operation{verb + " " + name, func(dir string) error { return apply(dir + name) }, unsynced})
}

// SyncDir also serves for files.
func (d *recordingDisk) SyncDir(path string) error {
	for i := range d.operations {
		op := &d.operations[i]
		op.unsynced = slices.DeleteFunc(op.unsynced, func(p string) bool { return p == path })
	}
	return nil
}

func (d *recordingDisk) Rename(from, to string) error {
	if err := os.Rename(from, to); err != nil {
		return err
	}
	source, target := from[len(d.dir):], to[len(d.dir):]
	rename := func(path string) error {
		to := strings.TrimSuffix(path, source) + target
		if !Exists(filepath.Dir(to)) { // the cut has taken the folder away, with its content
			return os.RemoveAll(path)
		}
		return os.Rename(path, to)
	}
	d.record("rename", from, rename, filepath.Dir(from), filepath.Dir(to))
	return nil
}

func (d *recordingDisk) Remove(path string) error { return d.RemoveAll(path) }

func (d *recordingDisk) RemoveAll(path string) error {
	if Exists(path) {
		d.record("remove", path, os.RemoveAll, filepath.Dir(path))
	}
	return os.RemoveAll(path)
}

func (d *recordingDisk) OpenRoot(dir string) (storage.Root, error) {
	root, err := d.fileSystem.OpenRoot(dir)
	return recordingRoot{root, d}, err
}

type recordingRoot struct {
	storage.Root
	disk *recordingDisk
}

func (r recordingRoot) Mkdir(path string) error {
	r.disk.record("mkdir", path, func(path string) error { return os.Mkdir(path, 0o700) }, filepath.Dir(path))
	return r.Root.Mkdir(path)
}

func (r recordingRoot) Create(path string) (storage.File, error) {
	changed := filepath.Dir(path)
	if Exists(path) {
		changed = path
	}
	r.disk.record("create", path, func(path string) error { return os.WriteFile(path, nil, 0o600) }, changed)
	f, err := r.Root.Create(path)
	return recordingFile{f, r.disk, path}, err
}

type recordingFile struct {
	storage.File
	disk *recordingDisk
	path string
}

// WriteAt relies on small files being written in one piece.
func (f recordingFile) WriteAt(b []byte, at int64) (int, error) {
	content := slices.Clone(b)
	f.disk.record("write", f.path, func(path string) error {
		if !Exists(path) {
			return fs.ErrNotExist
		}
		return os.WriteFile(path, content, 0o600)
	}, f.path)
	return f.File.WriteAt(b, at)
}

func (f recordingFile) Sync() error { return f.disk.SyncDir(f.path) }
