package model

import (
	"github.com/boursemq/bourse/engine"
	"github.com/boursemq/bourse/internal/route"
	"github.com/boursemq/bourse/internal/wire"
)

// Pruning says which schedules and bindings a CmdReconcile removes if it does not declare them.
type Pruning struct {
	On     bool
	Prefix string // of the name of a schedule, or of the target of a binding
}

// Version is the release of the program that a CmdReconcile comes from. The topology remembers the highest number for each key, and a
// command with a lower number changes nothing. The zero value is no version, and such a command is always applied.
type Version struct {
	Key    string
	Number uint64
}

// AppendTo appends the key and the number.
func (v Version) AppendTo(dst []byte) []byte {
	return wire.AppendUvarint(wire.AppendString(dst, v.Key), v.Number)
}

// DecodeVersion reads what Version.AppendTo wrote, and fails r unless it is a valid version.
func DecodeVersion(r *wire.Reader) Version {
	v := Version{r.String(), r.Uvarint()}
	if v.Number == 0 || len(v.Key) > route.MaxNameBytes {
		r.Fail()
	}
	return v
}

// DifferenceKind has the values of bourse.ChangeKind.
type DifferenceKind uint8

const (
	Created DifferenceKind = 1 + iota
	Updated
	Removed
)

// Difference is one change of a CmdReconcile.
type Difference struct {
	Kind DifferenceKind
	Declaration
	Fields []engine.FieldDiff // of an update
}

// Reconciled is the result of a CmdReconcile.
type Reconciled struct {
	Differences []Difference
	Newer       uint64 // the higher version that kept the command from changing anything; 0: it was applied
}

// AppendDifferences appends the declarations as AppendDeclarations does, and then kind and fields of each. It calls each for
// every unit of its work.
func AppendDifferences(dst []byte, all []Difference, each func()) []byte {
	ds := make([]Declaration, len(all))
	for i := range all {
		ds[i] = all[i].Declaration
	}
	dst = AppendDeclarationsCounted(dst, ds, func(d Declaration) { CountEffort(d, each) })
	for _, c := range all {
		dst = AppendFieldDiffs(append(dst, byte(c.Kind)), c.Fields)
	}
	return dst
}

// DecodeReconciled reads the data of the answer to a CmdReconcile that was not refused.
func DecodeReconciled(b []byte) (c Reconciled, err error) {
	r := wire.NewReader(b)
	for _, d := range DecodeDeclarations(&r) {
		c.Differences = append(c.Differences, Difference{DifferenceKind(r.Byte()), d, DecodeFieldDiffs(&r)})
	}
	if r.Len() > 0 {
		c.Newer = r.Uvarint()
	}
	return c, r.Done()
}

// AppendFieldDiffs appends a count, and for each field its name and its two values.
func AppendFieldDiffs(dst []byte, fields []engine.FieldDiff) []byte {
	dst = wire.AppendUvarint(dst, uint64(len(fields)))
	for _, f := range fields {
		dst = wire.AppendString(wire.AppendString(wire.AppendString(dst, f.Field), f.Have), f.Want)
	}
	return dst
}

// DecodeFieldDiffs reads what AppendFieldDiffs wrote.
func DecodeFieldDiffs(r *wire.Reader) (fields []engine.FieldDiff) {
	for range r.Count(3) {
		fields = append(fields, engine.FieldDiff{Field: r.String(), Have: r.String(), Want: r.String()})
	}
	return fields
}
