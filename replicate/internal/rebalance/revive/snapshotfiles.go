package revive

import (
	"cmp"
	"fmt"
	"os"
	"path/filepath"
	"strings"

	"github.com/lni/dragonboat/v4/raftio"
	pb "github.com/lni/dragonboat/v4/raftpb"

	"github.com/boursemq/bourse/replicate/internal/datadir"
)

// linkSnapshot makes the files of a snapshot appear in the folder of another replica too, durably, and returns the snapshot with those
// paths. Dragonboat keeps a snapshot in snapshot-GROUP-REPLICA/snapshot-INDEX, and reads it from nowhere else.
func linkSnapshot(s pb.Snapshot, old raftio.NodeInfo, replica uint64) (pb.Snapshot, error) {
	return linkSnapshotBelow(s, old, replica, func(path string) string { return path })
}

// linkSnapshotBelow is linkSnapshot for another directory. moved says where a folder of the old one is in it.
func linkSnapshotBelow(s pb.Snapshot, old raftio.NodeInfo, replica uint64, moved func(string) string) (pb.Snapshot, error) {
	if s.Index == 0 {
		return s, nil
	}
	from := filepath.Dir(s.Filepath)
	folder := filepath.Dir(from)
	// After a demotion the folder has the name of an earlier id than the present one.
	if want := fmt.Sprintf("snapshot-%d-", old.ShardID); !strings.HasPrefix(filepath.Base(folder), want) {
		return s, fmt.Errorf("the snapshot %s is not in a folder %s*", s.Filepath, want)
	}
	part := moved(filepath.Dir(folder))
	to := filepath.Join(part, folderName(old.ShardID, replica), filepath.Base(from))
	if err := os.RemoveAll(filepath.Dir(to)); err != nil { // a crash may have left a part of it
		return s, err
	}
	if err := linkFolder(from, to); err != nil {
		return s, err
	}
	s.Filepath = filepath.Join(to, filepath.Base(s.Filepath))
	for _, f := range s.Files {
		f.Filepath = filepath.Join(to, filepath.Base(f.Filepath))
	}
	for _, dir := range []string{to, filepath.Dir(to), part, filepath.Dir(part)} {
		if err := datadir.SyncDir(dir); err != nil {
			return s, err
		}
	}
	return s, nil
}

func folderName(groupID, replica uint64) string {
	return fmt.Sprintf("snapshot-%d-%d", groupID, replica)
}

// linkFolder links the files of a folder into a new one. It copies them on a file system without hard links.
func linkFolder(from, to string) error {
	entries, err := os.ReadDir(from)
	if err != nil {
		return err
	}
	if err := datadir.DragonboatFS.MkdirAll(to, 0o750); err != nil {
		return err
	}
	for _, e := range entries {
		source, target := filepath.Join(from, e.Name()), filepath.Join(to, e.Name())
		if os.Link(source, target) == nil {
			continue
		}
		if err := copyFile(source, target); err != nil {
			return err
		}
	}
	return nil
}

func copyFile(source, target string) error {
	in, err := os.Open(source)
	if err != nil {
		return err
	}
	defer func() { _ = in.Close() }() // it was only read
	out, err := datadir.DragonboatFS.Create(target)
	if err != nil {
		return err
	}
	_, err = in.WriteTo(out)
	if err == nil {
		err = out.Sync()
	}
	return cmp.Or(err, out.Close())
}
