// Package deploymenttest has only tests: those of package deployment that need an AMQP client.
package deploymenttest
