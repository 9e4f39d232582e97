//go:build unix

package remote

import (
	"errors"
	"io/fs"
	"os"
	"syscall"
)

// grantLikeLock gives the socket the owner and mode of the directory's lock file, so that it admits exactly those users who could open the
// directory themselves. A command that root runs therefore does not lock the service out.
func grantLikeLock(root *os.Root) error {
	lock, err := root.Lstat(lockName)
	if errors.Is(err, fs.ErrNotExist) { // it was deleted along with the socket
		lock, err = root.Lstat("FORMAT")
	}
	if err != nil {
		return err
	}
	if owner, ok := lock.Sys().(*syscall.Stat_t); ok {
		user := -1
		if os.Geteuid() == 0 {
			user = int(owner.Uid)
		}
		if err := root.Lchown(socketName, user, int(owner.Gid)); errors.Is(err, fs.ErrPermission) {
			return root.Chmod(socketName, 0o600) // the group's rights must not go to another group
		} else if err != nil {
			return err
		}
	}
	return root.Chmod(socketName, lock.Mode().Perm())
}
