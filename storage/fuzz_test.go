package storage

import (
	"bufio"
	"bytes"
	"crypto/sha256"
	"encoding/binary"
	"errors"
	"fmt"
	"hash/crc32"
	"io"
	"strconv"
	"strings"
	"testing"

	"github.com/stretchr/testify/require"
)

// Goal: input is not trusted merely because its checksums are right. Method: the fuzz targets correct the checksums of their input, since
// hardly any random input would get past them.

// fixCheckpointSums corrects the checksums of b, as far as it looks like a checkpoint.
func fixCheckpointSums(b []byte) []byte {
	le := binary.LittleEndian
	b = bytes.Clone(b)
	if len(b) < checkpointHeader+4 {
		return b
	}
	copy(b, checkpointMagic)
	count := min(int64(le.Uint32(b[12:])), int64(len(b)-checkpointHeader-4)/4)
	le.PutUint32(b[12:], uint32(count)) // more would be refused at once
	at := checkpointHeader + 4*int(count) + 4
	crc := crc32.Checksum(b[:at-4], castagnoli)
	le.PutUint32(b[at-4:], crc)
	for at+blockHeader <= len(b) {
		n := int(le.Uint32(b[at:]))
		if n > min(maxBlock, len(b)-at)-blockHeader {
			break
		}
		block := b[at : at+blockHeader+n]
		crc = blockSum(crc, block)
		le.PutUint32(block[4:], crc)
		at += len(block)
		if n == 0 {
			break
		}
	}
	return b
}

func FuzzCheckpointSealed(f *testing.F) {
	const name = "0000000000000001.ckpt"
	seedFile(f, name)
	full := &bytes.Buffer{} // with a table
	views := []refTableView{{segment: 1, offsets: []uint32{64, 128}, sizes: []uint8{6, 8}, locations: []Position{at(1, 64), at(1, 64)}}}
	m := Mark{start: replayStart{segment: 1, offset: headerBytes, next: 2}, live: []uint32{1}, tables: views}
	if err := encodeCheckpoint(&sequentialFile{w: full}, m, bytes.NewReader([]byte("state")), new(checkpointSize)); err != nil {
		f.Fatal(err)
	}
	f.Add(full.Bytes())
	f.Fuzz(func(t *testing.T, b []byte) { fuzzDir(t, name, fixCheckpointSums(b)) })
}

func FuzzTable(f *testing.F) {
	for _, views := range [][]refTableView{
		nil,
		{{segment: 3, offsets: []uint32{64, 72}, sizes: []uint8{1, 9}}, {segment: 9}},
		{{segment: 1, offsets: []uint32{64, 4096}, sizes: []uint8{1, 9}, locations: []Position{at(1, 64), at(7, 8)}}},
	} {
		var b bytes.Buffer
		if err := writeTable(&b, views); err != nil {
			f.Fatal(err)
		}
		f.Add(b.Bytes())
	}
	f.Fuzz(func(t *testing.T, in []byte) {
		tables := map[uint32]*refTable{}
		if err := readTable(bufio.NewReader(bytes.NewReader(in)), tables); err != nil {
			return
		}
		// Written again it reads back the same: nothing was misread without an error.
		refs := &refCounts{tables: tables, committed: commitPoint{end: at(1, 0)}}
		for _, r := range tables {
			r.live = len(r.refs) // else they would be left out
		}
		views := refs.viewsLocked()
		var out bytes.Buffer
		require.NoError(t, writeTable(&out, views))
		again := map[uint32]*refTable{}
		require.NoError(t, readTable(bufio.NewReader(&out), again))
		for _, v := range views {
			r := again[v.segment]
			require.Equal(t, v.offsets, r.offsets)
			require.Equal(t, v.sizes, r.sizes)
			require.Equal(t, v.locations, r.locations)
			for i := 1; i < len(r.offsets); i++ {
				require.Less(t, r.offsets[i-1], r.offsets[i])
			}
		}
	})
}

