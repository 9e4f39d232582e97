package bourse

import (
	"reflect"
	"testing"

	"github.com/stretchr/testify/require"

	"github.com/boursemq/bourse/internal/model"
)

// Goal: Message.plain may convert without copying. Method: reflection compares the fields.

func TestMessageLayout(t *testing.T) {
	var alike func(a, b reflect.Type)
	alike = func(a, b reflect.Type) {
		switch {
		case a == b:
		case a.Kind() == reflect.Pointer && b.Kind() == reflect.Pointer:
			alike(a.Elem(), b.Elem())
		default:
			require.Equal(t, a.NumField(), b.NumField(), a)
			for i := range a.NumField() {
				require.Equal(t, a.Field(i).Name, b.Field(i).Name)
				alike(a.Field(i).Type, b.Field(i).Type)
			}
		}
	}
	alike(reflect.TypeFor[Message](), reflect.TypeFor[model.Message]())
}
