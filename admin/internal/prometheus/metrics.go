package prometheus

import "github.com/boursemq/bourse"

// counterRow holds the counters and histograms of a queue as one array, so that a single loop adds or subtracts them all.
type counterRow [colHandled + histogramSize]float64

// Indexes into a counterRow.
const (
	colEnqueued = iota
	colDelivered
	colAcked
	colFailed
	colReleased
	colTimedOut
	colRefused
	colDuplicates
	colDiscarded
	colDeaths                                  // one for each of deathReasons
	colWaited  = colDeaths + len(deathReasons) // a histogram
	colHandled = colWaited + histogramSize
)

var deathReasons = [...]string{bourse.ReasonRejected, bourse.ReasonDeliveryLimit, bourse.ReasonExpired, bourse.ReasonMaxLength}

func counterRowOf(a *bourse.QueueActivity) (v counterRow) {
	for i, n := range [colWaited]uint64{
		a.Enqueued, a.Delivered, a.Acked, a.Failed, a.Released, a.TimedOut, a.Rejected, a.Duplicates, a.Discarded,
		a.Deaths.Rejected, a.Deaths.DeliveryLimit, a.Deaths.Expired, a.Deaths.MaxLength,
	} {
		v[i] = float64(n)
	}
	fillHistogram(v[colWaited:], &a.Waited)
	fillHistogram(v[colHandled:], &a.Handled)
	return v
}

// queueCounters exist for each queue, as bourse_queue_messages_…_total, and for all, as bourse_global_messages_…_total.
var queueCounters = [colDeaths]struct{ queue, global, help string }{
	colEnqueued:   {"published", "routed", "Enqueued messages, including dead letters and replays."},
	colDelivered:  {"delivered", "delivered", "Deliveries to consumers, including redeliveries."},
	colAcked:      {"acked", "acknowledged", "Acknowledged messages."},
	colFailed:     {"failed", "failed", "Failed deliveries: nacked, rejected, timed out, or lost with their consumer."},
	colReleased:   {"released", "released", "Deliveries requeued without counting as a failure."},
	colTimedOut:   {"timed_out", "timed_out", "Deliveries that exceeded their ack deadline."},
	colRefused:    {"refused", "refused", "Publishes rejected because the queue was full."},
	colDuplicates: {"duplicate", "duplicate", "Publishes detected as duplicates."},
	colDiscarded:  {"discarded", "discarded", "Dead letters that were discarded."},
}

const deathsHelp = "Dead-lettered messages by reason, including discarded ones."

var queueGauges = []struct {
	name, help string
	of         func(*queueState) float64
}{
	{"messages", "Messages in all states.", func(s *queueState) float64 { return s.ready + s.unacked + s.delayed + s.dying }},
	{"messages_ready", "Messages ready for delivery.", func(s *queueState) float64 { return s.ready }},
	{"messages_unacked", "Messages delivered and not yet acknowledged.", func(s *queueState) float64 { return s.unacked }},
	{"messages_delayed", "Messages scheduled for later, in retry backoff or suspended.", func(s *queueState) float64 { return s.delayed }},
	{"messages_suspended", "Durable jobs that sleep or await a signal.", func(s *queueState) float64 { return s.suspended }},
	{"messages_retrying", "Delayed messages that have failed and wait for a retry.", func(s *queueState) float64 { return s.retrying }},
	{"messages_dying", "Dead letters not yet moved to a dead-letter queue.", func(s *queueState) float64 { return s.dying }},
	{"messages_bytes", "Size of all messages, including headers and names.", func(s *queueState) float64 { return s.bytes }},
	{"oldest_message_age_seconds", "Age of the oldest ready message.", func(s *queueState) float64 { return s.oldest }},
	{"lag_seconds", "Time for which the next ready message has been due.", func(s *queueState) float64 { return s.lag }},
	{"dead_letters", "Backlog of a dead-letter queue; 0 for other queues.", func(s *queueState) float64 { return s.deadLetters }},
	{"consumers", "Consumers of the queue.", func(s *queueState) float64 { return s.consumers }},
	{"publishes_waiting", "Publishes blocked because the queue is full.", func(s *queueState) float64 { return s.waiting }},
	{"limit_used_ratio", "Highest used fraction of MaxMessages and MaxBytes.", func(s *queueState) float64 { return s.full }},
	{"paused", "1 if the queue is paused.", func(s *queueState) float64 { return s.paused }},
}

