package model

// The arguments of a queue in RabbitMQ, for Setting.AMQP.
const (
	ArgQueueType            = "x-queue-type"
	ArgMaxPriority          = "x-max-priority"
	ArgMaxLength            = "x-max-length"
	ArgMaxLengthBytes       = "x-max-length-bytes"
	ArgOverflow             = "x-overflow"
	ArgDeliveryLimit        = "x-delivery-limit"
	ArgMessageTTL           = "x-message-ttl"
	ArgExpires              = "x-expires"
	ArgConsumerTimeout      = "x-consumer-timeout"
	ArgSingleActiveConsumer = "x-single-active-consumer"
	ArgDeadLetterExchange   = "x-dead-letter-exchange"
	ArgDeadLetterRoutingKey = "x-dead-letter-routing-key"
	ArgDelayedRetryType     = "x-delayed-retry-type"
	ArgDelayedRetryMin      = "x-delayed-retry-min"
	ArgDelayedRetryMax      = "x-delayed-retry-max"
	ArgInitialGroupSize     = "x-quorum-initial-group-size"
)

// The arguments that set the limits of message groups. RabbitMQ has none like them, and ignores these.
const (
	ArgGroupConcurrency = "x-bourse-group-concurrency"
	ArgGroupRate        = "x-bourse-group-rate"
	ArgGroupRatePeriod  = "x-bourse-group-rate-period" // in milliseconds
	ArgGroupMaxLength   = "x-bourse-group-max-length"
)

// The values of Setting.NoAMQP that several rows share.
const (
	noFairness = "RabbitMQ serves a lower priority only when the higher ones are empty"
	noBackoff  = "RabbitMQ has no such backoff"
	noGroups   = "RabbitMQ has no message groups"
	noRate     = "RabbitMQ has no rate limit per queue"
	noDedup    = "RabbitMQ does not deduplicate by message id"
	noInbox    = "RabbitMQ does not remember which messages are done"
	noStatus   = "RabbitMQ cannot look up messages by id"
)
