package storage

import (
	"encoding/binary"
	"errors"
	"fmt"
	"hash/crc32"
	"io"
	"slices"
	"strconv"
	"strings"
)

// The file FORMAT, which marks a directory as a log and states its format version, and the version check of segments.

const formatPrefix = "bourse log, format "

// formatText is the content of FORMAT.
var formatText = fmt.Sprintf("%s%d\n", formatPrefix, formatVersion)

// writeFormat writes FORMAT, which makes the directory a log. The directory's own name is made durable first.
func (d *directory) writeFormat() error {
	temp := d.join(formatName + tempSuffix)
	err := d.writeFile(temp, func(f File) error {
		_, err := f.WriteAt([]byte(formatText), 0)
		return err
	})
	if err != nil {
		return err
	}
	if err := syncName(d.outer, d.path); err != nil {
		return err
	}
	if err := d.Rename(temp, d.join(formatName)); err != nil {
		return err
	}
	return d.sync()
}

// checkFormat returns ErrForeign unless FORMAT states a version that this release reads.
func (d *directory) checkFormat(names []string) error {
	v, text, err := d.readFormat()
	switch {
	case err != nil:
		return err
	case v == 0:
		return d.explainForeign(names, fmt.Errorf("%w: %s says %q", ErrForeign, d.join(formatName), text))
	case v > formatVersion:
		return fmt.Errorf("%w: %s says format %d, this release reads up to %d", ErrForeign, d.join(formatName), v, formatVersion)
	}
	return nil
}

// readFormat returns the content of FORMAT and the version that it states, which is 0 if the content is invalid.
func (d *directory) readFormat() (v int, content []byte, err error) {
	f, err := d.Open(d.join(formatName))
	if err != nil {
		return 0, nil, err
	}
	defer f.Close()
	content = make([]byte, 64)
	n, err := f.ReadAt(content, 0)
	if err != nil && !errors.Is(err, io.EOF) {
		return 0, nil, err
	}
	content = content[:n]
	text, ours := strings.CutPrefix(string(content), formatPrefix)
	text, complete := strings.CutSuffix(text, "\n")
	v, err = strconv.Atoi(text)
	if !ours || !complete || err != nil || v < 1 {
		v = 0
	}
	return v, content, nil
}

// hasCorruptFormat reports whether FORMAT is missing or invalid although the directory contains segments of this version. It returns false
// for a directory in which a restore was interrupted.
func (d *directory) hasCorruptFormat(names []string) bool {
	if slices.Contains(names, restoringName) {
		return false
	}
	if slices.Contains(names, formatName) {
		if v, _, err := d.readFormat(); v > 0 || err != nil {
			return false
		}
	}
	return slices.ContainsFunc(segmentNumbers(names), func(n uint32) bool {
		s, err := d.openSegment(n)
		if err != nil {
			return false
		}
		_ = s.file.Close() // It was only read.
		return s.hasHeader
	})
}

// explainForeign returns err, which rejects the directory because of its FORMAT. If the other files look like a log, the result also
// matches *CorruptError.
func (d *directory) explainForeign(names []string, err error) error {
	if !d.hasCorruptFormat(names) {
		return err
	}
	return fmt.Errorf("%w: %w", err, &CorruptError{
		File: d.join(formatName), Wanted: fmt.Sprintf("%q", fmt.Sprint(formatPrefix, formatVersion)), Found: "different content or no file",
	})
}

// checkSegmentVersion returns ErrForeign if b, the start of the file at path, is a valid segment header of another format version. Such a
// file would otherwise seem to have no records, and be overwritten.
func checkSegmentVersion(path string, b []byte) error {
	le := binary.LittleEndian
	if len(b) < headerBytes || string(b[:8]) != segmentMagic || crc32.Checksum(b[:60], castagnoli) != le.Uint32(b[60:]) {
		return nil
	}
	if v := le.Uint32(b[8:]); v != formatVersion {
		return fmt.Errorf("%w: %s has format %d, this release reads %d", ErrForeign, path, v, formatVersion)
	}
	return nil
}