func (t *textWriter) queues(queues []*queueSeries) {
	for _, g := range queueGauges {
		t.family("queue_"+g.name, "gauge", g.help)
		for _, q := range queues {
			t.sample("", g.of(&q.state), q.label)
		}
	}
	for i, c := range queueCounters {
		t.family("queue_messages_"+c.queue+"_total", "counter", c.help)
		for _, q := range queues {
			t.sample("", q.counts[i], q.label)
		}
	}
	t.family("queue_messages_dead_lettered_total", "counter", deathsHelp)
	for i, reason := range deathReasons {
		label := formatLabel("reason", reason)
		for _, q := range queues {
			t.sample("", q.counts[colDeaths+i], q.label, label)
		}
	}
	t.family("queue_wait_duration_seconds", "histogram", "Time from when a message became ready to its first delivery.")
	for _, q := range queues {
		t.histogram(q.counts[colWaited:], q.label)
	}
	t.family("queue_handler_duration_seconds", "histogram", "Run time of Work handlers in this process.")
	for _, q := range queues {
		t.histogram(q.counts[colHandled:], q.label)
	}
}

func (t *textWriter) broker(s *bourse.Stats, a *bourse.Activity, total counterRow, received uint64, others int) {
	t.counter("global_messages_received_total", "Publishes, successful or not.", received)
	t.counter("global_messages_confirmed_total", "Confirmed publishes, including unroutable ones.", a.Confirmed)
	t.counter("global_messages_nacked_total", "Failed publishes.", a.Failed)
	t.counter("global_messages_unroutable_dropped_total", "Unroutable messages that were confirmed and dropped.", s.Unroutable)
	t.counter("global_messages_parked_total", "Dead letters parked because their DeadLetter target could not be used.", s.Parked)
	t.gauge("global_messages_unconfirmed", "Publishes that are not confirmed yet.", float64(s.Pending))
	t.gauge("global_publishes_waiting", "Publishes blocked by the memory limit or by MaxPending.", float64(s.Memory.Waiters))
	for i, c := range queueCounters {
		t.family("global_messages_"+c.global+"_total", "counter", c.help)
		t.sample("", total[i])
	}
	t.family("global_messages_dead_lettered_total", "counter", deathsHelp)
	for i, reason := range deathReasons {
		t.sample("", total[colDeaths+i], formatLabel("reason", reason))
	}
	var confirm [histogramSize]float64
	fillHistogram(confirm[:], &a.Confirm)
	t.family("publish_confirm_duration_seconds", "histogram", "Time from a publish to its confirm.")
	t.histogram(confirm[:], "")
	t.gauge("queues", "Number of queues, including the parking queue.", float64(len(s.Queues)))
	t.gauge("queues_without_series", "Queues that are aggregated as "+OtherQueues+".", float64(others))
	t.counter("logger_records_dropped_total", "Log messages dropped because Options.Logger was too slow.", s.LogDropped)
	t.memory(&s.Memory)
	if s.Storage != (bourse.StorageStats{}) {
		t.storage(&s.Storage)
	}
	if s.Disk.State != "" {
		t.disk(&s.Disk)
	}
	var lastBackup float64
	if !s.LastBackup.IsZero() {
		lastBackup = float64(s.LastBackup.Unix())
	}
	t.gauge("last_backup_timestamp_seconds", "Start of the last complete backup since the broker was opened; 0 before the first.",
		lastBackup)
	t.offsite(&s.Offsite)
}

func (t *textWriter) offsite(o *bourse.OffsiteStats) {
	if o.State == "" {
		return
	}
	replaced := o.State == "replaced"
	t.gauge("offsite_lag_seconds", "Age of the oldest record that a restore from the bucket would lack.", o.Lag.Seconds())
	t.gauge("offsite_behind", "1 while the uploads to the bucket are behind or have failed.", boolValue(o.State != "ok" && !replaced))
	t.gauge("offsite_replaced", "1 once another instance has taken over the bucket.", boolValue(replaced))
}

func (t *textWriter) disk(d *bourse.DiskStats) {
	t.family("disk_state", "gauge", "Always 1. The label is ok, slow, read_errors, failing or hung.")
	t.sample("", 1, formatLabel("state", d.State))
	var fsyncs [histogramSize]float64
	fillHistogram(fsyncs[:], &d.Fsyncs)
	t.family("log_fsync_duration_seconds", "histogram", "Time of an fsync of the log.")
	t.histogram(fsyncs[:], "")
}

