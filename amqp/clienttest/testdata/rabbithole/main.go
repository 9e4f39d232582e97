// Rabbithole prints what the client rabbit-hole reads from a management API. Its arguments are the URL, the user and the password.
package main

import (
	"fmt"
	"log"
	"net/url"
	"os"

	rabbithole "github.com/michaelklishin/rabbit-hole/v3"
)

func must[T any](result T, err error) T {
	if err != nil {
		log.Panic(err)
	}
	return result
}

func main() {
	c := must(rabbithole.NewClient(os.Args[1], os.Args[2], os.Args[3]))
	fmt.Println("whoami", must(c.Whoami()).Tags, must(c.GetClusterName()).Name)
	overview := must(c.Overview())
	fmt.Println("overview", overview.QueueTotals.Messages, overview.ObjectTotals.Queues, overview.ObjectTotals.Consumers)
	fmt.Println("vhosts", len(must(c.ListVhosts())), must(c.GetVhost("/")).Messages)
	fmt.Println("put vhost", must(c.PutVhost("/", rabbithole.VhostSettings{})).StatusCode)

	q := must(c.GetQueue("/", "mail"))
	fmt.Println("queue", q.Type, q.Durable, q.Messages, q.MessagesReady, q.MessagesUnacknowledged, len(*q.ConsumerDetails))
	page := must(c.PagedListQueuesWithParametersIn("/", url.Values{"page": {"1"}, "name": {"^MA"}, "use_regex": {"true"}}))
	fmt.Println("queues", len(must(c.ListQueues())), len(must(c.ListQueuesIn("/"))), page.FilteredCount, page.TotalCount)
	fmt.Println("exchanges", len(must(c.ListExchanges())), len(must(c.ListExchangesIn("/"))), must(c.GetExchange("/", "amq.topic")).Type)
	fmt.Println("bindings", len(must(c.ListBindings())), len(must(c.ListBindingsIn("/"))), len(must(c.ListQueueBindings("/", "mail"))),
		len(must(c.ListExchangeBindingsWithSource("/", "amq.topic"))), len(must(c.ListExchangeBindingsWithDestination("/", "amq.topic"))),
		must(c.ListQueueBindingsBetween("/", "amq.topic", "mail"))[0].RoutingKey)

	k := must(c.ListConsumersIn("/"))[0]
	fmt.Println("consumers", len(must(c.ListConsumers())), k.ConsumerTag, k.Queue.Name, k.PrefetchCount, k.AcknowledgementMode)
	fmt.Println("connections", len(must(c.ListConnections())), len(must(c.ListVhostConnections("/"))),
		len(must(c.ListConnectionsOfUser(os.Args[2]))), must(c.GetConnection(k.ChannelDetails.ConnectionName)).User)
	fmt.Println("channels", len(must(c.ListChannels())), len(must(c.ListVhostChannels("/"))),
		must(c.GetChannel(k.ChannelDetails.Name)).UnacknowledgedMessageCount)

	fmt.Println("health", must(c.HealthCheckAlarms()).Status, must(c.HealthCheckLocalAlarms()).Status,
		must(c.HealthCheckVirtualHosts()).Status, must(c.HealthCheckNodeIsQuorumCritical()).Status,
		must(c.HealthCheckProtocolListener(rabbithole.AMQP091)).Status, must(c.HealthCheckPortListener(1)).Status)

	_, missing := c.GetQueue("/", "missing")
	_, write := c.DeleteQueue("/", "mail")
	_, flags := c.ListFeatureFlags()
	for _, err := range []error{missing, write, flags} {
		fmt.Println("refused", err.(rabbithole.ErrorResponse).StatusCode)
	}
}
