package admin_test

// Goal: a scrape is well-formed, says what the broker did, and no counter in it falls or loses a message, whatever queues come and go.
// Method: scrapes of real brokers, read by a strict parser. metricsfiles_test.go gives the same text to Prometheus's own.

import (
	"context"
	"fmt"
	"maps"
	"math/rand/v2"
	"net/http"
	"net/http/httptest"
	"regexp"
	"strconv"
	"strings"
	"sync"
	"testing"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/boursemq/bourse"
	"github.com/boursemq/bourse/admin"
	"github.com/boursemq/bourse/internal/test/brokertest"
	"github.com/boursemq/bourse/internal/test/patience"
)

// scraped is a scrape. Its series are written as in the text, without the prefix.
type scraped struct {
	text   string
	series map[string]float64
	kinds  map[string]string // by family
}

var (
	metricLine   = regexp.MustCompile(`^bourse_([a-z_]+)(\{[a-z]+="(?:[^"\\]|\\[\\"n])*"(?:,[a-z]+="(?:[^"\\]|\\[\\"n])*")*\})? (\S+)$`)
	metricSuffix = regexp.MustCompile(`_(bucket|sum|count)$`)
)

func scrape(t testing.TB, h http.Handler) scraped {
	t.Helper()
	w := httptest.NewRecorder()
	h.ServeHTTP(w, httptest.NewRequest(http.MethodGet, "/metrics", nil))
	require.Equal(t, http.StatusOK, w.Code)
	require.Equal(t, "text/plain; version=0.0.4; charset=utf-8", w.Header().Get("Content-Type"))
	return parseScrape(t, w.Body.String())
}

func parseScrape(t testing.TB, text string) scraped {
	t.Helper()
	s := scraped{text, map[string]float64{}, map[string]string{}}
	family := ""
	for line := range strings.Lines(s.text) {
		line = strings.TrimSuffix(line, "\n")
		if rest, ok := strings.CutPrefix(line, "# TYPE bourse_"); ok {
			name, kind, _ := strings.Cut(rest, " ")
			require.NotContains(t, s.kinds, name)
			family = name
			s.kinds[name] = kind
		} else if !strings.HasPrefix(line, "# HELP bourse_") {
			m := metricLine.FindStringSubmatch(line)
			require.NotNil(t, m, line)
			v, err := strconv.ParseFloat(m[3], 64)
			if _, twice := s.series[m[1]+m[2]]; err != nil || twice || metricSuffix.ReplaceAllString(m[1], "") != family {
				t.Fatalf("in %s: %s", family, line)
			}
			s.series[m[1]+m[2]] = v
		}
	}
	return s
}

func (s scraped) has(t *testing.T, want map[string]float64) {
	t.Helper()
	for series, v := range want {
		got, ok := s.series[series]
		require.True(t, ok, "there is no %s", series)
		require.InDelta(t, v, got, 1e-9, series)
	}
}

// sum adds all series of a metric.
func (s scraped) sum(name string) (sum float64, n int) {
	for series, v := range s.series {
		if strings.HasPrefix(series, name+"{") {
			sum = sum + v
			n = n + 1
		}
	}
	return sum, n
}

