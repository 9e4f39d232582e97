package machine

import (
	"slices"

	"github.com/boursemq/bourse/engine"
	"github.com/boursemq/bourse/internal/errtext"
	"github.com/boursemq/bourse/internal/logapi"
	"github.com/boursemq/bourse/internal/machine/ledger"
	"github.com/boursemq/bourse/internal/model"
	"github.com/boursemq/bourse/internal/wire"
)

// section is an optional part of a queue in a snapshot. If any queue has one, the snapshot has sectionsLayout, and each queue ends with
// its sections by ascending tag (the tag, then the content) and a 0.
type section struct {
	tag    byte // part of the format; never 0
	has    func(*Queue) bool
	view   func(*Queue) func(*sectionWriter) // the result runs on another goroutine, while the machine continues
	decode func(*Machine, *Queue, *wire.Reader, func(logapi.Ref))
}

// The lowest tags that need durableLayout and taggedLayout. Only a machine that follows RulesTaggedState may create the latter.
const (
	firstDurableSection = 3
	firstTaggedSection  = 11
)

// sections is ordered by tag.
var sections = []section{
	{1, (*Queue).hasFlows, (*Queue).viewFlows, (*Machine).decodeFlows},
	partSection(2, consumersOf, (*ledger.ConsumerSet).HasWindows, (*ledger.ConsumerSet).AppendWindows, (*ledger.ConsumerSet).DecodeWindows),
	{3, (*Queue).hasJournals, (*Queue).viewDurable, (*Machine).decodeDurable},
	{4, (*Queue).hasExtendedFlows, (*Queue).viewFlows, (*Machine).decodeExtendedFlows},
	{5, (*Queue).hasStepJournals, (*Queue).viewStepJournals, (*Machine).decodeStepJournals},
	{6, (*Queue).hasFlowSeals, (*Queue).viewFlowSeals, (*Machine).decodeFlowSeals},
	partSection(8, consumersOf, (*ledger.ConsumerSet).HasLeases, (*ledger.ConsumerSet).AppendLeases, (*ledger.ConsumerSet).DecodeLeases),
	{9, (*Queue).hasOverheads, (*Queue).viewOverheads, (*Machine).decodeOverheads},
	{10, (*Queue).hasControls, (*Queue).viewControls, (*Machine).decodeControls},
	{11, (*Queue).hasRepaired, (*Queue).viewRepaired, (*Machine).decodeRepaired},
	{12, (*Queue).hasCrashes, (*Queue).viewCrashes, (*Machine).decodeCrashes},
	partSection(13, consumersOf, (*ledger.ConsumerSet).HasFailures, (*ledger.ConsumerSet).AppendFailures,
		(*ledger.ConsumerSet).DecodeFailures),
	{14, (*Queue).hasExtendedJournals, (*Queue).viewExtendedJournals, (*Machine).decodeExtendedJournals},
	partSection(15, ledgerOf, (*ledger.Ledger).HasDoubts, (*ledger.Ledger).AppendDoubts, (*ledger.Ledger).DecodeDoubts),
	{16, (*Queue).hasEarlierTTLs, (*Queue).viewEarlierTTLs, (*Machine).decodeEarlierTTLs},
	{17, (*Queue).hasCopies, (*Queue).viewCopies, (*Machine).decodeCopies},
	{18, (*Queue).hasRecords, (*Queue).viewRecords, (*Machine).decodeRecords},
	{redeliveriesSection, (*Queue).hasRedeliveries, (*Queue).viewRedeliveries, (*Machine).decodeRedeliveries},
	{20, (*Queue).hasRanks, (*Queue).viewRanks, (*Machine).decodeRanks},
}

// partSection returns a section that a part of a queue encodes by itself, and that is small enough to be encoded when the view is taken.
func partSection[P any](
	tag byte, of func(*Queue) P, has func(P) bool, appendTo func(P, []byte) []byte, read func(P, *wire.Reader),
) section {
	return section{
		tag: tag,
		has: func(q *Queue) bool { return has(of(q)) },
		view: func(q *Queue) func(*sectionWriter) {
			b := appendTo(of(q), nil)
			return func(w *sectionWriter) { *w.buf = append(*w.buf, b...) }
		},
		decode: func(_ *Machine, q *Queue, r *wire.Reader, _ func(logapi.Ref)) { read(of(q), r) },
	}
}

func consumersOf(q *Queue) *ledger.ConsumerSet { return &q.consumers }

