package brokertest

import (
	"bytes"
	"errors"
	"fmt"
	"maps"
	"math/rand/v2"
	"os"
	"path/filepath"
	"slices"
	"testing"

	"github.com/stretchr/testify/require"

	"github.com/boursemq/bourse"
	"github.com/boursemq/bourse/internal/test/inspect"
	"github.com/boursemq/bourse/storage"
)

// NewestKilled is the file of the golden directory "killed" that was written last. Corruption in this file may be a torn write from when
// the process died, so recovery truncates the corrupt part.
const NewestKilled = "0000000000000021.log"

// Files is the content of a directory: the bytes of each file by its name.
type Files map[string][]byte

// ReadFiles reads a directory.
func ReadFiles(t *testing.T, dir string) Files {
	entries, err := os.ReadDir(dir)
	require.NoError(t, err)
	all := Files{}
	for _, e := range entries {
		content, err := os.ReadFile(filepath.Join(dir, e.Name()))
		if os.IsNotExist(err) && filepath.Ext(e.Name()) == ".tmp" { // an open broker has renamed it meanwhile
			continue
		}
		require.NoError(t, err)
		all[e.Name()] = content
	}
	delete(all, "reserve") // it holds nothing
	return all
}

// Disk returns a file system in memory with the files of f in the directory "data".
func (f Files) Disk(t *testing.T) *storage.MemFS {
	fs := &storage.MemFS{}
	require.NoError(t, fs.Mkdir("data"))
	for name, b := range f {
		file, err := fs.Create(filepath.Join("data", name))
		require.NoError(t, err)
		_, err = file.WriteAt(b, 0)
		require.NoError(t, err)
		require.NoError(t, file.Close())
	}
	return fs
}

// VisibleState is what a user can see of a broker. It has one text for each message, or the error that Browse returned for it, and one text
// for everything else.
type VisibleState struct {
	Rest     string // topology and statistics
	Messages []string
	Failed   []error
}

// VisibleStateOf opens a broker on f and reads its whole visible state.
func VisibleStateOf(t *testing.T, f Files, what string) (*VisibleState, error) {
	e, err := bourse.NewLocalEngine("data", bourse.LocalOptions{FS: f.Disk(t), SegmentBytes: 4 << 10, CheckpointBytes: 5 << 10})
	if err != nil {
		return nil, err
	}
	w := &Watched{Engine: e}
	b, err := bourse.NewBroker(ctx, bourse.Options{Engine: w, Clock: NewClock()})
	if err != nil {
		return nil, errors.Join(err, e.Close())
	}
	defer func() { require.NoError(t, b.Close(), what) }()
	m, err := w.State()
	require.NoError(t, err, what)
	all := inspect.Stats(t, b)
	p := &VisibleState{Rest: fmt.Sprintf("%x %+v %+v", m.Topology.AppendTo(nil), all.Queues, all.Schedules)}
	for _, q := range all.Queues {
		for m, err := range b.Browse(ctx, q.Name, bourse.BrowseOptions{}) {
			text := ""
			if err == nil {
				text = fmt.Sprintf("%s %v %v %+v %+v", q.Name, m.Seq, m.State, m.Message, m.Deaths)
			} else if m == nil {
				require.NoError(t, err, what)
			}
			p.Messages = append(p.Messages, text)
			p.Failed = append(p.Failed, err)
		}
	}
	return p, nil
}

// CorruptFiles corrupts a copy of f at random, but never the file spared. It returns nil if the chosen corruption changes nothing. early is
// the same directory at an earlier time.
func CorruptFiles(rng *rand.Rand, f, early Files, spared string) (broken Files, kind, what string) {
	names := []string{}
	broken = Files{}
	for name, b := range f {
		broken[name] = slices.Clone(b)
		if name != spared {
			names = append(names, name)
		}
	}
	slices.Sort(names)
	name := names[rng.IntN(len(names))]
	b := broken[name]
	at := rng.IntN(len(b))
	switch rng.IntN(8) {
	case 0, 1, 2:
		kind = "flip"
		what = fmt.Sprintf("bit of byte %d", at)
		b[at] ^= 1 << rng.IntN(8)
	case 3:
		kind = "zero"
		what = fmt.Sprintf("from %d", at)
		clear(b[at:min(len(b), at+1+rng.IntN(512))])
	case 4:
		kind = "truncate"
		what = fmt.Sprintf("to %d", at)
		broken[name] = b[:at]
	case 5:
		kind = "remove"
		delete(broken, name)
	case 6:
		other := names[rng.IntN(len(names))]
		kind = "swap"
		what = "with " + other
		if filepath.Ext(other) == filepath.Ext(name) {
			broken[name], broken[other] = broken[other], broken[name]
		}
	case 7:
		kind = "stale"
		what = "as it was earlier"
		if old, ok := early[name]; ok {
			broken[name] = slices.Clone(old)
		}
	}
	if maps.EqualFunc(broken, f, bytes.Equal) {
		return nil, "", ""
	}
	return broken, kind, name + ": " + kind + " " + what
}