// follows checks that no counter is lower than it was before.
func (s scraped) follows(t *testing.T, before scraped) {
	t.Helper()
	for series, v := range s.series {
		name, _, _ := strings.Cut(series, "{")
		if v < before.series[series] && s.kinds[metricSuffix.ReplaceAllString(name, "")] != "gauge" {
			t.Errorf("%s has fallen from %v to %v", series, before.series[series], v)
		}
	}
}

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
	require.NoError(t, b.Publish(ctx, bourse.Message{RoutingKey: "nowhere"}))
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
	s := scrape(t, admin.Metrics(b))
	s.has(t, map[string]float64{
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
	require.Positive(t, s.series["log_syncs_total"])
	require.Positive(t, s.series[`memory_used_bytes{use="messages"}`])
	require.NotContains(t, s.text, `queue="`+admin.OtherQueues)
}

func TestMetricsRefusals(t *testing.T) {
	b := brokertest.Open(t, bourse.Options{})
	for _, most := range []int{-2, bourse.MaxQueues + 1} {
		_, err := admin.MetricsWith(b, admin.MetricsOptions{MaxQueues: most})
		require.ErrorIs(t, err, bourse.ErrInvalid)
		require.ErrorContains(t, err, "MetricsOptions.MaxQueues")
	}
	h, err := admin.MetricsWith(b, admin.MetricsOptions{MaxQueues: bourse.NoLimit})
	require.NoError(t, err)
	status := func(method string) int {
		w := httptest.NewRecorder()
		h.ServeHTTP(w, httptest.NewRequest(method, "/", nil))
		return w.Code
	}
	require.Equal(t, []int{200, 405}, []int{status(http.MethodHead), status(http.MethodPost)})
	require.NoError(t, b.Close())
	require.Equal(t, http.StatusServiceUnavailable, status(http.MethodGet))
}

func TestMetricsWhichQueuesHaveSeries(t *testing.T) {
	b := brokertest.Open(t, bourse.Options{}, bourse.Queue{Name: "job.a"}, bourse.Queue{Name: "job.b"}, bourse.Queue{Name: "reply"})
	h, err := admin.MetricsWith(b, admin.MetricsOptions{MaxQueues: 1, Prefixes: []string{"job."}})
	require.NoError(t, err)
	brokertest.Send(t, b, "job.a", "1")
	brokertest.Send(t, b, "job.b", "1", "2")
	brokertest.Send(t, b, "reply", "1", "2", "3")
	scrape(t, h).has(t, map[string]float64{
		`queue_messages_ready{queue="job.b"}`: 2, `queue_messages_ready{queue="bourse.other"}`: 4, `queues_without_series`: 2,
		`queue_messages_ready{queue="bourse.parked"}`: 0,
	})
	brokertest.Send(t, b, "job.a", "2", "3", "4")
	scrape(t, h).has(t, map[string]float64{`queue_messages_ready{queue="job.b"}`: 2}) // it keeps its place

	brokertest.Send(t, b, "job.b", "3")
	require.NoError(t, b.Delete(t.Context(), bourse.Queue{Name: "job.b"}))
	s := scrape(t, h)
	require.NotContains(t, s.text, "job.b")
	s.has(t, map[string]float64{
		`queue_messages_ready{queue="job.a"}`: 4, `queue_messages_published_total{queue="job.a"}`: 0,
		`queue_messages_published_total{queue="bourse.other"}`: 8, `global_messages_routed_total`: 10,
	})

	require.NoError(t, b.Delete(t.Context(), bourse.Queue{Name: "job.a"}))
	require.NoError(t, b.Declare(t.Context(), bourse.Queue{Name: "job.a"}))
	brokertest.Send(t, b, "job.a", "1")
	scrape(t, h).has(t, map[string]float64{`queue_messages_published_total{queue="job.a"}`: 1}) // another queue of that name goes on there
}

func TestMetricsOfTheMostQueues(t *testing.T) {
	b := brokerWithQueues(t, bourse.Options{}, bourse.MaxQueues-1)
	s := scrape(t, admin.Metrics(b))
	for _, name := range []string{"queue_messages_ready", "queue_messages_published_total"} {
		sum, n := s.sum(name)
		require.EqualValues(t, bourse.MaxQueues-2, sum)
		require.Equal(t, admin.DefaultMetricsQueues+2, n)
	}
	require.Less(t, len(s.series), 90*admin.DefaultMetricsQueues)
}

// What Prometheus would add up from the increases of all series is what has happened.
func TestMetricsAddUpWhileQueuesComeAndGo(t *testing.T) {
	ctx, random := t.Context(), rand.New(rand.NewPCG(16, 2))
	b := brokertest.Open(t, bourse.Options{})
	h, err := admin.MetricsWith(b, admin.MetricsOptions{MaxQueues: 2})
	require.NoError(t, err)
	before := scrape(t, h)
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
		s := scrape(t, h)
		s.follows(t, before)
		for series, v := range s.series {
			name, _, _ := strings.Cut(series, "{")
			increases[name] += v - before.series[series]
		}
		for name, n := range happened {
			require.Equal(t, n, increases[name], name)
		}
		_, n := s.sum("queue_messages_ready")
		require.LessOrEqual(t, n, 4)
		before = s
	}
}

func TestMetricsBesideTraffic(t *testing.T) {
	b := brokertest.Open(t, bourse.Options{})
	h, err := admin.MetricsWith(b, admin.MetricsOptions{MaxQueues: 2})
	require.NoError(t, err)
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
			var before scraped
			for range rounds {
				s := scrape(t, h)
				s.follows(t, before)
				before = s
				// The other scraper may see that a queue is gone, and its series then begin again.
				maps.DeleteFunc(before.series, func(series string, _ float64) bool {
					return strings.Contains(series, `queue="`) && !strings.Contains(series, `queue="bourse.`)
				})
			}
		})
	}
	traffic.Wait()
	scrapers.Wait()
	patience.Until(t, func() bool { return b.Activity().Total.Enqueued >= queues*rounds*batch })
	scrape(t, h).has(t, map[string]float64{"global_messages_routed_total": queues * rounds * batch})
}
