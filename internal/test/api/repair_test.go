package api_test

// Goal: a corrupt directory opens after Repair, with every intact message and no unreadable one. Method: a seed draws the bytes to corrupt
// in the directories of killed brokers and in the golden directories. Only the messages whose records contain those bytes may be missing.
// Another test interrupts a repair at each of its file operations.

import (
	"bytes"
	"encoding/binary"
	"errors"
	"flag"
	"fmt"
	"maps"
	"math/rand/v2"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"syscall"
	"testing"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/boursemq/bourse"
	"github.com/boursemq/bourse/internal/invariant"
	"github.com/boursemq/bourse/internal/test/brokertest"
	"github.com/boursemq/bourse/internal/test/inspect"
	"github.com/boursemq/bourse/internal/test/testenv"
	"github.com/boursemq/bourse/storage"
)

var (
	repairs    = flag.Int("repair.count", testenv.Size(testenv.Quick(20, 40), 150), "damaged directories that TestRepairDrawn repairs")
	repairSeed = flag.Uint64("repair.seed", 0, "first seed of TestRepairDrawn; 0: that of testenv.Seed")
)

type files = brokertest.Files

// repaired is Repair in memory.
func repaired(fs *storage.MemFS) (bourse.RepairReport, error) {
	return repairOn(ctx, fs, func() storage.FS { return crashed(fs) }, "data")
}

// offDisk is the reverse, without directories below.
func offDisk(t *testing.T, fs storage.FS) files { return offDiskIn(t, fs, "data") }

func offDiskIn(t *testing.T, fs storage.FS, dir string) files {
	names, err := fs.ReadDir(dir)
	require.NoError(t, err)
	f := files{}
	for _, name := range names {
		file, err := fs.Open(filepath.Join(dir, name))
		if err != nil {
			continue // a directory
		}
		size, err := file.Size()
		require.NoError(t, err)
		f[name] = make([]byte, size)
		_, err = file.ReadAt(f[name], 0)
		if size > 0 {
			require.NoError(t, err)
		}
		require.NoError(t, file.Close())
	}
	return f
}

// wholeIn returns the bodies of all messages by queue, and checks that each is readable.
func wholeIn(t *testing.T, fs storage.FS, what string) map[string][]string {
	b, err := bourse.NewBroker(ctx, bourse.Options{Engine: onFS(t, fs), Clock: newClock()})
	require.NoError(t, err, what)
	defer func() { require.NoError(t, b.Close(), what) }()
	all := map[string][]string{}
	for _, q := range inspect.Stats(t, b).Queues {
		for m, err := range b.Browse(ctx, q.Name, bourse.BrowseOptions{}) {
			require.NoError(t, err, what)
			all[q.Name] = append(all[q.Name], string(m.Body))
		}
	}
	return all
}

// killedWith returns the files of a broker that was killed with these messages in "q".
func killedWith(t *testing.T, bodies []string) *storage.MemFS {
	fs := new(storage.MemFS)
	b := open(t, bourse.Options{Engine: onFS(t, fs)}, bourse.Queue{Name: "q"})
	send(t, b, "q", bodies...)
	return crashed(fs)
}

// opens opens a broker on a copy of fs and closes it.
func opens(fs *storage.MemFS) error {
	e, err := bourse.NewLocalEngine("data", bourse.LocalOptions{FS: crashed(fs)})
	if err != nil {
		return err
	}
	b, err := bourse.NewBroker(ctx, bourse.Options{Engine: e})
	if err != nil {
		return errors.Join(err, e.Close())
	}
	return b.Close()
}

func numberedBodies(n int) (bodies []string) {
	for i := range n {
		bodies = append(bodies, fmt.Sprintf("message %02d.", i))
	}
	return bodies
}