func (t *textWriter) memory(m *bourse.MemoryStats) {
	t.gauge("memory_limit_bytes", "Options.MemoryLimit.", float64(m.Limit))
	t.gauge("memory_alarm", "1 while the memory limit blocks publishers.", boolValue(m.Full))
	t.family("memory_used_bytes", "gauge", "Memory that counts against the limit, by use.")
	t.sample("", float64(m.Waiting), `use="messages"`)
	t.sample("", float64(m.Transient), `use="transient"`)
	t.sample("", float64(m.IDs-m.DoneSteps), `use="ids"`)
	t.sample("", float64(m.Pending), `use="unconfirmed"`)
	t.sample("", float64(m.Cached), `use="cache"`)
	t.sample("", float64(m.ReadAhead), `use="read_ahead"`)
}

func (t *textWriter) storage(s *bourse.StorageStats) {
	if s.DiskFree >= 0 {
		t.gauge("disk_space_available_bytes", "Free space on the file system of the data directory.", float64(s.DiskFree))
	}
	t.gauge("disk_alarm", "1 while publishes are rejected for lack of disk space.", boolValue(s.DiskFull || s.DiskLow))
	t.gauge("log_bytes", "Size of the log on disk.", float64(s.Bytes))
	t.gauge("log_segments", "Log segment files in use.", float64(s.Segments))
	t.gauge("log_spare_segments", "Preallocated log segment files.", float64(s.Spares))
	t.gauge("log_replay_bytes", "Log written since the last checkpoint, which a restart would replay.", float64(s.Tail))
	t.counter("log_records_total", "Records written to the log.", s.Records)
	t.counter("log_written_bytes_total", "Bytes of the records written to the log.", s.Written)
	t.counter("log_syncs_total", "Number of fsyncs of the log.", s.Syncs)
	t.counter("log_checkpoints_total", "Checkpoints written.", s.Checkpoints)
}

// kinds writes the metrics that the middleware bourse.Metrics has collected.
func (t *textWriter) kinds(all []bourse.KindActivity) {
	if len(all) == 0 {
		return
	}
	labels := make([]string, len(all))
	t.family("jobs_total", "counter", "Handler calls in this process, by result.")
	for i := range all {
		k := &all[i]
		labels[i] = formatLabel("queue", k.Queue) + "," + formatLabel("kind", k.Kind)
		t.sample("", float64(k.Done), labels[i], `result="done"`)
		t.sample("", float64(k.Failed), labels[i], `result="failed"`)
		t.sample("", float64(k.Rejected), labels[i], `result="rejected"`)
		t.sample("", float64(k.Released), labels[i], `result="released"`)
		t.sample("", float64(k.Aborted), labels[i], `result="aborted"`)
		t.sample("", float64(k.Unknown), labels[i], `result="unknown"`)
	}
	t.family("job_duration_seconds", "histogram", "Run time of handlers in this process, by job kind.")
	var row [histogramSize]float64
	for i := range all {
		fillHistogram(row[:], &all[i].Handled)
		t.histogram(row[:], labels[i])
	}
}

// schedules writes only gauges, because the totals of a schedule survive restarts and may decrease after a crash.
func (t *textWriter) schedules(all []bourse.ScheduleStats) {
	if len(all) == 0 {
		return
	}
	t.family("schedule_blocked", "gauge", "1 if a run of the schedule is due but blocked.")
	for _, s := range all {
		t.sample("", boolValue(s.Waiting != ""), formatLabel("schedule", s.Name))
	}
	t.family("schedule_unroutable", "gauge", "1 if the message of the schedule routes to no queue.")
	for _, s := range all {
		t.sample("", boolValue(s.NoRoute != ""), formatLabel("schedule", s.Name))
	}
	t.family("schedule_dropped_runs", "gauge", "Runs that reached no queue, since the schedule was first declared.")
	for _, s := range all {
		t.sample("", float64(s.Unroutable), formatLabel("schedule", s.Name))
	}
	t.family("schedule_last_fire_timestamp_seconds", "gauge", "Scheduled time of the last run; 0 before the first.")
	for _, s := range all {
		t.sample("", float64(max(0, s.Last.Unix())), formatLabel("schedule", s.Name))
	}
}
