package prometheus_test

// Goal: a scrape is well-formed and says what the broker did, and no counter decreases or loses a message as queues come and go. Method:
// scrapes of real brokers, read by a strict parser. promtool_test.go gives the same text to Prometheus's own parser.

import (
	"context"
	"fmt"
	"maps"
	"math/rand/v2"
	"net/http"
	"strings"
	"sync"
	"testing"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/boursemq/bourse"
	"github.com/boursemq/bourse/admin/internal/prometheus"
	"github.com/boursemq/bourse/internal/test/admintest"
	"github.com/boursemq/bourse/internal/test/brokertest"
	"github.com/boursemq/bourse/internal/test/inspect"
	"github.com/boursemq/bourse/internal/test/testenv"
)

const awkwardQueue = `a"} 1 \n\ {é} #`

// busyBroker has done something of everything.
func busyBroker(t *testing.T) *bourse.Broker {
	ctx, clock := t.Context(), bourse.NewTestClock(time.Unix(1e9, 0))
	b := brokertest.Open(t, bourse.Options{Dir: t.TempDir(), Clock: clock, Preallocate: 1},
		bourse.Queue{Name: "mail", Priorities: 2, MaxMessages: 8, DeadLetter: bourse.DeadLetter{RoutingKey: "mail.dead"}},
		bourse.Queue{Name: "mail.dead"}, bourse.Queue{Name: "jobs"}, bourse.Queue{Name: awkwardQueue},
		bourse.Schedule{Name: `"hourly"`, Every: time.Hour, Message: bourse.Message{RoutingKey: awkwardQueue}})
	clock.Advance(time.Hour)
	brokertest.Send(t, b, "mail", "acked", "rejected", "released", "old")
	clock.Advance(20 * time.Second)
	get := func() *bourse.Delivery {
		d, err := b.Get(ctx, "mail")
		require.NoError(t, err)
		return d
	}
	require.NoError(t, get().Ack())
	require.NoError(t, get().Reject("no"))
	require.NoError(t, get().Release(0))
	get()
	require.NoError(t, b.Publish(ctx, bourse.Message{RoutingKey: "mail", Priority: 1}))
	require.NoError(t, b.Publish(ctx, bourse.Message{RoutingKey: "mail", Delay: time.Hour}))
	require.NoError(t, b.Publish(ctx, bourse.Message{RoutingKey: "nowhere", Transient: true}))
	require.Error(t, b.Publish(ctx, bourse.Message{Exchange: "nowhere"}))
	require.NoError(t, b.Pause(ctx, "mail"))
	brokertest.Send(t, b, "jobs", "job")
	work, stop := context.WithCancel(ctx)
	require.NoError(t, b.Work(work, "jobs", func(context.Context, *bourse.Delivery) error {
		clock.Advance(2 * time.Second)
		stop()
		return nil
	}, bourse.WorkOptions{Middleware: bourse.Chain(bourse.Metrics())}))
	clock.Advance(0)
	return b
}

func TestMetrics(t *testing.T) {
	b := busyBroker(t)
	s := admintest.Scrape(t, newHandler(b))
	s.Has(t, map[string]float64{
		`queue_messages{queue="mail"}`:                                       4,
		`queue_messages_ready{queue="mail"}`:                                 2,
		`queue_messages_unacked{queue="mail"}`:                               1,
		`queue_messages_delayed{queue="mail"}`:                               1,
		`queue_oldest_message_age_seconds{queue="mail"}`:                     22, // behind one of a higher priority
		`queue_limit_used_ratio{queue="mail"}`:                               float64(brokertest.Stats(t, b, "mail").Length) / 8,
		`queue_paused{queue="mail"}`:                                         1,
		`queue_dead_letters{queue="mail.dead"}`:                              1,
		`queue_dead_letters{queue="mail"}`:                                   0,
		`queue_messages_published_total{queue="mail"}`:                       6,
		`queue_messages_delivered_total{queue="mail"}`:                       4,
		`queue_messages_acked_total{queue="mail"}`:                           1,
		`queue_messages_failed_total{queue="mail"}`:                          1,
		`queue_messages_released_total{queue="mail"}`:                        1,
		`queue_messages_dead_lettered_total{queue="mail",reason="rejected"}`: 1,
		`queue_messages_dead_lettered_total{queue="mail",reason="expired"}`:  0,
		`queue_wait_duration_seconds_bucket{queue="mail",le="10"}`:           0,
		`queue_wait_duration_seconds_bucket{queue="mail",le="30"}`:           3,
		`queue_wait_duration_seconds_bucket{queue="mail",le="+Inf"}`:         3,
		`queue_wait_duration_seconds_sum{queue="mail"}`:                      60,
		`queue_handler_duration_seconds_bucket{queue="jobs",le="1"}`:         0,
		`queue_handler_duration_seconds_bucket{queue="jobs",le="2.5"}`:       1,
		`jobs_total{queue="jobs",kind="",result="done"}`:                     1,
		`job_duration_seconds_sum{queue="jobs",kind=""}`:                     2,
		`queue_handler_duration_seconds_sum{queue="jobs"}`:                   2,
		`queue_messages_ready{queue="a\"} 1 \\n\\ {é} #"}`:                   1,
		`schedule_last_fire_timestamp_seconds{schedule="\"hourly\""}`:        1e9 + 3600,
		`global_messages_received_total`:                                     9,
		`global_messages_confirmed_total`:                                    8,
		`global_messages_nacked_total`:                                       1,
		`global_messages_unroutable_dropped_total`:                           1,
		`global_messages_routed_total`:                                       9,
		`global_messages_acknowledged_total`:                                 2,
		`global_messages_dead_lettered_total{reason="rejected"}`:             1,
		`publish_confirm_duration_seconds_count`:                             7,
		`memory_limit_bytes`:                                                 512 << 20,
		`disk_alarm`:                                                         0,
	})
	require.Positive(t, s.Series["log_syncs_total"])
	require.Positive(t, s.Series[`memory_used_bytes{use="messages"}`])
	require.NotContains(t, s.Text, `queue="`+prometheus.OtherQueues)
}

