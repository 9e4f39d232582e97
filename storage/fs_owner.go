package storage

import (
	"cmp"
	"errors"
	"fmt"
	"io/fs"
	"os"
	"path/filepath"
	"slices"
	"sync/atomic"
	"syscall"
)

// Ownership and modes of new files and directories. They are inherited from the parent directory, regardless of the umask. So a command
// that root runs does not lock the service out, and the members of a group can take turns.
//
// Where ownership or group access must be set, a file is created under a temporary name and renamed afterwards. A crash therefore never
// leaves one of the log's file names on a file that the service cannot open. It also means that chown and chmod are applied only to the
// descriptor of a newly created file, and that a link under the final name is replaced, not followed.

// unfinishedPrefix begins the temporary names. Open removes such files, and they do not count as data.
const unfinishedPrefix = ".bourse-new-"

var unfinishedCount atomic.Uint64

// owners are the user and the group of a file.
type owners struct{ user, group int }

// access is the ownership and group access of new files.
type access struct {
	owners
	shared fs.FileMode // the group's permissions on a new directory, and its setgid bit; a file gets the read and write bits
}

// accessIn returns the access for new files in dir. ok is false if there is nothing to inherit and no other user to guard against: only
// this user can write to dir and its group gets no access, or the system has no file owners.
func accessIn(dir fs.FileInfo) (a access, ok bool) {
	a.owners, ok = ownersOf(dir)
	if !ok {
		return a, false
	}
	switch mode := dir.Mode(); {
	case mode&fs.ModeSticky != 0 && mode&0o002 != 0: // Like /tmp, it is shared by users who do not trust each other.
	case mode&0o030 == 0o030:
		a.shared = 0o070 | mode&fs.ModeSetgid
	case mode&0o050 == 0o050 && mode&0o004 == 0: // 0755 is the default of mkdir, and says nothing about the group.
		a.shared = 0o050 | mode&fs.ModeSetgid
	}
	return a, a.user != os.Geteuid() || a.shared != 0 || dir.Mode()&0o022 != 0
}

// apply sets the owners and the mode of the new file f, as far as this user may, and makes them durable. private is the mode without the
// group's bits. The file's group gets access only if it is the directory's group.
func (a access) apply(f *os.File, private fs.FileMode) error {
	info, err := f.Stat()
	if err != nil {
		return err
	}
	had, _ := ownersOf(info)
	mode := private | a.shared&(private>>3)
	if info.IsDir() {
		mode |= a.shared & fs.ModeSetgid
	}
	if had.group != a.group {
		if err := f.Chown(-1, a.group); isRefused(err) {
			mode = private
		} else if err != nil {
			return err
		}
	}
	if err := restrict(f.Chmod, mode); err != nil {
		return err
	}
	if had.user != a.user { // This comes last, since a process may be allowed to give a file away but not to change it afterwards.
		if err := f.Chown(a.user, -1); err != nil && !isRefused(err) {
			return err
		}
	}
	if info.IsDir() {
		return syncOpenDir(f)
	}
	return f.Sync() // fdatasync might not write the owner.
}

// access calls accessIn for the current state of the directory.
func (r *osRoot) access() (a access, ok bool, _ error) {
	dir, err := r.self.Stat()
	if err != nil {
		return a, false, pathError(err, r.dir)
	}
	a, ok = accessIn(dir)
	if ok && r.ofLog && (a.user == 0 || dir.Mode()&0o002 != 0) {
		// If a volume is world-writable, or root shares it through an ACL, its owner is not the user of the log. The owner of FORMAT is.
		if format, err := r.root.Lstat(formatName); err == nil && format.Mode().IsRegular() {
			creator, _ := ownersOf(format)
			a.user = creator.user
		}
	}
	return a, ok, nil
}

// createUnderTempName calls create with a temporary name in the directory of name, and returns that name.
func createUnderTempName(name string, create func(temp string) error) (string, error) {
	for {
		temp := filepath.Join(filepath.Dir(name), fmt.Sprintf("%s%d-%d", unfinishedPrefix, os.Getpid(), unfinishedCount.Add(1)))
		if err := create(temp); !errors.Is(err, fs.ErrExist) {
			return temp, err
		}
	}
}

