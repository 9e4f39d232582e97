package deployment

import (
	"cmp"
	"context"
	"net/http"
	"sync"
	"sync/atomic"

	"github.com/boursemq/bourse"
	"github.com/boursemq/bourse/admin"
	"github.com/boursemq/bourse/internal/admit"
	"github.com/boursemq/bourse/internal/backend"
	"github.com/boursemq/bourse/internal/rabbitmq/amqpdefs"
	"github.com/boursemq/bourse/remote"
)

// VHost is a virtual host that is being served. Its broker is closed when a reload removes it.
type VHost struct {
	Name   string
	Broker *bourse.Broker

	dirName   string
	leavePool func()
	webUI     func() http.Handler // made on first use, since it samples the broker's statistics from then on
	metrics   http.Handler
	admitted  atomic.Bool // its topology has been declared, so clients may connect

	// These are the last definitions that were applied in full, from which a reload counts its change. With nil it applies everything.
	declared atomic.Pointer[amqpdefs.VHost]
	enforced *amqpdefs.VHost // owned by the applier, and by a reload while none runs
}

func (d *Deployment) newVHost(name string, b *bourse.Broker) *VHost {
	v := &VHost{Name: name, Broker: b, dirName: dirName(name), leavePool: func() {}}
	v.webUI = sync.OnceValue(func() http.Handler { return admin.Handler(b, admin.Options{AMQP: d.server}) })
	var opts admin.MetricsOptions
	if b == d.root {
		opts.AMQP = d.server
	}
	v.metrics, _ = admin.MetricsWith(b, opts) // only MaxQueues can be invalid
	return v
}

// openVHost opens the broker of a virtual host other than "/", which is one of count.
func (d *Deployment) openVHost(ctx context.Context, name string, count int) (*VHost, error) {
	opts := d.opts.Broker
	opts.Dir = DirOf(opts.Dir, name)
	if opts.Offsite.Bucket != nil {
		opts.Offsite.Bucket = bucketOf(opts.Offsite.Bucket, dirName(name))
		ctx = underLeaseOf(ctx, d.root)
	}
	opts.Logger = d.log.With("vhost", name)
	opts.MemoryLimit = max(d.memoryLimit()/int64(count), admit.MinMemory) // in the pool, this only sizes its caches
	b, err := remote.Share(ctx, opts)
	if err != nil {
		return nil, inVHost(name, err)
	}
	d.listNoLogin(b) // It ends with the broker.
	v := d.newVHost(name, b)
	d.shareMemory(v)
	return v, nil
}

func (d *Deployment) memoryLimit() int64 {
	return cmp.Or(d.opts.Broker.MemoryLimit, admit.DefaultMemory)
}

// shareMemory puts v under the memory limit of all virtual hosts, unless another process owns its directory.
func (d *Deployment) shareMemory(v *VHost) {
	type pooled interface {
		JoinMemoryPool(*admit.Pool) (leave func())
	}
	if own, ok := backend.PartsOf(v.Broker).Backend.(pooled); ok {
		v.leavePool = own.JoinMemoryPool(d.memory)
	}
}

func (v *VHost) close() error {
	defer v.leavePool()
	if err := v.Broker.Shutdown(context.Background()); err != nil {
		return inVHost(v.Name, err)
	}
	return nil
}
