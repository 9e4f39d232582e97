package chans

import (
	"context"
	"hash/crc32"
)

const nameLockCount = 64

// NameLocks are locks that are chosen by the hash of a name. Their holders may wait for a quorum, so each is a channel, for which a wait
// can be given up. It has a value while the lock is free.
type NameLocks [nameLockCount]chan struct{}

// NewNameLocks returns locks that are all free.
func NewNameLocks() (locks NameLocks) {
	for i := range locks {
		locks[i] = make(chan struct{}, 1)
		locks[i] <- struct{}{}
	}
	return locks
}

// Lock locks all the names, or returns ctx.Err(). A goroutine must not call it again before it has unlocked them.
func (locks *NameLocks) Lock(ctx context.Context, names ...string) (unlock func(), _ error) {
	var needed [nameLockCount]bool
	for _, name := range names {
		needed[crc32.ChecksumIEEE([]byte(name))%nameLockCount] = true
	}
	var held []chan struct{}
	unlock = func() {
		for _, lock := range held {
			lock <- struct{}{}
		}
	}
	for i, lock := range locks {
		if !needed[i] {
			continue
		}
		select {
		case <-lock:
			held = append(held, lock)
		case <-ctx.Done():
			unlock()
			return nil, ctx.Err()
		}
	}
	return unlock, nil
}