// A flipped bit among a hundred messages loses nothing, and a corrupt record loses only its own message.
func TestRepairOneOfAHundred(t *testing.T) {
	bodies := numberedBodies(100)
	left := killedWith(t, bodies)

	fs := crashed(left)
	flip(t, fs, bodies[42])
	_, err := bourse.NewBroker(ctx, bourse.Options{Engine: onFS(t, fs)})
	require.ErrorIs(t, err, bourse.ErrStorage)
	require.Equal(t, 1, strings.Count(err.Error(), "bourse repair"), err)
	r, err := repaired(fs)
	require.NoError(t, err)
	require.Equal(t, []int{100, 1, 0}, []int{r.Messages, r.Mended, len(r.Losses)})
	require.Equal(t, bodies, wholeIn(t, fs, "one bit")["q"])

	f := offDisk(t, left)
	for name, b := range f {
		if i := bytes.Index(b, []byte(bodies[42])); i >= 0 {
			copy(b[i:], "MESSAGE")
			f[name] = b
		}
	}
	fs = f.Disk(t)
	r, err = repaired(fs)
	require.NoError(t, err)
	require.Equal(t, []int{99, 0, 1}, []int{r.Messages, r.Mended, len(r.Losses)})
	require.Equal(t, "q", r.Losses[0].Queue)
	require.NotEmpty(t, r.Losses[0].ID)
	require.Equal(t, slices.Delete(slices.Clone(bodies), 42, 43), wholeIn(t, fs, "a record")["q"])
	kept, err := fs.ReadDir(r.Kept)
	require.NoError(t, err)
	require.Contains(t, kept, "FORMAT")

	before := offDisk(t, fs)
	r, err = repaired(fs)
	require.NoError(t, err)
	require.Equal(t, []any{99, 0, ""}, []any{r.Messages, len(r.Losses), r.Kept})
	require.Equal(t, before, offDisk(t, fs), "there is nothing more to do")
}

// Acked messages stay acked even if the body of an earlier message is lost. If that publish were simply dropped, consumers would get other
// messages in the replay, and the acks would remove the wrong ones.
func TestRepairBesideAcks(t *testing.T) {
	fs := new(storage.MemFS)
	b := open(t, bourse.Options{Engine: onFS(t, fs)}, bourse.Queue{Name: "q"})
	bodies := numberedBodies(20)
	send(t, b, "q", bodies[:10]...)
	s := consume(t, b, "q", 2)
	left := slices.Clone(bodies)
	ack := func() {
		d := next(t, s)
		require.NoError(t, d.AckSync(ctx))
		left = slices.DeleteFunc(left, func(body string) bool { return body == string(d.Body) })
	}
	for i := range 10 {
		ack()
		send(t, b, "q", bodies[10+i])
	}
	for range 6 { // up to those that came between the acks
		ack()
	}
	require.Len(t, left, 4)
	image := offDisk(t, crashed(fs))
	for _, spoilt := range bodies {
		f := files{}
		for name, b := range image {
			f[name] = bytes.Replace(b, []byte(spoilt), []byte("MESSAGE MM."), 1)
		}
		disk := f.Disk(t)
		r, err := repaired(disk)
		require.NoError(t, err, spoilt)
		want := slices.DeleteFunc(slices.Clone(left), func(body string) bool { return body == spoilt })
		require.Equal(t, want, wholeIn(t, disk, spoilt)["q"], spoilt)
		require.Len(t, r.Losses, 1)
		require.Equal(t, len(left)-len(want), r.Losses[0].Records, "%s: %v", spoilt, r.Losses[0])
		require.Zero(t, r.Repeats)
	}

	// If the header of a record is lost, later acks cannot be attributed. The acked messages are redelivered, and none is missing.
	for _, spoilt := range bodies {
		f := files{}
		for name, b := range image {
			f[name] = slices.Clone(b)
			if i := bytes.Index(b, []byte(spoilt)); i >= 0 {
				clear(f[name][i-100 : i])
			}
		}
		disk := f.Disk(t)
		r, err := repaired(disk)
		require.NoError(t, err, spoilt)
		require.NotEmpty(t, r.Losses, spoilt)
		have := wholeIn(t, disk, spoilt)["q"]
		for _, body := range left {
			if i := slices.Index(bodies, spoilt) - slices.Index(bodies, body); i != 0 && i != 1 { // the zeros reach into the one before
				require.Contains(t, have, body, "without %s", spoilt)
			}
		}
	}
}

// An unreadable message does not keep a broker from opening. Repair reports it once, and removes it.
func TestRepairUnreadable(t *testing.T) {
	fs := new(storage.MemFS)
	stored(t, fs, bourse.Queue{Name: "q"}, "first", "broken", "third")
	disk := spoilt(t, offDisk(t, fs), "broken")
	r, err := repaired(disk)
	require.NoError(t, err)
	require.Len(t, r.Losses, 1)
	require.Equal(t, []any{"q", 1}, []any{r.Losses[0].Queue, r.Losses[0].Records})
	require.Len(t, r.Losses[0].ID, 32)
	require.Equal(t, []string{"first", "third"}, wholeIn(t, disk, "repaired")["q"])
	r, err = repaired(disk)
	require.NoError(t, err)
	require.Equal(t, bourse.RepairReport{Messages: 2}, r)
}

