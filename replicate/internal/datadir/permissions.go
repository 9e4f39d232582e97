package datadir

import (
	"errors"
	"io/fs"
	"path/filepath"

	"github.com/boursemq/bourse/storage"
)

// Files and folders in the directory of a node are created through package storage, so that they follow the directory's owner and group
// access, as those of the log do. Otherwise a node that root has started or replaced once would not start for the service's user.

// InDir calls f with the directory that contains name.
func InDir[T any](name string, f func(storage.Root) (T, error)) (result T, _ error) {
	root, err := disk.OpenRoot(filepath.Dir(name))
	if err != nil {
		return result, err
	}
	defer func() { _ = root.Close() }() // files that were opened through it stay open
	return f(root)
}

// CreateOwned creates an empty file, in place of an existing one.
func CreateOwned(name string) (storage.File, error) {
	return InDir(name, func(root storage.Root) (storage.File, error) { return root.Create(name) })
}

// MkdirAll creates a folder in the directory of a node, and the missing folders above it.
func MkdirAll(dir string) error {
	return withParents(dir, func(dir string) error {
		_, err := InDir(dir, func(root storage.Root) (struct{}, error) { return struct{}{}, root.Mkdir(dir) })
		return err
	})
}

// MkdirNode creates the directory of a node, and the missing directories above it.
func MkdirNode(dir string) error { return withParents(dir, disk.Mkdir) }

func withParents(dir string, mkdir func(string) error) error {
	dir = filepath.Clean(dir)
	if Exists(dir) || filepath.Dir(dir) == dir {
		return nil
	}
	if err := withParents(filepath.Dir(dir), mkdir); err != nil {
		return err
	}
	if err := mkdir(dir); !errors.Is(err, fs.ErrExist) {
		return err
	}
	return nil
}
