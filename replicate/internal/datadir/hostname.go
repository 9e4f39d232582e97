package datadir

import (
	"bytes"
	"cmp"
	"crypto/md5"
	"errors"
	"fmt"
	"io"
	"io/fs"
	"os"
	"path/filepath"
	"slices"
	"strings"

	pb "github.com/lni/dragonboat/v4/raftpb"

	"github.com/boursemq/bourse"
	"github.com/boursemq/bourse/replicate/internal/legacy"
	"github.com/boursemq/bourse/storage"
)

// Dragonboat binds a directory to the host name twice: it keeps its data in Dir/<host>/<deployment id>, and notes the name in
// dragonboat.ds. A container gets a new name whenever it is created again.

// CouldBeHost reports whether name can be the name of a host. The names that file systems and file managers create,
// such as lost+found and .Trash-1000, cannot.
func CouldBeHost(name string) bool {
	return !strings.HasPrefix(name, ".") && !strings.ContainsAny(name, "+ $@#")
}

// Adopt binds a node's directory to the present host name and to the present path. It changes nothing in a directory that another
// process has open. The caller has claimed dir, and holds no lock on a file in it.
func Adopt(dir string) error {
	host, err := os.Hostname()
	if err != nil {
		return StoreError(err)
	}
	return AdoptAs(dir, host, func(step func() error) error { return step() })
}

// AdoptAs is Adopt for a given host name, and passes each change to run. Each change is atomic, and is derived from what the directory
// holds. So after a crash between two changes the next start does the rest, whatever its host name.
func AdoptAs(dir, host string, run func(step func() error) error) error {
	if steps, err := AdoptionSteps(dir, host); len(steps) == 0 && err == nil {
		return nil
	}
	unlock, err := lockNodeDir(dir) // even after an error, which a running node may have caused
	if err != nil {
		return err
	}
	defer unlock()
	steps, err := AdoptionSteps(dir, host)
	if err != nil {
		return err
	}
	for _, step := range steps {
		if err := run(step); err != nil {
			return StoreError(fmt.Errorf("adopt the directory for host %q: %w", host, err))
		}
	}
	return nil
}

// lockNodeDir takes the locks of Dragonboat and of the log, as far as they exist. A starting node takes them one after the other.
func lockNodeDir(dir string) (unlock func(), _ error) {
	if err := CheckLinks(dir); err != nil {
		return nil, StoreError(err)
	}
	var held []io.Closer
	unlock = func() {
		for _, lock := range held {
			_ = lock.Close()
		}
	}
	if Exists(dir, DragonboatLock) {
		lock, err := LockDragonboat(filepath.Join(dir, DragonboatLock))
		if err != nil {
			return nil, StartError(err)
		}
		held = append(held, lock)
	}
	if Exists(dir, LogFolder, DragonboatLock) || Exists(dir, LogFolder, LogFormatFile) {
		lock, err := storage.OS.Lock(filepath.Join(dir, LogFolder, DragonboatLock))
		if err != nil {
			unlock()
			return nil, StoreError(err)
		}
		held = append(held, lock)
	}
	return unlock, nil
}

// AdoptionSteps returns the changes that bind a directory to a host name and to its present path, in their order.
func AdoptionSteps(dir, host string) (steps []func() error, _ error) {
	folder, empty, err := HostFolders(dir, host)
	if err != nil {
		return nil, err
	}
	status, err := ReadDragonboatFile(dir)
	if err != nil && !errors.Is(err, ErrCorrupt) { // see CheckDragonboatFiles
		return nil, err
	}
	for _, name := range empty {
		steps = append(steps, func() error { return Remove(filepath.Join(dir, name)) })
	}
	from, to := filepath.Join(dir, cmp.Or(folder, host)), filepath.Join(dir, host)
	if from != to && !SameFile(from, to) { // they are the same in a file system that ignores case
		steps = append(steps, func() error { return Rename(from, to) })
	}
	if status.Hostname != "" && strings.TrimSpace(status.Hostname) != host {
		steps = append(steps, func() error { return renameHost(dir, status, host) })
	}
	for _, deployment := range Deployments(from) {
		if home := filepath.Join(to, deployment); legacy.HasStalePaths(filepath.Join(from, deployment), home) {
			steps = append(steps, func() error { return legacy.CorrectPaths(home) })
		}
	}
	return steps, nil
}