// mixed returns a broker with messages in every state, which is killed at some moment.
func mixed(t *testing.T, rng *rand.Rand) *storage.MemFS {
	fs := new(storage.MemFS)
	e, err := bourse.NewLocalEngine("data", bourse.LocalOptions{
		FS: fs, SegmentBytes: 4 << 10, CheckpointBytes: int64(4+rng.IntN(40)) << 10,
	})
	require.NoError(t, err)
	b := open(t, bourse.Options{Engine: e},
		bourse.Queue{Name: "a", MaxRetries: 1}, bourse.Queue{Name: "b", MaxMessages: 100_000},
		bourse.Exchange{Name: "all", Kind: bourse.Fanout},
		bourse.Binding{Exchange: "all", Queue: "a"}, bourse.Binding{Exchange: "all", Queue: "b"})
	sa, sb := consume(t, b, "a", 3), consume(t, b, "b", 1)
	for i := range 60 + rng.IntN(150) {
		body := fmt.Appendf(nil, "<%04d>%s", i, strings.Repeat("x", rng.IntN(100)))
		m := bourse.Message{RoutingKey: []string{"a", "b"}[rng.IntN(2)], Body: body}
		switch rng.IntN(8) {
		case 0:
			m.Exchange = "all"
		case 1:
			m.Delay = time.Hour
		}
		require.NoError(t, b.Publish(ctx, m))
		for _, s := range []*bourse.Subscription{sa, sb} {
			if rng.IntN(3) > 0 {
				continue
			}
			d, err := s.Next(&lookContext{Context: ctx})
			if err != nil {
				continue
			}
			switch rng.IntN(6) {
			case 0:
				require.NoError(t, d.Nack())
			case 1:
				require.NoError(t, d.AckAndPublish(ctx, bourse.Message{RoutingKey: "b", Body: fmt.Appendf(nil, "<%04d>", 1000+i)}))
			case 2:
				require.NoError(t, d.Reject("no"))
			default:
				require.NoError(t, d.AckSync(ctx))
			}
		}
		if rng.IntN(40) == 0 {
			require.NoError(t, b.Declare(ctx, bourse.Queue{Name: fmt.Sprintf("q%d", i)}))
			require.NoError(t, b.Publish(ctx, bourse.Message{RoutingKey: fmt.Sprintf("q%d", i), Body: fmt.Appendf(nil, "<%04d>", 2000+i)}))
		}
	}
	return crashed(fs)
}

// nameLength is the length of the name with which each body begins.
const nameLength = 6

func TestRepairDrawn(t *testing.T) {
	seed := *repairSeed
	if seed == 0 {
		seed = uint64(testenv.Seed())
	}
	refused, missing, again := 0, 0, 0
	for n := 0; n < *repairs; seed++ {
		rng := rand.New(rand.NewPCG(seed, 0))
		left := mixed(t, rng)
		want := wholeIn(t, crashed(left), "whole")
		clean := offDisk(t, left)
		for range 10 {
			n++
			what := fmt.Sprintf("go test -run '^TestRepairDrawn$' ./internal/test/api -repair.seed %d -repair.count 1", seed)
			missed, extra, damaged := repairDrawn(t, rng, clean, want, what)
			missing = missing + missed
			again = again + extra
			if damaged {
				refused++
			}
		}
	}
	require.NotZero(t, refused)
	fmt.Printf("repair: %d directories, %d were written anew, %d damaged messages lost, %d came again, 0 whole ones lost\n",
		*repairs, refused, missing, again)
}

