package messagetest

// Goal: the methods of model.Message that copy and measure a message know all its fields. Method: the samples, and reflection.

import (
	"reflect"
	"slices"
	"testing"
	"unsafe"

	"github.com/stretchr/testify/assert"
	"github.com/stretchr/testify/require"

	"github.com/boursemq/bourse"
	"github.com/boursemq/bourse/internal/backend"
	"github.com/boursemq/bourse/internal/model"
	"github.com/boursemq/bourse/internal/test/brokertest"
	"github.com/boursemq/bourse/internal/wire"
)

// full returns the sample with all fields.
func full(t *testing.T) model.Message {
	samples := Samples(t, "exchange")
	m := *backend.MessageOf(&samples[len(samples)-1])
	m.Headers["bytes"] = []byte("b")
	return m
}

// addresses returns where v keeps what its holder could modify, and also its strings if text is set.
func addresses(v reflect.Value, text bool) (all []uintptr) {
	switch kind := v.Kind(); {
	case v.IsZero(), v.Type().PkgPath() == "time":
	case kind == reflect.String && text:
		all = append(all, v.Pointer())
	case kind == reflect.Interface:
		all = addresses(v.Elem(), text)
	case kind == reflect.Pointer:
		all = append(addresses(v.Elem(), text), v.Pointer())
	case kind == reflect.Slice, kind == reflect.Map:
		all = append(all, v.Pointer())
		for _, element := range v.Seq2() {
			all = append(all, addresses(element, text)...)
		}
	case kind == reflect.Struct:
		for _, field := range v.Fields() {
			all = append(all, addresses(field, text)...)
		}
	}
	return all
}

func TestCloneContentSharesNothing(t *testing.T) {
	original := full(t)
	clone := original
	clone.CloneContent()
	require.Equal(t, original, clone)
	for field, v := range reflect.ValueOf(clone).Fields() {
		for _, address := range addresses(v, false) {
			assert.NotContains(t, addresses(reflect.ValueOf(original), false), address, "CloneContent must copy %s", field.Name)
		}
	}
}

func TestDropContentKeepsNoReference(t *testing.T) {
	m := full(t)
	m.DropContent()
	for field, v := range reflect.ValueOf(m).Fields() {
		assert.Empty(t, addresses(v, false), "DropContent must clear %s", field.Name)
	}
}

func TestDetachLeavesOnlyTheBodyInTheCommand(t *testing.T) {
	cmd := model.AppendMessage(nil, new(full(t)), model.MessageID{}, nil)
	var envelope model.Envelope
	envelope.Decode(new(wire.NewReader(cmd)))
	var m model.Message
	require.NoError(t, envelope.Message(cmd, &m))
	m.Detach()
	start := uintptr(unsafe.Pointer(unsafe.SliceData(cmd)))
	for field, v := range reflect.ValueOf(m).Fields() {
		for _, address := range addresses(v, true) {
			assert.Equal(t, field.Name == "Body", address-start < uintptr(len(cmd)), "whether %s is in the command after Detach", field.Name)
		}
	}
}

func TestSizeCountsEveryFieldThatCanGrow(t *testing.T) {
	for field, v := range reflect.ValueOf(full(t)).Fields() {
		if len(addresses(v, true)) > 0 {
			var alone model.Message
			reflect.ValueOf(&alone).Elem().FieldByIndex(field.Index).Set(v)
			assert.Positive(t, alone.Size(), "Size must count %s", field.Name)
		}
	}
	const fixedBytes = 64 // flags, lengths, numbers and times
	m := full(t)
	assert.InDelta(t, len(model.AppendMessage(nil, &m, model.MessageID{}, nil)), m.Size(), fixedBytes)
}

func TestAPageOfJobsCountsMoreThanBodies(t *testing.T) {
	const jobs = 40 // their properties exceed the 4 MiB of a page
	b := brokertest.Open(t, bourse.Options{}, bourse.Queue{Name: "q"})
	m := bourse.Message{RoutingKey: "q", Properties: make([]byte, bourse.MaxPropertyBytes)}
	require.NoError(t, b.PublishBatch(t.Context(), slices.Repeat([]bourse.Message{m}, jobs)))
	page, err := b.Jobs(t.Context(), bourse.JobQuery{Limit: 2 * jobs})
	require.NoError(t, err)
	require.Less(t, len(page.Jobs), jobs)
	require.NotEmpty(t, page.Next)
}
