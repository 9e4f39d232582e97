package cli

import (
	"testing"

	"github.com/stretchr/testify/require"

	"github.com/boursemq/bourse"
	"github.com/boursemq/bourse/internal/test/brokertest"
	"github.com/boursemq/bourse/internal/test/buckettest"
)

func TestStatsShowTheBucket(t *testing.T) {
	opts := bourse.Options{Dir: t.TempDir(), Offsite: bourse.Offsite{Bucket: buckettest.New(), Wait: true}}
	p := testBroker{t: t, b: brokertest.Open(t, opts)}.listening(loopback(t), nil)
	status, out, errs := bourseOn("stats", "-at", p.at)
	require.Equal(t, exitOK, status, errs)
	require.Regexp(t, `\nbucket: ok, lag \w+; confirms wait for their upload\n`, out)
}