// repairDrawn corrupts a copy of clean, repairs it, and checks that the intact messages are there.
func repairDrawn(t *testing.T, rng *rand.Rand, clean files, want map[string][]string, what string) (missing, again int, refused bool) {
	f, names := files{}, []string(nil)
	for name, b := range clean {
		f[name] = slices.Clone(b)
		if strings.HasSuffix(name, ".log") && len(bytes.Trim(b, "\x00")) > 0 {
			names = append(names, name)
		}
	}
	slices.Sort(names)
	name := names[rng.IntN(len(names))]
	used := len(bytes.TrimRight(f[name], "\x00"))
	from := rng.IntN(used)
	to := min(from+1+rng.IntN(600), used)
	switch rng.IntN(4) {
	case 0, 1:
		to = from + 1
		f[name][from] ^= 1 << rng.IntN(8)
	case 2:
		clear(f[name][from:to])
	case 3:
		for i := from; i < to; i++ {
			f[name][i] = byte(rng.Uint32())
		}
	}
	what = fmt.Sprintf("%s: %s, %d to %d", what, name, from, to)
	fs := f.Disk(t)
	r, err := repaired(fs)
	require.NoError(t, err, what)
	have := wholeIn(t, fs, what)
	everywhere := slices.Concat(have["a"], have["b"], have[bourse.ParkingQueue])
	for q, list := range have {
		if q != "a" && q != "b" && q != bourse.ParkingQueue {
			everywhere = append(everywhere, list...)
		}
	}
	for _, list := range want {
		for _, body := range list {
			if slices.Contains(everywhere, body) {
				continue
			}
			missing++
			// A message may be missing only if its record was corrupted, and then the report must say so.
			near := false
			for file, b := range clean {
				for i := 0; file == name && i < len(b); i++ {
					k := bytes.Index(b[i:], []byte(body[:nameLength]))
					if k < 0 {
						break
					}
					i += k
					near = near || from < i+len(body)+8 && to > i-150
				}
			}
			require.True(t, near, "%s: %s is whole, and missing: %+v", what, body[:nameLength], r)
			if r.Kept != "" { // else it was written last, and reads as a write that the crash cut off
				require.NotEmpty(t, r.Losses, what)
			}
		}
	}
	return missing, max(0, len(everywhere)+missing-len(slices.Concat(want["a"], want["b"], want[bourse.ParkingQueue]))), r.Kept != ""
}

// goldenMessage is one of a golden directory, in text, and where it was written.
type goldenMessage struct {
	queue, text     string
	segment, offset int
}

// goldenMessages opens a copy of f, and fails if a message cannot be read.
func goldenMessages(t *testing.T, f files, what string) (all []goldenMessage) {
	b, err := bourse.NewBroker(ctx, bourse.Options{Engine: onFS(t, f.Disk(t)), Clock: newClock()})
	require.NoError(t, err, what)
	defer func() { require.NoError(t, b.Close(), what) }()
	for _, q := range inspect.Stats(t, b).Queues {
		for m, err := range b.Browse(ctx, q.Name, bourse.BrowseOptions{}) {
			require.NoError(t, err, what)
			g := goldenMessage{queue: q.Name, text: fmt.Sprintf("%+v %+v", m.Message, m.Deaths)}
			g.segment, g.offset = homeOf(m)
			all = append(all, g)
		}
	}
	return all
}

