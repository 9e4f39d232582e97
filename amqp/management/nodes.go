package management

import (
	"context"
	"os"
	"runtime"
	"strconv"

	"github.com/boursemq/bourse"
	"github.com/boursemq/bourse/engine"
	"github.com/boursemq/bourse/internal/server/openfiles"
)

// nodes returns this node first, and then the other members of its cluster. It also answers on a node that is not ready.
func (r *request) nodes() ([]object, error) {
	if !r.user.monitor {
		return nil, forbidden("Not monitor user")
	}
	var usage nodeUsage
	var cluster bourse.ClusterStats
	err := r.firstProblem(func(v *host) error {
		s, err := v.anyStats(r.ctx)
		if err != nil {
			return err
		}
		usage.add(s)
		cluster = s.Cluster // a cluster has one virtual host
		return nil
	})
	if err != nil {
		return nil, err
	}
	own := nodeObject(r.handler.nodeName(), true)
	usage.describe(own)
	own["uptime"] = (monotonic(r.handler.clock) - r.handler.started).Milliseconds()
	own["os_pid"] = strconv.Itoa(os.Getpid())
	own["processors"] = runtime.GOMAXPROCS(0)
	own["sockets_used"] = len(r.handler.server.Connections())
	if limit, known := openfiles.Limit(); known {
		own["fd_total"] = limit
	}
	if used, known := openfiles.Count(); known {
		own["fd_used"] = used
	}
	all := []object{own}
	for i := range cluster.Members {
		m := &cluster.Members[i]
		name := nodeName(cluster.NodeName(m.Node))
		if m.Node == cluster.Node {
			own["name"] = name
			describeDisk(own, m)
			continue
		}
		running := m.State != engine.MemberDown && m.State != engine.MemberRefused
		other := nodeObject(name, running)
		if running {
			describeDisk(other, m)
		}
		all = append(all, other)
	}
	return all, nil
}

// nodeObject has no partitions, since only the side with a majority goes on. A node that cannot be reached is not running.
func nodeObject(name string, running bool) object {
	return object{"name": name, "type": "disc", "running": running, "partitions": []string{}}
}

func describeDisk(o object, m *engine.MemberStats) {
	raised, _ := o["disk_free_alarm"].(bool)
	o["disk_free_alarm"] = raised || m.State == engine.MemberDegraded
	if m.DiskFree >= 0 {
		o["disk_free"] = m.DiskFree
	}
}

// anyStats is snapshot for figures that are true whether or not the broker is ready.
func (v *host) anyStats(ctx context.Context) (*bourse.Stats, error) {
	if s, err := v.snapshot(ctx); err == nil {
		return &s.Stats, nil
	}
	s, err := v.Broker().StatsContext(ctx)
	return &s, err
}

// nodeUsage adds up the virtual hosts of a process, which share its memory limit and its disk.
type nodeUsage struct {
	memory, memoryLimit    int64
	memoryAlarm, diskAlarm bool
	diskFree               *int64 // nil: unknown
}

func (u *nodeUsage) add(s *bourse.Stats) {
	u.memory += s.Memory.Used - s.Memory.DoneSteps
	u.memoryLimit = max(u.memoryLimit, s.Memory.Limit)
	u.memoryAlarm = u.memoryAlarm || s.Memory.Full
	u.diskAlarm = u.diskAlarm || s.Storage.DiskFull || s.Storage.DiskLow
	hasLocalDisk := s.Disk.State != "" && s.Cluster.Node == 0
	if free := s.Storage.DiskFree; hasLocalDisk && free >= 0 && (u.diskFree == nil || free < *u.diskFree) {
		u.diskFree = &free
	}
}

// describe sets the memory that counts against the limit, since alerts compare the two to foresee the alarm.
func (u *nodeUsage) describe(o object) {
	o["mem_used"] = u.memory
	o["mem_limit"] = u.memoryLimit
	o["mem_alarm"] = u.memoryAlarm
	o["disk_free_alarm"] = u.diskAlarm
	if u.diskFree != nil {
		o["disk_free"] = *u.diskFree
	}
}

func (r *request) listNodes() error {
	all, err := r.nodes()
	if err != nil {
		return err
	}
	var items []item
	for _, o := range all {
		items = append(items, item{build: func() object { return o }})
	}
	return r.list(items)
}

func (r *request) showNode() error {
	all, err := r.nodes()
	if err != nil {
		return err
	}
	for _, o := range all {
		if o["name"] == r.path["node"] {
			return r.answer(o)
		}
	}
	return errNotFound
}
