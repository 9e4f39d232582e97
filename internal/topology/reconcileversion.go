package topology

import (
	"slices"
	"strings"

	"github.com/boursemq/bourse/internal/model"
	"github.com/boursemq/bourse/internal/route"
	"github.com/boursemq/bourse/internal/wire"
)

// MaxVersionKeys is the number of keys for which a topology can remember a version.
const MaxVersionKeys = 1000

func (t *Topology) findVersion(key string) (int, bool) {
	return slices.BinarySearchFunc(t.versions, key, func(v model.Version, key string) int { return strings.Compare(v.Key, key) })
}

// VersionOf returns the number that t remembers for a key, or 0.
func (t *Topology) VersionOf(key string) uint64 {
	if i, ok := t.findVersion(key); ok {
		return t.versions[i].Number
	}
	return 0
}

// newerThan returns the number that t remembers for the key of v if that is higher, and else 0.
func (t *Topology) newerThan(v model.Version) uint64 {
	if i, ok := t.findVersion(v.Key); ok && v.Number != 0 && t.versions[i].Number > v.Number {
		return t.versions[i].Number
	}
	return 0
}

// Remembers reports whether recording v would change nothing: v is no version, or t has the same or a higher one.
func (t *Topology) Remembers(v model.Version) bool {
	i, known := t.findVersion(v.Key)
	return v.Number == 0 || known && t.versions[i].Number >= v.Number
}

// withVersion returns a topology that remembers v, which is t itself if that changes nothing.
func (t *Topology) withVersion(v model.Version) (*Topology, error) {
	i, known := t.findVersion(v.Key)
	switch {
	case v.Number == 0 || known && t.versions[i] == v:
		return t, nil
	case !known && len(t.versions) >= MaxVersionKeys:
		return t, route.TooMany("ReconcileOptions.VersionKey", MaxVersionKeys, "keys")
	}
	next := t.Clone()
	next.versions = slices.Concat(t.versions[:i], []model.Version{v}, t.versions[i+int(bit(known)):])
	return next, nil
}

// AppendVersions appends the versions for a snapshot: count, then by key: key, number.
func (t *Topology) AppendVersions(dst []byte) []byte {
	dst = wire.AppendUvarint(dst, uint64(len(t.versions)))
	for _, v := range t.versions {
		dst = v.AppendTo(dst)
	}
	return dst
}

// DecodeVersions reads what AppendVersions wrote. t must not be shared yet.
func (t *Topology) DecodeVersions(r *wire.Reader) {
	for i := range r.Count(2) {
		v := model.DecodeVersion(r)
		if r.Err() != nil || i >= MaxVersionKeys || i > 0 && t.versions[i-1].Key >= v.Key {
			r.Fail()
			return
		}
		t.versions = append(t.versions, v)
	}
}

// HasVersions reports whether t remembers any version.
func (t *Topology) HasVersions() bool { return len(t.versions) > 0 }