func TestMetricsOfTheMostQueues(t *testing.T) {
	testenv.NotQuick(t)
	b := brokerWithQueues(t, bourse.Options{}, bourse.MaxQueues-1)
	s := admintest.Scrape(t, newHandler(b))
	for _, name := range []string{"queue_messages_ready", "queue_messages_published_total"} {
		sum, n := s.Sum(name)
		require.EqualValues(t, bourse.MaxQueues-2, sum)
		require.Equal(t, maxQueues+2, n)
	}
	require.Less(t, len(s.Series), 90*maxQueues)
}

// What Prometheus would add up from the increases of all series is what has happened.
func TestMetricsAddUpWhileQueuesComeAndGo(t *testing.T) {
	ctx, random := t.Context(), rand.New(rand.NewPCG(16, 2))
	b := brokertest.Open(t, bourse.Options{})
	h := prometheus.NewHandler(b, prometheus.Options{MaxQueues: 2})
	before := admintest.Scrape(t, h)
	happened, increases := map[string]float64{}, map[string]float64{}
	for range 100 {
		for range 6 {
			q := bourse.Queue{Name: fmt.Sprint(random.IntN(5))}
			require.NoError(t, b.Declare(ctx, q))
			switch random.IntN(4) {
			case 0:
				require.NoError(t, b.Delete(ctx, q))
			case 1:
				happened["queue_wait_duration_seconds_count"] += float64(len(brokertest.Drain(t, b, q.Name)))
			default:
				brokertest.Send(t, b, q.Name, "m")
				happened["queue_messages_published_total"]++
			}
		}
		s := admintest.Scrape(t, h)
		s.Follows(t, before)
		for series, v := range s.Series {
			name, _, _ := strings.Cut(series, "{")
			increases[name] += v - before.Series[series]
		}
		for name, n := range happened {
			require.Equal(t, n, increases[name], name)
		}
		_, n := s.Sum("queue_messages_ready")
		require.LessOrEqual(t, n, 4)
		before = s
	}
}

func TestMetricsBesideTraffic(t *testing.T) {
	testenv.NotQuick(t)
	b := brokertest.Open(t, bourse.Options{})
	h := prometheus.NewHandler(b, prometheus.Options{MaxQueues: 2})
	const queues, rounds, batch = 4, 30, 20
	var traffic, scrapers sync.WaitGroup
	for i := range queues {
		traffic.Go(func() {
			q := bourse.Queue{Name: fmt.Sprint(i), Transient: i%2 == 0}
			for range rounds {
				if err := b.Declare(t.Context(), q); err != nil {
					t.Error(err)
				}
				brokertest.Send(t, b, q.Name, make([]string, batch)...)
				brokertest.Drain(t, b, q.Name)
				if err := b.Delete(t.Context(), q); err != nil {
					t.Error(err)
				}
			}
		})
	}
	for range 2 {
		scrapers.Go(func() {
			var before admintest.Metrics
			for range rounds {
				s := admintest.Scrape(t, h)
				s.Follows(t, before)
				before = s
				// The other scraper may see that a queue is gone, and its series then begin again.
				maps.DeleteFunc(before.Series, func(series string, _ float64) bool {
					return strings.Contains(series, `queue="`) && !strings.Contains(series, `queue="bourse.`)
				})
			}
		})
	}
	traffic.Wait()
	scrapers.Wait()
	testenv.Until(t, func() bool { return inspect.Activity(t, b).Total.Enqueued >= queues*rounds*batch })
	admintest.Scrape(t, h).Has(t, map[string]float64{"global_messages_routed_total": queues * rounds * batch})
}

func TestClientMetricsAreBounded(t *testing.T) {
	all := []bourse.ClientStats{{Name: "a\"} 1\n\\\xff"}, {Name: ""}}
	for i := range 1000 {
		all = append(all, bourse.ClientStats{ID: fmt.Sprint(i), Name: fmt.Sprint("w", i%500), Connected: i < 500})
	}
	s := admintest.ParseMetrics(t, prometheus.ClientMetrics(all))
	s.Has(t, map[string]float64{
		"clients": 1002, `client_sessions{client="a\"} 1\n\\�"}`: 1, `client_sessions{client=""}`: 1, `client_sessions{client="w97"}`: 2,
		`client_sessions_reconnecting{client="w97"}`: 1, `client_sessions{client="bourse.other"}`: 804,
	})
	require.Len(t, s.Series, 1+5*101)
}

// maxQueues is the default of admin.MetricsOptions.MaxQueues.
const maxQueues = 100

func newHandler(b *bourse.Broker) http.Handler {
	return prometheus.NewHandler(b, prometheus.Options{MaxQueues: maxQueues})
}
