// Package deploymenttest has only tests: those that need both an AMQP client and a package that imports amqp, such as admin.
package deploymenttest