func ledgerOf(q *Queue) *ledger.Ledger { return &q.ledger }

// hasSectionFrom reports whether q has a section with that tag or a higher one.
func (q *Queue) hasSectionFrom(tag byte) bool {
	return slices.ContainsFunc(sections, func(s section) bool { return s.tag >= tag && s.has(q) })
}

// hasTaggedSection reports whether q would keep a section of taggedLayout under earlier rules, which drop its count of redeliveries.
func (q *Queue) hasTaggedSection() bool {
	return slices.ContainsFunc(sections, func(s section) bool {
		return s.tag >= firstTaggedSection && s.tag != redeliveriesSection && s.has(q)
	})
}

// sectionWriter is where the view of a section is written.
type sectionWriter struct {
	buf   *[]byte
	room  func() bool // call it after each element; false: stop
	moved relocation
}

type sectionView struct {
	tag   byte
	write func(*sectionWriter)
}

func (q *Queue) viewSections() (views []sectionView) {
	for _, s := range sections {
		if s.has(q) {
			views = append(views, sectionView{s.tag, s.view(q)})
		}
	}
	return views
}

func (w *sectionWriter) writeAll(views []sectionView) {
	for _, v := range views {
		*w.buf = append(*w.buf, v.tag)
		v.write(w)
	}
	*w.buf = append(*w.buf, 0)
}

func (m *Machine) decodeSections(q *Queue, r *wire.Reader, keep func(logapi.Ref)) error {
	tag := r.Byte()
	for _, s := range sections {
		if s.tag != tag || r.Err() != nil {
			continue
		}
		s.decode(m, q, r, keep)
		if !s.has(q) {
			r.Fail() // a machine would have left it out
		}
		tag = r.Byte()
	}
	return endSections(r, tag, sections[len(sections)-1].tag)
}

// endSections checks the tag that follows the known sections, of which highest is the last. A section cannot be skipped, because its state
// would be lost.
func endSections(r *wire.Reader, tag, highest byte) error {
	if tag > highest && r.Err() == nil {
		return errtext.Errorf("%w: snapshot with section %d, this binary reads sections up to %d", engine.ErrForeignDir, tag, highest)
	}
	if tag != 0 {
		r.Fail()
	}
	return nil
}

// The tags of the sections that belong to the whole machine. They follow the rules in taggedLayout, in the same form as those of a queue.
const (
	amqpSection             = 1 // it has no content, see amqpFlag
	sendersSection          = 2
	scheduleControlsSection = 3
	leftSessionsSection     = 4
	groupsPerNodeSection    = 5 // it has no content, see Machine.GroupsPerNode
	lastErasureSection      = 6
)

func (m *Machine) appendMachineSections(dst []byte) []byte {
	if m.sawAMQP {
		dst = append(dst, amqpSection)
	}
	if m.senders.Used() {
		dst = m.senders.AppendTo(append(dst, sendersSection))
	}
	if m.schedules.hasControls() {
		dst = m.schedules.appendControls(append(dst, scheduleControlsSection))
	}
	if len(m.members.left) > 0 {
		dst = m.members.appendLeft(append(dst, leftSessionsSection))
	}
	if m.groupsPerNode {
		dst = append(dst, groupsPerNodeSection)
	}
	if m.lastErasure != 0 {
		dst = wire.AppendUvarint(append(dst, lastErasureSection), uint64(m.lastErasure))
	}
	return append(dst, 0)
}

func (m *Machine) decodeMachineSections(r *wire.Reader) error {
	tag := r.Byte()
	if tag == amqpSection {
		m.sawAMQP = true
		tag = r.Byte()
	}
	if tag == sendersSection {
		m.senders.Decode(r)
		tag = r.Byte()
	}
	if tag == scheduleControlsSection && m.Role.Declares() {
		m.schedules.decodeControls(r)
		tag = r.Byte()
	}
	if tag == leftSessionsSection {
		m.members.decodeLeft(r)
		tag = r.Byte()
	}
	if tag == groupsPerNodeSection && m.Role == RoleMetadata {
		m.groupsPerNode = true
		tag = r.Byte()
	}
	if tag == lastErasureSection {
		m.lastErasure = model.Instant(r.Uvarint())
		if m.lastErasure <= 0 {
			r.Fail()
		}
		tag = r.Byte()
	}
	return endSections(r, tag, lastErasureSection)
}
