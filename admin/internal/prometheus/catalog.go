package prometheus

import (
	"time"

	"github.com/boursemq/bourse"
	"github.com/boursemq/bourse/engine"
	"github.com/boursemq/bourse/internal/backend"
)

// Catalog returns every metric in the text format, by topic, for the manual. It describes a broker that has one object of each kind.
func Catalog() map[string]string {
	topics := map[string]string{}
	var t textWriter
	end := func(topic string) {
		topics[topic] = string(t.buf)
		t.buf = nil
	}
	queues := []*queueSeries{{label: formatLabel("queue", ""), state: queueState{groups: groupState{groups: 1}}}}
	t.queues(queues)
	end("queues")
	t.groups(queues)
	end("groups")
	t.jobProblems([]bourse.JobProblem{{}}, map[string]*queueSeries{"": queues[0]})
	end("problems")
	onDisk := bourse.Stats{Storage: bourse.StorageStats{Segments: 1}, Disk: bourse.DiskStats{State: "ok"}}
	t.broker(&onDisk, &bourse.Activity{}, counterRow{}, 0, 0)
	end("broker")
	t.offsite(&bourse.OffsiteStats{State: "ok"})
	end("offsite")
	t.kinds([]bourse.KindActivity{{}})
	end("kinds")
	t.schedules([]bourse.ScheduleStats{{}})
	end("schedules")
	t.flows(&bourse.Stats{Flows: &bourse.FlowStats{}})
	end("flows")
	t.outboxes([]backend.OutboxStats{{Up: true}})
	end("outboxes")
	t.clients([]bourse.ClientStats{{TokenExpires: time.Unix(1, 0)}})
	end("clients")
	t.amqp(nil)
	end("amqp")
	cluster := bourse.ClusterStats{
		Node: 1, Voters: 1, Nodes: []bourse.NodeStats{{}}, Members: []engine.MemberStats{{}}, Problems: []engine.Problem{{}},
	}
	t.cluster(&cluster)
	end("cluster")
	cluster.Replicas = 1
	t.placement(&cluster)
	end("placement")
	return topics
}
