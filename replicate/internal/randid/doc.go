// Package randid draws the random numbers that identify streams, processes, directories and requests.
package randid
