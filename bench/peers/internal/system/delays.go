package system

import (
	"errors"
	"fmt"
	"path/filepath"

	"github.com/boursemq/bourse/bench/peers/internal/delay"
	"github.com/boursemq/bourse/bench/peers/internal/results"
)

// nodeDir returns the directory for the data of node i, counted from 0, in the directory of a set-up. It stands for that node's disk.
func nodeDir(dir string, i int) string { return filepath.Join(dir, fmt.Sprint("node", i+1)) }

// delays applies the delays of a run to one set-up.
type delays struct {
	results.Delays
	relays []*delay.Relay
}

// slowDisks gives each node in dir a slow disk. Servers must start after it.
func (d *delays) slowDisks(dir string, nodes int) error {
	disk := delay.Disk{Fsync: d.Fsync, Queue: d.Disk == results.Queue}
	if nodes == 1 {
		return delay.SetDisk(disk)
	}
	dir, err := filepath.Abs(dir)
	if err == nil {
		dir, err = filepath.EvalSymlinks(dir)
	}
	if err != nil {
		return err
	}
	for i := range nodes {
		disk.Dirs = append(disk.Dirs, nodeDir(dir, i))
	}
	return delay.SetDisk(disk)
}

// oneHopFrom returns addresses that reach the given ones through the slow network, or the same if there is none.
func (d *delays) oneHopFrom(addresses []string) ([]string, error) {
	if d.Hop == 0 {
		return addresses, nil
	}
	relay, err := delay.StartRelay(d.Hop, addresses)
	if err != nil {
		return nil, err
	}
	d.relays = append(d.relays, relay)
	return relay.Addresses, nil
}

func (d *delays) end() error {
	err := delay.SetDisk(delay.Disk{})
	for _, relay := range d.relays {
		err = errors.Join(err, relay.Close())
	}
	return err
}
