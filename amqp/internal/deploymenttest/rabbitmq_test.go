package deploymenttest

// Goal: the export of a real RabbitMQ serves its clients unchanged, and allows and forbids what RabbitMQ does. Method: the step
// amqp/rabbitmq of .ci/checks sets up a node, exports its definitions, and runs testdata/operations.txt on both brokers. With
// -rabbitmq.keep it writes the export and RabbitMQ's answers to testdata, where the test without RabbitMQ finds them.

import (
	"crypto/sha512"
	"encoding/base64"
	"fmt"
	"os"
	"regexp"
	"strings"
	"testing"
	"time"

	"github.com/stretchr/testify/assert"
	"github.com/stretchr/testify/require"

	"github.com/boursemq/bourse"
	"github.com/boursemq/bourse/amqp"
	"github.com/boursemq/bourse/internal/test/inspect"
	"github.com/boursemq/bourse/internal/test/rabbittest"
	"github.com/boursemq/bourse/internal/test/testenv"
)

const (
	exportFile     = "testdata/rabbitmq-4.2.5.json"
	operationsFile = "testdata/operations.txt"
)

// rabbitSetup has a request to the management API on each line.
const rabbitSetup = `PUT vhosts/%2F {"default_queue_type":"quorum"}
PUT vhosts/shop {}
PUT permissions/shop/guest {"configure":".*","write":".*","read":".*"}
PUT users/admin {"password":"admin-password","tags":"administrator,impersonator"}
PUT users/shop {"password":"shop-password","tags":""}
PUT users/audit {"password_hash":"AUDIT_HASH","hashing_algorithm":"rabbit_password_hashing_sha512","tags":"monitoring"}
PUT permissions/%2F/admin {"configure":".*","write":".*","read":".*"}
PUT permissions/shop/admin {"configure":".*","write":".*","read":".*"}
PUT permissions/shop/shop {"configure":"^shop\\.","write":"^shop\\.","read":"^shop\\."}
PUT permissions/%2F/shop {"configure":"^(amq\\.gen-|c\\.|cr\\.|cw\\.)","write":"^(amq\\.default$|w\\.|cw\\.)","read":"^(r\\.|cr\\.)"}
PUT permissions/shop/audit {"configure":"","write":"","read":"orders"}
PUT exchanges/shop/shop.events {"type":"fanout","durable":true}
PUT exchanges/shop/shop.unrouted {"type":"fanout","durable":true}
PUT exchanges/shop/shop.x.old {"type":"fanout","durable":true}
PUT exchanges/shop/dead {"type":"fanout","durable":true}
PUT exchanges/%2F/r.x {"type":"fanout","durable":true}
PUT exchanges/%2F/w.x {"type":"fanout","durable":true}
PUT queues/shop/payroll {"durable":true}
PUT queues/shop/graves {"durable":true}
PUT queues/shop/shop.orders.eu {"durable":true,"arguments":{"x-max-priority":5}}
PUT queues/shop/shop.lost {"durable":true}
PUT queues/shop/shop.b.old {"durable":true,"arguments":{"x-message-ttl":3600000}}
PUT queues/%2F/r.q {"durable":true,"arguments":{"x-queue-type":"classic"}}
PUT queues/%2F/w.q {"durable":true}
POST bindings/shop/e/shop.events/q/shop.orders.eu {}
POST bindings/shop/e/shop.unrouted/q/shop.lost {}
POST bindings/shop/e/dead/q/graves {}
PUT policies/shop/bounded {"pattern":"^shop\\.b\\.","priority":1,"definition":{"max-length":3,"dead-letter-exchange":"dead"}}
PUT policies/shop/urgent {"pattern":"urgent","priority":5,"apply-to":"queues","definition":{"max-length":5,"overflow":"reject-publish"}}
PUT policies/shop/quorum-only {"pattern":"typed","apply-to":"quorum_queues","definition":{"max-length":2}}
PUT policies/shop/retries {"pattern":"mixed","definition":{"delivery-limit":5,"max-length":2}}
PUT policies/shop/unrouted {"pattern":"^(shop\\.x\\.|amq\\.direct$)","apply-to":"exchanges",
	"definition":{"alternate-exchange":"shop.unrouted"}}
PUT operator-policies/shop/cap {"pattern":"capped","apply-to":"queues","definition":{"max-length":1}}
PUT policies/%2F/classic-only {"pattern":"typed|^amq\\.gen","apply-to":"classic_queues","definition":{"max-length":2}}`

