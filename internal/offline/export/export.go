package export

import (
	"context"
	"io"
	"slices"
	"sync"

	"github.com/boursemq/bourse/engine"
	"github.com/boursemq/bourse/internal/errtext"
	"github.com/boursemq/bourse/internal/localengine"
	"github.com/boursemq/bourse/internal/logapi"
	"github.com/boursemq/bourse/internal/machine"
	"github.com/boursemq/bourse/internal/model"
	"github.com/boursemq/bourse/internal/topology"
	"github.com/boursemq/bourse/internal/wire"
	"github.com/boursemq/bourse/storage"
)

// Group is one Raft group at some moment.
type Group struct {
	Number  uint64           // 1 is the metadata group
	Machine *machine.Machine // Write modifies it
	// Read appends the command at a ref of Machine to dst. Write calls it from one goroutine, mostly with ascending refs.
	Read func(ref logapi.Ref, dst []byte) ([]byte, error)

	// The rest is optional, and for a running node; see the package comment.
	Index uint64         // Entry.Index of the last command that Machine has applied
	Later []logapi.Entry // the commands after it, with the codes of their answers
	Reach int            // how many of Later the first round of catching up has brought
}

// Report says what a backup holds, and where the groups disagreed.
type Report struct {
	Messages   int
	Empty      []string // declared queues that no group had; they are restored empty
	Undeclared []UndeclaredQueue
}

// UndeclaredQueue is a queue that the metadata group did not know yet. It is restored without bindings.
type UndeclaredQueue struct {
	Name     string
	Messages int
}

// metadataGroup is also the number of the one replica of a single process.
const metadataGroup = 1

// NewMachine returns the machine with which the log of a group begins. metadata is the machine of the metadata group, and is not needed for
// that group itself. The result is nil if metadata does not name the group.
func NewMachine(number uint64, metadata *machine.Machine) *machine.Machine {
	if number == metadataGroup {
		return machine.NewMachine(machine.RoleMetadata, topology.New(topology.Limits{}))
	}
	t := metadata.Topology
	if slices.ContainsFunc(t.Plans(), func(p topology.Plan) bool { return p.Group == number }) {
		return machine.NewGroupMachine()
	}
	def, ok := t.QueueByID(model.QueueID(number - 1)) // see topology.OwnLog
	if !ok || t.Group(def.ID) != 0 {
		return nil
	}
	return machine.NewQueueMachine(model.QueueDef{ID: def.ID, Settings: t.Declared(def)}, 1)
}

// Groups returns the numbers of the groups that the metadata group names, ascending and without its own.
func Groups(metadata *machine.Machine) (numbers []uint64) {
	t := metadata.Topology
	for _, p := range t.Plans() {
		numbers = append(numbers, p.Group)
	}
	for def := range t.Queues {
		if t.Group(def.ID) == 0 {
			numbers = append(numbers, topology.OwnLog(def.ID))
		}
	}
	slices.Sort(numbers)
	return numbers
}

// Copy returns a machine with the state of a view. It streams the snapshot, which is as large as the machine.
func Copy(v *machine.View) (*machine.Machine, error) {
	size, _ := v.WriteTo(io.Discard) // it cannot fail
	r, w := io.Pipe()
	var writing sync.WaitGroup
	writing.Go(func() { // ends when r is closed
		_, err := v.WriteTo(w)
		w.CloseWithError(err)
	})
	m, err := v.ReadCopy(wire.NewStreamReader(r, int(size)))
	_ = r.Close() // it cannot fail
	writing.Wait()
	return m, err
}

// Write writes the archive that storage.Restore reads. groups must include the metadata group. Beside the machines it needs memory for one
// segment and about 4 bytes for each message, and no temporary file.
func Write(ctx context.Context, w io.Writer, groups []Group) (Report, error) {
	var metadata *machine.Machine
	var others []*machine.Machine
	b := bodies{synthetic: map[logapi.Ref][]byte{}}
	for _, g := range groups {
		if g.Number == metadataGroup {
			metadata = g.Machine
			continue
		}
		s := source{Group: g, later: make(map[logapi.Ref][]byte, len(g.Later))}
		for _, e := range g.Later {
			s.later[e.Ref] = e.Cmd
		}
		others = append(others, g.Machine)
		b.sources = append(b.sources, s)
	}
	if metadata == nil {
		return Report{}, errtext.Errorf("%w: the metadata group is missing", engine.ErrStorage)
	}
	align(groups)
	w = &countingWriter{to: w, groups: len(Groups(metadata)) - 1} // that of the parking queue does not count
	var err error
	b.Merged, err = machine.Merge(metadata, others)
	if err != nil {
		return Report{}, err
	}
	if err := b.completeTransfers(); err != nil {
		return Report{}, err
	}
	return b.report(), b.write(ctx, w)
}