// Whatever is corrupt in a golden directory, it opens after Repair, with each intact message unchanged. A single flipped bit
// changes nothing at all.
func TestRepairGolden(t *testing.T) {
	seed := *repairSeed
	if seed == 0 {
		seed = uint64(testenv.Seed())
	}
	counts, parked := map[string]int{}, 0
	for n := 0; n < *repairs; seed++ {
		rng := rand.New(rand.NewPCG(seed, 0))
		name, spared := "closed", ""
		if rng.IntN(2) == 0 {
			// Corruption there may hit the last write, which then looks torn and is truncated.
			name = "killed"
			spared = brokertest.NewestKilled
		}
		f := brokertest.ReadFiles(t, filepath.Join(goldenDir, name))
		broken, kind, what := brokertest.CorruptFiles(rng, f, nil, spared)
		if broken == nil || kind == "swap" || kind == "stale" {
			continue
		}
		n++
		counts[kind]++
		what = fmt.Sprintf("go test -run '^TestRepairGolden$' ./internal/test/api -repair.seed %d -repair.count 1: %s, %s", seed, name,
			what)
		fs := broken.Disk(t)
		r, err := repaired(fs)
		format := strings.TrimPrefix(string(broken["FORMAT"]), "bourse log, format ")
		if format == "3\n" || format == "5\n" || format == "9\n" {
			require.ErrorIs(t, err, bourse.ErrForeignDir, what)
			continue // it reads as one of a later release
		}
		require.NoError(t, err, what)
		if kind == "flip" {
			want, err := brokertest.VisibleStateOf(t, f, what)
			require.NoError(t, err, what)
			got, err := brokertest.VisibleStateOf(t, offDisk(t, fs), what)
			require.NoError(t, err, what)
			require.Equal(t, want, got, "%s: %+v", what, r)
			continue
		}
		parked += r.Parked
		var changed string
		from, to := 0, 0
		for file, b := range f {
			if have, ok := broken[file]; !ok || !bytes.Equal(b, have) {
				changed = file
				to = len(b)
				for from < len(have) && have[from] == b[from] {
					from++
				}
				for len(have) == len(b) && have[to-1] == b[to-1] {
					to--
				}
			}
		}
		got := goldenMessages(t, offDisk(t, fs), what)
		for _, m := range goldenMessages(t, f, what) {
			if slices.ContainsFunc(got, func(g goldenMessage) bool {
				return g.text == m.text && (g.queue == m.queue || g.queue == bourse.ParkingQueue)
			}) {
				continue
			}
			file := fmt.Sprintf("%016d.log", m.segment)
			at := f[file]
			moved := at == nil || m.offset+24 > len(at) || int(at[m.offset+16]) != m.segment
			inside := false
			if !moved { // which may be a part of what is there
				end := m.offset + 48 + int(binary.LittleEndian.Uint32(at[m.offset+4:]))
				inside = file == changed && from < end && to > m.offset
			}
			require.True(t, inside || moved && strings.HasSuffix(changed, ".log"), "%s\n%+v\nis missing: %+v", what, m, r)
			require.NotEmpty(t, r.Losses, what)
		}
	}
	fmt.Printf("repair: %d golden directories %v, %d messages parked, 0 whole ones lost\n", *repairs, counts, parked)
}

// If the end of a checkpoint is lost, its queues are still known.
func TestRepairTornCheckpoint(t *testing.T) {
	f := brokertest.ReadFiles(t, filepath.Join(goldenDir, "closed"))
	want := goldenMessages(t, f, "whole")
	for name, b := range f {
		if strings.HasSuffix(name, ".ckpt") {
			clear(b[len(b)-200:])
		}
	}
	fs := f.Disk(t)
	r, err := repaired(fs)
	require.NoError(t, err)
	require.Zero(t, r.Parked)
	got := goldenMessages(t, offDisk(t, fs), "repaired")
	for _, m := range want {
		require.True(t, slices.ContainsFunc(got, func(g goldenMessage) bool { return g.text == m.text && g.queue == m.queue }), "%+v", m)
	}
}

// A repair that is interrupted at any call, or runs out of space there, can be repeated and loses nothing. The old files are kept, and a
// directory that opens is complete.
func TestRepairCutOff(t *testing.T) {
	bodies := numberedBodies(10)
	left := new(storage.MemFS)
	stored(t, left, bourse.Queue{Name: "q"}, bodies[:5]...)
	b := open(t, bourse.Options{Engine: onFS(t, left)})
	send(t, b, "q", bodies[5:]...)
	left = crashed(left)
	whole := slices.Delete(slices.Clone(bodies), 7, 8)
	for _, cause := range []error{errors.New("cut off"), syscall.ENOSPC} {
		f := offDisk(t, left)
		maps.DeleteFunc(f, func(name string, _ []byte) bool { // these hold nothing
			return name == "reserve" || strings.HasSuffix(name, ".tmp")
		})
		for name, b := range f {
			f[name] = bytes.Replace(b, []byte(bodies[7]), []byte("MESSAGE MM."), 1)
			if strings.HasSuffix(name, ".ckpt") && !errors.Is(cause, syscall.ENOSPC) {
				clear(b[len(b)-30:])
			}
		}
		for n := 1; ; n++ {
			if testing.Short() && n%8 > 0 || !invariant.Costly && n%testenv.Size(testenv.Quick(36, 12), 4) > 0 {
				continue // all are tried where there is more time
			}
			disk := f.Disk(t)
			require.NoError(t, disk.SyncDir("data"))
			disk = disk.Crash(storage.CrashKept, func(int) int { return 0 })
			cut := &storage.FaultFS{FS: disk, Rule: func(op, _ string, call int) error {
				takes := op == "create" || op == "write" || op == "allocate" || op == "mkdir"
				if call >= n && (takes || !errors.Is(cause, syscall.ENOSPC)) {
					return cause
				}
				return nil
			}}
			r, err := repairOn(ctx, cut, func() storage.FS { return crashed(disk) }, "data")
			if err != nil && errors.Is(cause, syscall.ENOSPC) {
				// A write where there was space already is a fault of the disk.
				require.True(t, errors.Is(err, bourse.ErrDiskFull) || errors.Is(err, bourse.ErrStorage), "call %d: %v", n, err)
			}
			if err != nil && r.Kept != "" {
				require.ErrorContains(t, err, r.Kept)
			}
			for _, mode := range []storage.CrashMode{storage.CrashKept, storage.CrashLost} {
				what := fmt.Sprintf("%v at call %d, %v", cause, n, mode)
				after := disk.Crash(mode, func(int) int { return 0 })
				now, kept := offDisk(t, after), files{}
				if names, err := after.ReadDir("data/damaged-1"); err == nil && slices.Contains(names, "FORMAT") {
					kept = offDiskIn(t, after, "data/damaged-1")
				}
				for name, b := range f {
					require.True(t, bytes.Equal(b, now[name]) || bytes.Equal(b, kept[name]), "%s: %s is not there any more", what, name)
				}
				if opens(after) == nil {
					require.Equal(t, whole, wholeIn(t, crashed(after), what)["q"], what)
				}
				_, again := repaired(after)
				require.NoError(t, again, what)
				require.Equal(t, whole, wholeIn(t, after, "again")["q"], what)
			}
			if err == nil && cut.Calls() < n {
				break
			}
		}
	}
}