// HostFolders returns the folder with Dragonboat's data, if there is one, and the host folders without files. Dragonboat creates such a
// folder even in a start that it then refuses.
func HostFolders(dir, host string) (folder string, empty []string, _ error) {
	entries, err := os.ReadDir(dir)
	if err != nil && !errors.Is(err, fs.ErrNotExist) {
		return "", nil, StoreError(err)
	}
	for _, e := range entries {
		name, path := e.Name(), filepath.Join(dir, e.Name())
		switch own := SameFile(path, filepath.Join(dir, host)); {
		case !own && !CouldBeHost(name):
		case len(Deployments(path)) == 0:
			if e.IsDir() && !HasFiles(path) && own {
				empty = append(empty, name)
			} else if e.IsDir() && !own && HasFiles(path) {
				return "", nil, fmt.Errorf("%w: the folder %q in it is not part of a node's data; move the folder elsewhere, "+
					"or set Dir to a directory of its own", bourse.ErrForeignDir, name)
			}
		case !HasFiles(path):
			empty = append(empty, name)
		case folder != "":
			return "", nil, fmt.Errorf("%w: it has data of two hosts, in the folders %q and %q; move the one that is not this node's "+
				"elsewhere", bourse.ErrForeignDir, folder, name)
		default:
			folder = name
		}
	}
	if folder == "" && len(empty) > 0 { // a node that has no snapshot yet
		i := max(slices.Index(empty, host), 0)
		return empty[i], slices.Delete(slices.Clone(empty), i, i+1), nil
	}
	return folder, empty, nil
}

// Deployments returns the folders in a host's folder, which are named by a number of 20 digits.
func Deployments(folder string) (names []string) {
	entries, _ := os.ReadDir(folder) // what cannot be listed has none
	for _, e := range entries {
		if e.IsDir() && len(e.Name()) == 20 && strings.Trim(e.Name(), "0123456789") == "" {
			names = append(names, e.Name())
		}
	}
	return names
}

// HasFiles reports whether anything but folders may be below path.
func HasFiles(path string) bool {
	return filepath.WalkDir(path, func(_ string, e fs.DirEntry, err error) error {
		if err == nil && !e.IsDir() {
			return fs.ErrExist
		}
		return err
	}) != nil
}

// CheckDragonboatFiles returns ErrCorrupt if one of the two files that identify the directory to Dragonboat is corrupt. Dragonboat would
// panic at each start.
func CheckDragonboatFiles(dir string) error {
	_, err := readSummed(filepath.Join(dir, DragonboatFile))
	_, idErr := readSummed(filepath.Join(dir, "NODEHOST.ID"))
	return cmp.Or(err, idErr)
}

// ReadDragonboatFile returns the zero value if Dragonboat has not written its file yet.
func ReadDragonboatFile(dir string) (status pb.RaftDataStatus, _ error) {
	b, err := readSummed(filepath.Join(dir, DragonboatFile))
	if err == nil {
		err = StoreError(status.Unmarshal(b))
	}
	return status, err
}

// readSummed returns the content of one of Dragonboat's small files, which begin with the last 8 bytes of the content's MD5 sum. A missing
// file has no content.
func readSummed(path string) ([]byte, error) {
	b, err := os.ReadFile(path)
	switch {
	case errors.Is(err, fs.ErrNotExist):
		return nil, nil
	case err != nil:
		return nil, StoreError(err)
	case len(b) < 8 || !bytes.Equal(b[:8], dragonboatSum(b[8:])):
		return nil, StoreError(&storage.CorruptError{File: path, Wanted: "a matching checksum", Found: "another"})
	}
	return b[8:], nil
}

func dragonboatSum(b []byte) []byte {
	sum := md5.Sum(b)
	return sum[8:]
}

// renameHost changes the host name in Dragonboat's file, and keeps the other fields, which Dragonboat goes on checking.
func renameHost(dir string, status pb.RaftDataStatus, host string) error {
	path, temp, was := filepath.Join(dir, DragonboatFile), filepath.Join(dir, DragonboatFile+".tmp"), status.Hostname
	status.Hostname = host
	if WriteDragonboatFile(temp, &status) == nil {
		return Rename(temp, path)
	}
	// A full disk must not keep the node from starting, and one write in place needs no space. Dragonboat ignores spaces behind the name,
	// so the file need not shrink in a second step. Only a power cut could tear that write, and the checksum would show it.
	_ = disk.Remove(temp)
	status.Hostname = fmt.Sprintf("%-*s", len(was), host)
	return writeFile(openFile, path, encodeDragonboatFile(&status))
}

// WriteDragonboatFile writes a file in the format of DragonboatFile.
func WriteDragonboatFile(path string, status *pb.RaftDataStatus) error {
	return writeFile(createFile, path, encodeDragonboatFile(status))
}

func encodeDragonboatFile(status *pb.RaftDataStatus) []byte {
	b := pb.MustMarshal(status)
	return append(dragonboatSum(b), b...)
}