// createAs creates an empty file with access a, and calls place to give it the name path.
func (r *osRoot) createAs(a access, path string, place func(temp, name string) error) error {
	var f *os.File
	temp, err := createUnderTempName(r.name(path), func(temp string) (err error) {
		f, err = r.root.OpenFile(temp, os.O_RDWR|os.O_CREATE|os.O_EXCL, 0o600)
		return err
	})
	if err != nil {
		return explainPermission(pathError(err, path))
	}
	err = cmp.Or(a.apply(f, 0o600), f.Close())
	if err == nil {
		err = place(temp, r.name(path))
	}
	_ = r.root.Remove(temp) // After a rename it no longer exists.
	return pathError(err, path)
}

// createLock creates the lock file with access a, unless it exists. It must not replace one that another process has just locked.
func (r *osRoot) createLock(a access, path string) error {
	if _, err := r.root.Lstat(r.name(path)); !errors.Is(err, fs.ErrNotExist) {
		return nil
	}
	return r.createAs(a, path, func(temp, name string) error {
		// ErrNotExist means that another process holds the lock and has removed the temporary file.
		if err := r.root.Link(temp, name); err == nil || errors.Is(err, fs.ErrExist) || errors.Is(err, fs.ErrNotExist) {
			return nil
		}
		f, err := r.root.OpenFile(name, os.O_RDWR|os.O_CREATE|os.O_EXCL, 0o600) // The file system has no hard links.
		if errors.Is(err, fs.ErrExist) {
			return nil
		} else if err != nil {
			return err
		}
		return cmp.Or(a.apply(f, 0o600), f.Close())
	})
}

// mkdirAs creates a directory with access a.
func (r *osRoot) mkdirAs(a access, path string) error {
	name := r.name(path)
	if _, err := r.root.Lstat(name); err == nil {
		return &fs.PathError{Op: "mkdir", Path: path, Err: syscall.EEXIST}
	}
	temp, err := createUnderTempName(name, func(temp string) error { return r.root.Mkdir(temp, 0o700) })
	if err != nil {
		return explainPermission(pathError(err, path))
	}
	err = r.applyToDir(a, temp)
	if err == nil {
		err = r.root.Rename(temp, name) // This fails with fs.ErrExist if another process was faster.
	}
	if err != nil {
		_ = r.root.Remove(temp)
		if _, failed := r.root.Lstat(name); failed == nil { // The faster process may also have removed temp.
			return &fs.PathError{Op: "mkdir", Path: path, Err: syscall.EEXIST}
		}
	}
	return pathError(err, path)
}

// applyToDir calls a.apply for a newly created directory. Mkdir returns no descriptor, so applyToDir checks that the name still refers to
// an empty directory, and not to a link.
func (r *osRoot) applyToDir(a access, name string) error {
	f, err := r.root.Open(name)
	if errors.Is(err, fs.ErrPermission) && r.root.Chmod(name, 0o700) == nil { // The umask has removed the owner's own permissions.
		f, err = r.root.Open(name)
	}
	if err != nil {
		return err
	}
	defer func() { _ = f.Close() }()
	info, err := r.statIfStillNamed(f, name)
	if err != nil {
		return err
	}
	if names, _ := f.Readdirnames(1); !info.IsDir() || len(names) > 0 {
		return &fs.PathError{Op: "mkdir", Path: name, Err: errReplaced}
	}
	return a.apply(f, 0o700)
}

var (
	errReplaced = errors.New("it was replaced while it was being opened")
	errLinked   = fmt.Errorf("%w: the file has several hard links, and other users can write to its directory, so root does not write "+
		"to it; run as the owner of the directory, or replace the file with a copy", fs.ErrPermission)
)

// statIfStillNamed returns the FileInfo of f. It fails unless name refers directly to f.
func (r *osRoot) statIfStillNamed(f *os.File, name string) (fs.FileInfo, error) {
	opened, err := f.Stat()
	if err != nil {
		return nil, err
	}
	named, err := r.root.Lstat(name)
	if err == nil && !os.SameFile(opened, named) {
		err = &fs.PathError{Op: "open", Path: name, Err: errReplaced}
	}
	return named, err
}