// spoilt returns a directory in which the first occurrence of text in each file is corrupt.
func spoilt(t *testing.T, f files, text string) *storage.MemFS {
	changed, found := files{}, false
	for name, b := range f {
		changed[name] = bytes.Replace(b, []byte(text), bytes.ToUpper([]byte(text)), 1)
		found = found || !bytes.Equal(b, changed[name])
	}
	require.True(t, found, "%q is not there", text)
	return changed.Disk(t)
}

// Messages whose queue is unknown are parked. Once the queue is declared again, they can be sent there by name.
func TestRepairWithoutDeclaration(t *testing.T) {
	fs := new(storage.MemFS)
	b := open(t, bourse.Options{Engine: onFS(t, fs)}, bourse.Queue{Name: "the queue"}, bourse.Queue{Name: "another"})
	send(t, b, "the queue", "1", "2", "3")
	require.NoError(t, b.Declare(ctx, bourse.Queue{Name: "another"}))
	require.NoError(t, b.Declare(ctx, bourse.Queue{Name: "the queue"}))
	send(t, b, "the queue", "4", "5")
	send(t, b, "another", "6")
	disk := spoilt(t, offDisk(t, crashed(fs)), "the queue")
	r, err := repaired(disk)
	require.NoError(t, err)
	require.Equal(t, []int{6, 3}, []int{r.Messages, r.Parked})
	require.Equal(t, map[string][]string{bourse.ParkingQueue: {"1", "2", "3"}, "the queue": {"4", "5"}, "another": {"6"}},
		wholeIn(t, disk, "a declaration"))
}

// Files that hold no records can be corrupt too.
func TestRepairOtherFiles(t *testing.T) {
	bodies := numberedBodies(10)
	fs := new(storage.MemFS)
	stored(t, fs, bourse.Queue{Name: "q"}, bodies...)
	clean := offDisk(t, fs)
	for name, b := range clean {
		if len(bytes.Trim(b, "\x00")) == 0 {
			continue
		}
		for _, change := range []func([]byte) []byte{
			func(b []byte) []byte { b[len(b)/2] ^= 4; return b },
			func(b []byte) []byte { b[9] ^= 0x41; return b },
			func(b []byte) []byte { clear(b[:min(len(b), 64)]); return b },
			func([]byte) []byte { return nil },
		} {
			f := files{}
			for other, b := range clean {
				f[other] = slices.Clone(b)
			}
			f[name] = change(f[name])
			if f[name] == nil {
				delete(f, name)
			}
			disk := f.Disk(t)
			err := opens(disk)
			if err != nil {
				require.Equal(t, 1, strings.Count(err.Error(), "bourse repair"), "%s: %v", name, err)
			}
			_, err = repaired(disk)
			require.NoError(t, err, name)
			whole := wholeIn(t, disk, name)
			if f[name] == nil && strings.HasSuffix(name, ".log") {
				continue // with all that was in it
			}
			require.Subset(t, append(whole["q"], whole[bourse.ParkingQueue]...), bodies, name)
		}
	}
}

