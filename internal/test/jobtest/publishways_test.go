package jobtest

import (
	"reflect"
	"slices"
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