// replay runs each operation of a table, and returns the table with the answers. A count can trail behind a dead letter, so counted
// obtains it.
func replay(t *testing.T, address, table string, counted func(want string, count func() string) string) string {
	var out strings.Builder
	for line := range strings.Lines(table) {
		operations, want, isRow := strings.Cut(strings.TrimSpace(line), " =>")
		if !isRow {
			out.WriteString(line)
			continue
		}
		answer := func() string { return ask(t, address, operations) }
		var got string
		if strings.Fields(operations)[2] == "count" {
			got = counted(strings.TrimSpace(want), answer)
		} else {
			got = answer()
		}
		out.WriteString(operations + " => " + shortened(got) + "\n")
	}
	return out.String()
}

// incidental matches the parts of an answer that are random, or that clients do not act on.
var incidental = regexp.MustCompile(`(amq\.gen-)[\w-]+|(PLAIN)\. For details.*| in vhost '[^']*'|: received .*|(^\d+ )[A-Z_]+ - `)

func shortened(answer string) string { return incidental.ReplaceAllString(answer, "$1$2$3") }

func contentOf(t *testing.T, name string) string {
	content, err := os.ReadFile(name)
	require.NoError(t, err)
	return string(content)
}

func requireSameAnswers(t *testing.T, want, got string) {
	t.Helper()
	wanted := strings.Split(want, "\n")
	for i, line := range strings.Split(got, "\n") {
		assert.Equal(t, wanted[i], line, "%s:%d", operationsFile, i+1)
	}
}

// sinceRabbitMQ43 turns the answers of 4.2.5 into those of 4.4, where a passive declare needs a permission.
func sinceRabbitMQ43(t *testing.T, table string) string {
	for _, denied := range [][2]string{{"queue", "payroll"}, {"queue", "missing"}, {"exchange", "dead"}, {"exchange", "amq.direct"}} {
		line := fmt.Sprintf("shop shop %s %s passive => ", denied[0], denied[1])
		require.Contains(t, table, line)
		table = regexp.MustCompile(regexp.QuoteMeta(line)+".*").ReplaceAllLiteralString(table, fmt.Sprintf(
			"%s403 configure access to %s '%s' refused for user 'shop'; a passive declare needs configure, write or read",
			line, denied[0], denied[1]))
	}
	return table
}

func replayOnBourse(t *testing.T, export, table string) {
	table = sinceRabbitMQ43(t, table)
	s := serve(t, export, bourse.Options{}, amqp.Options{})
	requireSameAnswers(t, table, replay(t, s.address, table, func(_ string, count func() string) string {
		testenv.Until(t, func() bool {
			dying := 0
			for _, q := range inspect.Stats(t, s.VHost("shop").Broker).Queues {
				dying += q.Dying
			}
			return dying == 0
		})
		return count()
	}))
	s.answers("guest:guest / login", "403")
}

func TestAnswersAsRabbitMQ(t *testing.T) {
	replayOnBourse(t, contentOf(t, exportFile), contentOf(t, operationsFile))
}

func TestRealRabbitMQ(t *testing.T) {
	n := rabbittest.Start(t, true)
	const salt = "salt"
	sum := sha512.Sum512([]byte(salt + "audit-password"))
	setup := strings.NewReplacer("AUDIT_HASH", base64.StdEncoding.EncodeToString([]byte(salt+string(sum[:]))), "\n\t", "")
	for line := range strings.Lines(setup.Replace(rabbitSetup)) {
		part := strings.SplitN(line, " ", 3)
		n.Call(part[0], part[1], part[2])
	}
	export, table := n.Call("GET", "definitions", ""), contentOf(t, operationsFile)
	answers := replay(t, n.AMQP, table, func(want string, count func() string) (got string) {
		pace := time.Tick(20 * time.Millisecond) // RabbitMQ does not show whether dead letters are on their way
		for range 25 {
			got = count()
			if got == want {
				break
			}
			<-pace
		}
		return got
	})
	if *rabbittest.Keep {
		require.NoError(t, os.WriteFile(exportFile, export, 0o666))
		require.NoError(t, os.WriteFile(operationsFile, []byte(answers), 0o666))
	} else {
		requireSameAnswers(t, table, answers)
	}
	replayOnBourse(t, string(export), answers)
}
