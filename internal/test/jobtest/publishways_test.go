//go:build ci || long

package jobtest

import (
	"context"
	"reflect"
	"slices"
	"strings"
	"testing"

	"github.com/stretchr/testify/require"

	"github.com/boursemq/bourse"
)

// methodsWith returns the names of the methods of the broker and its handles that have a parameter of a matching type.
func methodsWith(matches func(reflect.Type) bool) (names []string) {
	for _, receiver := range []any{new(bourse.Broker), new(bourse.Delivery), new(bourse.Subscription), new(bourse.Inbox), new(bourse.Worker)} {
		for method := range reflect.TypeOf(receiver).Methods() {
			if slices.ContainsFunc(slices.Collect(method.Type.Ins())[1:], matches) {
				names = append(names, method.Name)
			}
		}
	}
	return names
}

func TestEveryWayToPublishIsCrossed(t *testing.T) {
	var crossed []string
	for _, way := range publishWays {
		crossed = append(crossed, way.method)
	}
	require.ElementsMatch(t, crossed, methodsWith(func(parameter reflect.Type) bool {
		if kind := parameter.Kind(); kind == reflect.Slice || kind == reflect.Pointer {
			parameter = parameter.Elem()
		}
		return parameter == reflect.TypeFor[bourse.Message]()
	}), "each method that takes a message needs a row in publishWays")
}

// sharesMemory reports whether a copy of a value refers to memory that its owner can change.
func sharesMemory(t reflect.Type) bool {
	switch t.Kind() {
	case reflect.Slice, reflect.Map, reflect.Pointer:
		return true
	case reflect.Interface:
		return t != reflect.TypeFor[context.Context]()
	case reflect.Struct:
		shared := func(f reflect.StructField) bool { return f.IsExported() && sharesMemory(f.Type) }
		return slices.ContainsFunc(slices.Collect(t.Fields()), shared)
	default:
		return false
	}
}

func TestEveryCallThatSharesMemoryIsClassified(t *testing.T) {
	var classified []string
	for _, names := range map[string]string{
		"reusedArguments checks it":                             "Declare Browse SetResult SaveProgress",
		"it encodes its declarations like Declare":              "Update Reconcile Delete DeleteIf CheckContext",
		"it reads its arguments before it returns":              "ActivityContext Jobs Replay Backup",
		"it copies the weights; a MiddlewareChain is immutable": "Work WorkOne WorkQueues StartWork StartWorkQueues",
		"its argument is a delivery, which the broker has made": "Seen Done",
	} {
		classified = append(classified, strings.Fields(names)...)
	}
	for _, way := range publishWays {
		classified = append(classified, way.method)
	}
	require.ElementsMatch(t, classified, methodsWith(sharesMemory), "say why a call leaves its caller's memory alone once it has returned")
}
