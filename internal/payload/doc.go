// Package payload compresses message bodies and reads messages back from a log.
//
//   - compress.go: S2 compression with pooled buffers
//   - read.go: reading a message, with few allocations
package payload
