// Package features times each feature of bourse through each interface, to find those that are far slower than plain publishing and
// consuming. It has only benchmarks, and is in this module for its cluster, AMQP client and slow disk. It imports no other system.
//
//	go test -run '^$' -bench . -timeout 0 ./features
//
// # Files
//
//   - rows_test.go: the features
//   - columns_test.go: the brokers, and the interfaces to them
//   - cell_test.go: what a row uses to prepare and time its work
//   - clients_test.go: the calls that several interfaces have
//   - table_test.go: the rounds, and the tables in Markdown
package features
