package brokertest

import (
	"slices"
	"testing"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/boursemq/bourse"
)

// Pairs benchmarks the cost of a feature. Each iteration of b times a round with the feature and one without, in alternating order. It
// reports the median and the quartiles of the throughput with the feature as a share of that without, and the number of pairs in which the
// feature was slower. Out of 20 pairs, chance alone gives 6 to 14 in 96 % of all runs.
//
// Each side of a pair is the sum of turns rounds, taken alternately, so that other load on the machine affects both alike.
func Pairs(b *testing.B, messages, turns int, round func(with bool)) {
	round(true) // to warm up
	var shares, rates []float64
	slower := 0
	for i := 0; b.Loop(); i++ {
		var took [2]float64
		for k := range 2 * turns {
			with, start := (i+k+k/2)%2, time.Now()
			round(with == 1)
			took[with] += time.Since(start).Seconds()
		}
		shares = append(shares, took[0]/took[1])
		rates = append(rates, float64(messages*turns)/took[0])
		if took[1] > took[0] {
			slower++
		}
	}
	slices.Sort(shares)
	slices.Sort(rates)
	n := len(shares)
	b.ReportMetric(0, "ns/op")
	b.ReportMetric(rates[n/2], "msg/s")
	b.ReportMetric((shares[n/2]+shares[(n-1)/2])/2, "of-rate")
	b.ReportMetric(shares[n/4], "q1")
	b.ReportMetric(shares[n-1-n/4], "q3")
	b.ReportMetric(float64(slower), "slower")
}

// Pass publishes that many messages of 100 bytes to a queue with PublishAsync, while a subscription acks them.
func Pass(t testing.TB, b *bourse.Broker, queue string, messages int) {
	sub, err := b.Subscribe(ctx, queue, bourse.SubscribeOptions{Prefetch: 4096})
	require.NoError(t, err)
	go func() { // ends with the last message, which the loop below waits for
		m := bourse.Message{RoutingKey: queue, Body: make([]byte, 100)}
		for range messages {
			b.PublishAsync(ctx, m)
		}
	}()
	for range messages {
		d, err := sub.Next(ctx)
		if err == nil {
			err = d.Ack()
		}
		if err != nil {
			t.Fatal(err)
		}
	}
	require.NoError(t, sub.Close())
}