// fixBackupSums corrects the checksums in the tar headers and in SUMS, as far as b looks like a backup.
func fixBackupSums(b []byte) []byte {
	const block = 512
	b = bytes.Clone(b)
	var sums bytes.Buffer
	for at := 0; at+block <= len(b); {
		h := b[at : at+block]
		if allZeros(h) {
			break
		}
		name, _, _ := strings.Cut(string(h[:100]), "\x00")
		size, err := strconv.ParseInt(strings.Trim(string(h[124:136]), " \x00"), 8, 64)
		if err != nil || size < 0 || size > int64(len(b)-at-block) {
			size = 0
		}
		data := b[at+block : at+block+int(size)]
		if name == sumsName {
			copy(data, sums.Bytes())
		}
		_, _ = fmt.Fprintf(&sums, "%x  %s\n", sha256.Sum256(data), name)
		copy(h[148:156], "        ")
		sum := 0
		for _, c := range h {
			sum += int(c)
		}
		copy(h[148:156], fmt.Sprintf("%06o\x00 ", sum))
		at += block + (int(size)+block-1)/block*block
	}
	return b
}

// smallBackup is a backup of a log with some records.
func smallBackup(f testing.TB) []byte {
	a := newApp()
	require.NoError(f, a.open("d", crashOptions(&MemFS{}), nil))
	for range 3 {
		require.NoError(f, a.append(op{size: 10, sync: true}))
	}
	require.NoError(f, a.wait())
	a.mu.Lock()
	p, state := a.log.Pin(), a.encode()
	a.mu.Unlock()
	var out bytes.Buffer
	require.NoError(f, p.Backup(again(state), &out))
	p.Unpin()
	require.NoError(f, a.log.Close())
	return out.Bytes()
}

// again is a state that can be written more than once.
type again []byte

func (s again) WriteTo(w io.Writer) (int64, error) {
	n, err := w.Write(s)
	return int64(n), err
}

func FuzzRestore(f *testing.F) {
	whole := smallBackup(f)
	f.Add(whole, true)
	f.Add(whole, false)
	f.Add(whole[:len(whole)/2], true)
	for _, name := range []string{"../00000000000000001", "000000000000000x.log"} { // as long as the one they stand for
		f.Add(bytes.Replace(whole, []byte("0000000000000001.log"), []byte(name), 1), true)
	}
	f.Add([]byte{}, false)
	f.Fuzz(func(t *testing.T, b []byte, seal bool) {
		if seal {
			b = fixBackupSums(b)
		}
		fs := &MemFS{}
		fs.SetCapacity(1 << 20) // whatever sizes it speaks of
		err := Restore(fs, "d", bytes.NewReader(b))
		if err != nil {
			var bad *BackupError
			require.True(t, errors.As(err, &bad) || errors.Is(err, ErrForeign) || errors.Is(err, ErrDiskFull), "%v", err)
			names, err := fs.ReadDir("d")
			require.NoError(t, err)
			require.Empty(t, names)
			return
		}
		around, err := fs.ReadDir(".")
		require.NoError(t, err)
		require.Equal(t, []string{"d"}, around)
		for _, name := range dataFiles(t, fs) {
			_, segment := parseNumberedName(name, segmentSuffix)
			_, check := parseNumberedName(name, checkpointSuffix)
			require.True(t, segment || check || name == formatName || name == backupName, "%q was restored", name)
		}
		require.NoError(t, openAnyway(fs))
	})
}

// openAnyway opens a log that may be corrupt, and uses it as far as possible. It returns only errors of an unexpected type.
func openAnyway(fs *MemFS) error {
	typed := func(err error) error {
		var c *CorruptError
		if errors.As(err, &c) || errors.Is(err, ErrForeign) || errors.Is(err, ErrDiskFull) {
			return nil
		}
		return err
	}
	l, err := Open("d", crashOptions(fs))
	if err != nil {
		return typed(err)
	}
	defer l.Close()
	r, found, err := l.Checkpoint()
	if err != nil {
		return typed(err)
	}
	var kept []Position
	if found {
		_, err := io.Copy(io.Discard, r)
		r.Close()
		if err != nil {
			return typed(err)
		}
		for number, table := range l.refs.tables { // the owner refers to all that the table has
			for _, offset := range table.offsets {
				kept = append(kept, at(number, offset))
			}
		}
	}
	for _, pos := range kept {
		l.Keep(pos, 1)
	}
	if err := l.Replay(func([]Committed) error { return nil }); err != nil {
		return typed(err)
	}
	for _, pos := range kept {
		if _, err := l.Read(pos, 0, nil); typed(err) != nil {
			return err
		}
		l.Free(pos)
	}
	return nil
}
