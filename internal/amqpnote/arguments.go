package amqpnote

// The queue arguments that set the limits of message groups. RabbitMQ has none like them, and ignores these.
const (
	GroupConcurrency = "x-bourse-group-concurrency" // Queue.GroupConcurrency
	GroupRate        = "x-bourse-group-rate"        // Queue.GroupRate.Deliveries
	GroupRatePeriod  = "x-bourse-group-rate-period" // Queue.GroupRate.Per, in milliseconds
	GroupMaxLength   = "x-bourse-group-max-length"  // Queue.GroupMaxMessages
)
