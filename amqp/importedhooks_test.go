package amqp_test

import (
	"bytes"
	"fmt"
	"testing"

	"github.com/stretchr/testify/require"

	"github.com/boursemq/bourse"
	"github.com/boursemq/bourse/admin"
	"github.com/boursemq/bourse/amqp"
)

func init() {
	amqp.ImportDefinitions = func(t *testing.T, b *bourse.Broker, forAMQP bool, file []byte) string {
		d, err := admin.DefinitionsOptions{AMQP: forAMQP}.Import(t.Context(), b, bytes.NewReader(file))
		require.NoError(t, err)
		return fmt.Sprint(d.Omissions)
	}
	amqp.ReadDefinitions = func(t *testing.T, forAMQP bool, file []byte) []bourse.Declaration {
		d, err := admin.DefinitionsOptions{AMQP: forAMQP}.Read(bytes.NewReader(file))
		require.NoError(t, err)
		return d.Declarations
	}
	amqp.WriteDefinitions = func(t *testing.T, d bourse.Declaration) []byte {
		var file bytes.Buffer
		_, err := admin.WriteDefinitions(&file, "", d)
		require.NoError(t, err)
		return file.Bytes()
	}
}
