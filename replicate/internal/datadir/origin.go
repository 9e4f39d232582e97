package datadir

import (
	"encoding/json"
	"errors"
	"io/fs"
	"os"
	"path/filepath"
)

// Origin says that Import, Restore or Recover has filled a directory, and has the settings that the call was given.
type Origin struct {
	RestoreID string `json:",omitempty"`
	Replicas  int    `json:",omitempty"`
	Name      string `json:",omitempty"`
	Zone      string `json:",omitempty"`
}

// Write replaces OriginFile in a directory, atomically and durably.
func (o Origin) Write(dir string) error { return writeJSON(filepath.Join(dir, OriginFile), o) }

// ReadOrigin reads OriginFile. The result is nil if the directory has none.
func ReadOrigin(dir string) (*Origin, error) { return readJSON[Origin](dir, OriginFile) }

// Yielded says that the data of a directory must not serve, because another cluster has the same jobs.
type Yielded struct {
	To      uint64 // the id of that cluster
	Address string // of one of its nodes; "": unknown
	// Unused says that the directory was filled for a Config.RestoreID whose cluster exists already. Its data has never served.
	Unused bool `json:",omitempty"`
}

// Write replaces YieldedFile in a directory, atomically and durably.
func (y Yielded) Write(dir string) error { return writeJSON(filepath.Join(dir, YieldedFile), y) }

// ReadYielded reads YieldedFile. The result is nil if the directory has none.
func ReadYielded(dir string) (*Yielded, error) { return readJSON[Yielded](dir, YieldedFile) }

// RemoveYielded deletes YieldedFile durably.
func RemoveYielded(dir string) error {
	return Remove(filepath.Join(dir, YieldedFile))
}

func writeJSON(path string, value any) error {
	body, _ := json.Marshal(value) // it has only strings and numbers
	_ = disk.Remove(path + ".tmp") // left by a crash
	return ReplaceFile(path, withChecksum(body))
}

func readJSON[T any](dir, name string) (*T, error) {
	b, err := os.ReadFile(filepath.Join(dir, name))
	if errors.Is(err, fs.ErrNotExist) {
		return nil, nil
	}
	if err != nil {
		return nil, StoreError(err)
	}
	value := new(T)
	if body, ok := withoutChecksum(b); !ok || json.Unmarshal(body, value) != nil {
		return nil, Unusable(dir, "its file "+name+" is corrupt")
	}
	return value, nil
}