// openToWrite opens an existing file for reading and writing. Another user who can write to the directory could put a hard link to any
// file there, so root refuses a file that has a second name.
func (r *osRoot) openToWrite(path string) (*os.File, error) {
	f, err := r.openFile(path, os.O_RDWR)
	if err != nil || os.Geteuid() != 0 {
		return f, err
	}
	info, err := r.statIfStillNamed(f, r.name(path))
	if err == nil && linksOf(info) > 1 {
		var dir fs.FileInfo
		dir, err = r.self.Stat()
		if err == nil {
			if of, _ := ownersOf(dir); of.user != 0 || dir.Mode()&0o022 != 0 {
				err = &fs.PathError{Op: "open", Path: path, Err: errLinked}
			}
		}
	}
	if err != nil {
		_ = f.Close()
		return nil, pathError(err, path)
	}
	return f, nil
}

// openParentToInherit opens the parent directory of name, if accessIn finds that a new file needs special handling there. Otherwise it
// returns nil, and name can be used as a plain path.
func openParentToInherit(name string) (*osRoot, error) {
	dir := filepath.Dir(filepath.Clean(name))
	if info, err := os.Stat(dir); err == nil && info.IsDir() {
		if _, ok := accessIn(info); ok {
			return openRoot(dir)
		}
	}
	return nil, nil
}

// mkdirTop creates the directory of a log, or a parent of it. The directory above was not necessarily set up for a log, so its group access
// is passed on only if it is clearly meant for sharing: group-writable, and either setgid or closed to others.
func (r *osRoot) mkdirTop(path string) error {
	above, err := r.self.Stat()
	if err != nil {
		return pathError(err, path)
	}
	a, _ := accessIn(above)
	if mode := above.Mode(); mode&0o020 == 0 || mode&fs.ModeSetgid == 0 && mode&0o007 != 0 {
		a.shared = 0
	}
	return r.mkdirAs(a, path)
}

// isMember reports whether this process is a member of the group.
func isMember(group int) bool {
	groups, _ := os.Getgroups() // After an error, only the primary group is known.
	return os.Getegid() == group || slices.Contains(groups, group)
}

// explainPermission adds the cause and a remedy to an error that says that this user may not open or create a file or directory.
func explainPermission(err error) error {
	p, ok := errors.AsType[*fs.PathError](err)
	if !ok || !errors.Is(p.Err, syscall.EACCES) {
		return err
	}
	path, failed := filepath.Abs(p.Path)
	if failed != nil {
		return err
	}
	info, failed := os.Stat(path)
	for failed != nil && filepath.Dir(path) != path { // The file does not exist, or a parent directory denies access.
		path = filepath.Dir(path)
		info, failed = os.Stat(path)
	}
	if failed != nil {
		return err
	}
	of, ok := ownersOf(info)
	if !ok {
		return err
	}
	remedy := fmt.Sprintf("run as user %d, or give the data directory to user %d (chown -R) or to one of its groups "+
		"(chgrp -R, chmod -R g+rwX)", of.user, os.Geteuid())
	if of.user == os.Geteuid() {
		remedy = "give the owner access (chmod -R u+rwX)"
	} else if dir, failed := os.Stat(filepath.Dir(path)); failed == nil && !info.IsDir() {
		switch a, _ := accessIn(dir); {
		case a.shared&0o020 != 0 && isMember(a.group):
			remedy = fmt.Sprintf("to share the files with the directory's group, run as root: chgrp -R %d %[2]q && chmod -R g+rwX %[2]q",
				a.group, filepath.Dir(path))
		case a.user == os.Geteuid() && of.user != a.user:
			remedy = fmt.Sprintf("to return the files to the directory's owner, run as root: chown -R %d:%d %q",
				a.user, a.group, filepath.Dir(path))
		}
	}
	return &fs.PathError{Op: p.Op, Path: p.Path, Err: fmt.Errorf("%w: %s belongs to user %d and group %d with mode %04o, and this process "+
		"runs as user %d; %s", p.Err, path, of.user, of.group, info.Mode().Perm(), os.Geteuid(), remedy)}
}