// bodies has the merged machine, and knows where the commands are that it refers to.
type bodies struct {
	*machine.Merged
	sources   []source              // in the order of the indexes in Merged.Home
	synthetic map[logapi.Ref][]byte // the commands of completeTransfers
}

// source is a group with queues.
type source struct {
	Group
	later map[logapi.Ref][]byte
}

// syntheticRef is set in the refs of the commands that completeTransfers has made, which no log has.
const syntheticRef logapi.Ref = 1 << 63

// home returns the index of the source that has a command of a queue, or len(b.sources) if none has it.
func (b *bodies) home(queue model.QueueID, ref logapi.Ref) int {
	if ref&syntheticRef != 0 {
		return len(b.sources)
	}
	return b.Home[queue]
}

func (b *bodies) read(home int, ref logapi.Ref, dst []byte) ([]byte, error) {
	if home == len(b.sources) {
		return append(dst, b.synthetic[ref]...), nil
	}
	s := &b.sources[home]
	if cmd, ok := s.later[ref]; ok {
		return append(dst, cmd...), nil
	}
	dst, err := s.Read(ref, dst)
	if err != nil {
		err = errtext.Errorf("command %d of group %d: %w", ref, s.Number, err)
	}
	return dst, err
}

func (b *bodies) report() (r Report) {
	for _, q := range b.Order {
		r.Messages += q.Size()
	}
	for _, id := range b.Empty {
		r.Empty = append(r.Empty, b.Queues[id].Def.Name)
	}
	for _, id := range b.Undeclared {
		r.Undeclared = append(r.Undeclared, UndeclaredQueue{b.Queues[id].Def.Name, b.Queues[id].Size()})
	}
	return r
}

// refs returns for each home the commands that are needed from it, ascending. In that order a log is read once from front to back, however
// many queues share it.
func (b *bodies) refs() []refList {
	sorters, all := make([]refSorter, len(b.sources)+1), make([]refList, len(b.sources)+1)
	for _, q := range b.Order {
		q.Refs(func(ref logapi.Ref) { sorters[b.home(q.Def.ID, ref)].add(ref) })
	}
	for i := range all {
		all[i] = sorters[i].sorted()
	}
	return all
}

// redactor returns that for the commands of a home. It changes nothing if nothing was ever erased.
func (b *bodies) redactor(home int) *machine.Redactor {
	var queues []*machine.Queue
	if b.LastErasure() != 0 {
		queues = slices.DeleteFunc(slices.Clone(b.Order), func(q *machine.Queue) bool { return b.Home[q.Def.ID] != home })
	}
	return machine.RedactorOf(queues)()
}

// segmentBytes is less than a broker's own, since a segment is put together in memory.
const segmentBytes = 4 << 20

func (b *bodies) write(ctx context.Context, w io.Writer) error {
	out, err := storage.NewBackupWriter(w, metadataGroup, segmentBytes)
	if err != nil {
		return err
	}
	refs, before, records := b.refs(), make([]int, len(b.sources)+1), 0
	var cmd []byte
	for home := range refs {
		before[home] = records
		redactor := b.redactor(home)
		for ref := range refs[home].all {
			records++
			if records%1024 == 1 && ctx.Err() != nil {
				return ctx.Err()
			}
			cmd, err = b.read(home, ref, cmd[:0])
			if err != nil {
				return err
			}
			redactor.Redact(uint64(ref), cmd)
			if err := out.Add(cmd); err != nil {
				return err
			}
		}
	}
	state := b.RelocatedView(func(queue model.QueueID, ref logapi.Ref) logapi.Ref {
		home := b.home(queue, ref)
		return logapi.Ref(out.Position(before[home] + refs[home].index(ref)))
	})
	return out.Finish(localengine.CheckpointOf(metadataGroup, state))
}
