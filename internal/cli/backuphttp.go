package cli

import (
	"archive/tar"
	"context"
	"errors"
	"fmt"
	"io"
	"net/http"
	"strconv"
)

// maxErrorBytes limits what is read of a response that is no backup.
const maxErrorBytes = 64 << 10

// backupOverHTTP is backup for the address of an admin.Handler.
func (c *call) backupOverHTTP() error {
	if err := c.operands(1, 1); err != nil {
		return err
	}
	if !c.given("timeout") {
		c.timeout = 0
	}
	ctx, cancel := withTimeout(c.ctx, c.timeout)
	defer cancel()
	return c.reading(func(api *apiClient) error {
		response, err := api.requestBackup(ctx)
		if err != nil {
			c.status = statusOf(err)
			return err
		}
		defer func() { _ = response.Body.Close() }() // it is only read
		owner := func() (string, error) {
			id, _ := strconv.ParseUint(response.Header.Get("Bourse-Broker"), 16, 64) // 0 if it is missing
			return backupOwner(id, api.where), nil
		}
		c.status, err = c.placeBackup(owner, func(to string) (int, error) {
			return c.storeBackup(to, func(w io.Writer) error { return api.downloadBackup(ctx, response.Body, w) })
		})
		return err
	})
}

// requestBackup returns the response whose body is the backup that admin.Handler serves.
func (api *apiClient) requestBackup(ctx context.Context) (*http.Response, error) {
	request, err := api.newRequest(ctx, http.MethodGet, "/backup", nil)
	if err != nil {
		return nil, err
	}
	response, err := api.transport.RoundTrip(request)
	if err != nil {
		return nil, fmt.Errorf("%w from %s: %w", errUnreachable, api.where, firstError(context.Cause(ctx), err))
	}
	if response.StatusCode == http.StatusOK && response.Header.Get("Content-Type") == "application/x-tar" {
		return response, nil
	}
	text, _ := io.ReadAll(io.LimitReader(response.Body, maxErrorBytes)) // after an error, the status must do
	_ = response.Body.Close()                                           // it was only read
	if response.StatusCode != http.StatusOK {
		err = api.decode(http.MethodGet, response.StatusCode, text, &struct{}{})
	}
	switch {
	case err == nil:
		err = api.foreign(api.where + " answers with something other than a backup")
	case errors.Is(err, errNoRoute):
		err = fmt.Errorf("%w; or upgrade the program, if its bourse is too old for admin.Options.Backup", err)
	}
	return nil, err
}

// downloadBackup copies the body of that response to w.
func (api *apiClient) downloadBackup(ctx context.Context, body io.Reader, w io.Writer) error {
	out := &countingWriter{w: w}
	err := readArchive(io.TeeReader(body, out), &out.written)
	if err != nil && out.err == nil {
		return fmt.Errorf("the backup from %s is incomplete, and the log of that program may say why: %w", api.where,
			firstError(context.Cause(ctx), err))
	}
	return out.err
}

// readArchive reads a tar archive, and fails unless that has its end marker. A proxy may pass off a broken response as a complete one.
// position counts the bytes that were read.
func readArchive(r io.Reader, position *int64) error {
	const endMarkerBytes = 1024
	for archive := tar.NewReader(r); ; {
		before := *position
		_, err := archive.Next()
		switch {
		case errors.Is(err, io.EOF) && *position-before < endMarkerBytes:
			return io.ErrUnexpectedEOF
		case errors.Is(err, io.EOF):
			return nil
		case err != nil:
			return err
		}
		if _, err := io.Copy(io.Discard, archive); err != nil {
			return err
		}
	}
}

// countingWriter remembers what it has written, and its error.
type countingWriter struct {
	w       io.Writer
	written int64
	err     error
}

func (c *countingWriter) Write(p []byte) (n int, _ error) {
	n, c.err = c.w.Write(p)
	c.written += int64(n)
	return n, c.err
}
