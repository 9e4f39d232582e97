package buckettest

import (
	"fmt"
	"io/fs"
	"slices"
	"strings"
	"sync"
	"time"
)

// Store holds the objects. Its methods are not requests: they never fail, and are not counted. Nobody may change the data that they take or
// return.
type Store struct {
	mu      sync.Mutex // guards the fields below
	objects map[string][]byte
	changes []Change
}

// Change is the creation or the deletion of an object.
type Change struct {
	At   time.Time
	Name string
	Data []byte  // nil for a deletion
	By   *Bucket // the client that has created it, if any
}

func newStore() *Store { return &Store{objects: map[string][]byte{}} }

// Connect returns a further client, with a Rule and requests of its own.
func (s *Store) Connect() *Bucket { return &Bucket{Store: s} }

// Changes returns all changes so far, oldest first.
func (s *Store) Changes() []Change {
	s.mu.Lock()
	defer s.mu.Unlock()
	return slices.Clip(s.changes)
}

// After returns a client of a new store, which is as s was after its first n changes.
func (s *Store) After(n int) *Bucket {
	past := newStore()
	for _, c := range s.Changes()[:n] {
		past.applyLocked(c)
	}
	return past.Connect()
}

// Copy returns a client of a new store with the same objects.
func (s *Store) Copy() *Bucket { return s.After(len(s.Changes())) }

// Names returns the names with that prefix, in ascending order.
func (s *Store) Names(prefix string) []string {
	s.mu.Lock()
	defer s.mu.Unlock()
	var names []string
	for name := range s.objects {
		if strings.HasPrefix(name, prefix) {
			names = append(names, name)
		}
	}
	slices.Sort(names)
	return names
}

// Object returns the data of an object, or nil if it does not exist.
func (s *Store) Object(name string) []byte {
	s.mu.Lock()
	defer s.mu.Unlock()
	return s.objects[name]
}

// Put creates or replaces an object.
func (s *Store) Put(name string, data []byte) {
	_ = s.create(nil, name, append([]byte{}, data...), true)
}

// Remove deletes an object, if it exists.
func (s *Store) Remove(name string) {
	s.mu.Lock()
	defer s.mu.Unlock()
	if s.objects[name] != nil {
		s.applyLocked(Change{At: time.Now(), Name: name})
	}
}

func (s *Store) create(by *Bucket, name string, data []byte, overwrite bool) error {
	s.mu.Lock()
	defer s.mu.Unlock()
	if s.objects[name] != nil && !overwrite {
		return fmt.Errorf("%s: %w", name, fs.ErrExist)
	}
	s.applyLocked(Change{At: time.Now(), Name: name, Data: data, By: by})
	return nil
}

func (s *Store) applyLocked(c Change) {
	s.changes = append(s.changes, c)
	if c.Data == nil {
		delete(s.objects, c.Name)
	} else {
		s.objects[c.Name] = c.Data
	}
}
