package apijson

import (
	"bytes"
	"encoding/json"
	"reflect"
	"testing"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/boursemq/bourse"
	"github.com/boursemq/bourse/internal/model"
	"github.com/boursemq/bourse/internal/test/tagged"
)

func throughJSON(t *testing.T, q bourse.Queue) (string, bourse.Queue) {
	text, err := json.Marshal(EncodeQueue(q))
	require.NoError(t, err)
	back, err := ReadQueue(q.Name, func(into any) error {
		_, err := Decode(bytes.NewReader(text), into)
		return err
	})
	require.NoError(t, err)
	return string(text), back
}

func TestEachSettingSurvivesJSON(t *testing.T) {
	for _, s := range model.QueueSettings {
		_, q := throughJSON(t, bourse.Queue{})
		require.False(t, HasSetting(q, s), s.Name)
		q.Priorities = 2
		switch v := fieldAt(&q, s.Name); v.Kind() {
		case reflect.Bool:
			v.SetBool(true)
		case reflect.Slice:
			v.Set(reflect.MakeSlice(v.Type(), 1, 1))
		default:
			v.Set(reflect.ValueOf(3).Convert(v.Type()))
		}
		require.True(t, HasSetting(q, s), s.Name)
		_, back := throughJSON(t, q)
		require.Equal(t, q, back, s.Name)
	}
}

func TestADurationThatIsOffIsZeroInJSON(t *testing.T) {
	const off = time.Duration(-1)
	tagged.Setting(t, "Expires", time.Hour, off)
	text, back := throughJSON(t, bourse.Queue{Expires: off})
	require.Contains(t, text, `"expires_ms":0`)
	require.Equal(t, off, back.Expires)
}