// A message that was acked and republished in one commit survives a repair, even if the corruption precedes that commit.
func TestRepairKeepsWhatCameBack(t *testing.T) {
	for _, from := range []string{"q", "failed"} {
		t.Run(from, func(t *testing.T) {
			fs := new(storage.MemFS)
			b := open(t, bourse.Options{Engine: onFS(t, fs)},
				bourse.Queue{Name: "q", Dedup: bourse.Dedup{Window: time.Hour}, DeadLetter: bourse.DeadLetter{RoutingKey: "failed"}},
				bourse.Queue{Name: "failed"}, bourse.Queue{Name: "other", MaxMessages: 100})
			require.NoError(t, b.Publish(ctx, bourse.Message{RoutingKey: "q", ID: "job", Body: []byte("the job")}))
			if from == "failed" {
				require.NoError(t, mustGet(t, b, "q").Reject("no"))
				barrier(t, b, nil)
			}
			d := mustGet(t, b, from)
			send(t, b, "other", "spoilt one.")
			again := d.Message
			again.Exchange = ""
			again.RoutingKey = "q"
			require.NoError(t, d.AckAndPublish(ctx, again))
			disk := spoilt(t, offDisk(t, crashed(fs)), "spoilt one.")
			_, err := repaired(disk)
			require.NoError(t, err)
			require.Contains(t, wholeIn(t, disk, "repaired")["q"], "the job")
		})
	}
}

// Goal: a repair that is interrupted, or meets a transient error, destroys nothing that the next repair needs. Method: a directory in which
// some data has only one copy, and a power cut at each write.

// moved returns a directory whose first segments are gone. Their live messages were copied to other segments, and only the checkpoint has
// the queue.
func moved(t *testing.T) (disk *storage.MemFS, bodies []string) {
	disk = new(storage.MemFS)
	e, err := bourse.NewLocalEngine("data", bourse.LocalOptions{FS: disk, SegmentBytes: 4 << 10})
	require.NoError(t, err)
	b := open(t, bourse.Options{Engine: e}, bourse.Queue{Name: "jobs"})
	for i := range 60 {
		send(t, b, "jobs", fmt.Sprint(i, rand.New(rand.NewPCG(uint64(i), 0)).Perm(100)))
	}
	s := consume(t, b, "jobs", 60)
	for i := range 60 {
		if d := next(t, s); i%10 > 0 {
			require.NoError(t, d.AckSync(ctx))
		} else {
			bodies = append(bodies, string(d.Body))
		}
	}
	require.NoError(t, s.Close())
	require.NoError(t, b.Compact(ctx))
	require.NoError(t, b.Close())
	return crashed(disk), bodies
}

// A power cut while a directory is repaired loses nothing, and the next repair knows what the first one knew.
func TestRepairAgainAfterPowerCut(t *testing.T) {
	disk, bodies := moved(t)
	f := offDisk(t, disk)
	for name, b := range f {
		if strings.HasSuffix(name, ".ckpt") {
			clear(b[len(b)-12:])
		}
	}
	// Compaction runs in the background, and now and then leaves an old copy of a message, which any repair then brings back.
	undisturbed := f.Disk(t)
	_, err := repaired(undisturbed)
	require.NoError(t, err)
	want := wholeIn(t, undisturbed, "without a cut")["jobs"]
	require.Subset(t, want, bodies)
	for n := 1; ; n++ {
		disk, writes := f.Disk(t), 0
		cut := &storage.FaultFS{FS: disk, Rule: func(op, name string, _ int) error {
			if op == "write" && filepath.Dir(name) == "data" {
				writes++
			}
			switch {
			case writes == n && op == "write":
				return storage.ErrShortWrite
			case writes >= n:
				return errors.New("the power is off")
			}
			return nil
		}}
		_, err := repairOn(ctx, cut, func() storage.FS { return crashed(disk) }, "data")
		disk = crashed(disk)
		r, again := repaired(disk)
		require.NoError(t, again)
		left := wholeIn(t, disk, "again")
		require.Len(t, append(left["jobs"], left[bourse.ParkingQueue]...), len(want), "cut off in write %d: %v", n, r.Losses)
		require.ElementsMatch(t, want, left["jobs"], "cut off in write %d", n)
		if err == nil {
			return
		}
	}
}

