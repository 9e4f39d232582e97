// Package payload compresses message bodies and reads them back from a log.
package payload