// A checkpoint that cannot be opened now is not corrupt.
func TestRepairWithoutDescriptors(t *testing.T) {
	disk, bodies := moved(t)
	b := open(t, bourse.Options{Engine: onFS(t, disk)})
	send(t, b, "jobs", "spoilt", "whole", "last")
	f := offDisk(t, crashed(disk))
	for n := 1; n <= 6; n++ {
		disk, opens := spoilt(t, f, "spoilt"), 0
		busy := &storage.FaultFS{FS: disk, Rule: func(op, name string, _ int) error {
			if op == "open" && strings.HasSuffix(name, ".ckpt") {
				opens++
				if opens == n {
					return &os.PathError{Op: op, Path: name, Err: syscall.EMFILE}
				}
			}
			return nil
		}}
		r, err := repairOn(ctx, busy, func() storage.FS { return crashed(disk) }, "data")
		if err != nil {
			r, err = repaired(disk)
		}
		require.NoError(t, err)
		require.Len(t, r.Losses, 1, "open %d", n)
		want := append(bodies[:len(bodies):len(bodies)], "whole", "last")
		require.ElementsMatch(t, want, wholeIn(t, disk, "repaired")["jobs"], "open %d", n)
	}
}

// The acked messages that Repair brings back evict no message that was never delivered. Later the limit holds again.
func TestRepairEvictsNothingForItsRepeats(t *testing.T) {
	for _, strict := range []bool{false, true} {
		fs := new(storage.MemFS)
		q := bourse.Queue{Name: "q", Priorities: 2, MaxMessages: 3, Overflow: bourse.DropHead, StrictLimits: strict}
		b := open(t, bourse.Options{Engine: onFS(t, fs)}, q, bourse.Queue{Name: "other", Priorities: 2})
		send(t, b, "other", "first half, second half")
		send(t, b, "q", "waits")
		for range 5 {
			require.NoError(t, b.Publish(ctx, bourse.Message{RoutingKey: "q", Priority: 1, Body: []byte("acked")}))
			d, err := b.Get(ctx, "q")
			require.NoError(t, err)
			require.NoError(t, d.AckSync(ctx))
		}
		fs = crashed(fs)
		flip(t, fs, "first half")
		flip(t, fs, "second half")
		_, err := repaired(fs)
		require.NoError(t, err)
		require.Len(t, wholeIn(t, fs, "the first start")["q"], 6)

		b = open(t, bourse.Options{Engine: onFS(t, fs)})
		send(t, b, "q", "new")
		require.Equal(t, []string{"acked", "acked", "acked", "acked", "acked", "waits", "new"}, brokertest.Drain(t, b, "q"))
		send(t, b, "q", "1", "2", "3", "4")
		require.Equal(t, []string{"2", "3", "4"}, brokertest.Drain(t, b, "q"))
	}
}

// A repair refuses a directory that is foreign, newer or in use, and finds nothing to do in a sound one.
func TestRepairRefused(t *testing.T) {
	ctx, dir := t.Context(), t.TempDir()
	_, err := bourse.Repair(ctx, dir)
	require.ErrorIs(t, err, bourse.ErrForeignDir, "empty")
	_, err = bourse.Repair(ctx, filepath.Join(dir, "none"))
	require.ErrorIs(t, err, os.ErrNotExist)
	require.NoError(t, os.WriteFile(filepath.Join(dir, "letter"), []byte("dear"), 0o600))
	_, err = bourse.Repair(ctx, dir)
	require.ErrorIs(t, err, bourse.ErrForeignDir)

	dir = t.TempDir()
	b, err := bourse.NewBroker(ctx, bourse.Options{Dir: dir})
	require.NoError(t, err)
	_, err = bourse.Repair(ctx, dir)
	require.ErrorIs(t, err, bourse.ErrDirInUse)
	require.NoError(t, b.Close())
	r, err := bourse.Repair(ctx, dir)
	require.NoError(t, err)
	require.Equal(t, bourse.RepairReport{}, r)
	require.NoError(t, os.WriteFile(filepath.Join(dir, "FORMAT"), []byte("bourse log, format 2\n"), 0o600))
	_, err = bourse.Repair(ctx, dir)
	require.ErrorIs(t, err, bourse.ErrForeignDir, "newer")
}
