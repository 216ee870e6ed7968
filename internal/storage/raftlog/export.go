package raftlog

import (
	"encoding/binary"
	"errors"
	"fmt"
	"io"
	"math"
	"slices"

	"github.com/oncemq/oncemq/internal/base/raftid"
	"github.com/oncemq/oncemq/internal/kafka/batch"
	"github.com/oncemq/oncemq/internal/storage/seglog"
)

// This file holds the reads for backups, which are safe for concurrent use, and their encoding.

// An exported entry is the length of its data u32, kind u8, payload version u16, term u32 and data.
const exportedHeaderBytes = 11

// exportedBytesMax is above the largest batch that a partition accepts.
const exportedBytesMax = 256 << 20

// AppendExported appends an entry in a form that is the same on all replicas.
func AppendExported(dst []byte, e seglog.Entry) []byte {
	dst = binary.BigEndian.AppendUint32(dst, uint32(len(e.Data)))
	dst = append(dst, byte(e.Kind))
	dst = binary.BigEndian.AppendUint16(dst, e.Version)
	dst = binary.BigEndian.AppendUint32(dst, uint32(e.Term))
	return append(dst, e.Data...)
}

// ReadExported reads one result of AppendExported into new memory, without validating the entry. It
// returns io.EOF if r has no more data.
func ReadExported(r io.Reader) (seglog.Entry, error) {
	var h [exportedHeaderBytes]byte
	if _, err := io.ReadFull(r, h[:]); err != nil {
		return seglog.Entry{}, err
	}
	size := binary.BigEndian.Uint32(h[:])
	if size > exportedBytesMax {
		return seglog.Entry{}, fmt.Errorf("entry of %d bytes is too large", size)
	}
	e := seglog.Entry{
		Kind: seglog.Kind(h[4]), Version: binary.BigEndian.Uint16(h[5:]), Term: batch.Term(binary.BigEndian.Uint32(h[7:])),
		Data: make([]byte, size),
	}
	_, err := io.ReadFull(r, e.Data)
	if errors.Is(err, io.EOF) {
		err = io.ErrUnexpectedEOF
	}
	return e, err
}

// Export returns the encoded entry from, and about 1 MiB of those after it up to last, all from one
// segment. The errors are those of seglog.Log.Entries.
func (l *Log) Export(from, last raftid.Index) ([]byte, error) {
	entries, err := l.segments.Entries(from, last+1, math.MaxInt64)
	size := 0
	for _, e := range entries {
		size += exportedHeaderBytes + len(e.Data)
	}
	encoded := make([]byte, 0, size)
	for _, e := range entries {
		encoded = AppendExported(encoded, e)
	}
	return encoded, err
}

// ExportSnapshot returns the encoded snapshot of the segment that starts at first. It fails like
// snapshot.Read.
func (l *Log) ExportSnapshot(first raftid.Index) ([]byte, error) {
	snap, err := readGroupSnapshot(l.cfg, first-1)
	if err != nil {
		return nil, err
	}
	return snap.AppendTo(nil), nil
}

// ExportStart returns the first index of the newest segment from which a copy of the log up to
// entry last has a snapshot and all records from offset from on, or 0 if there is none.
func (l *Log) ExportStart(from batch.Offset, last raftid.Index) raftid.Index {
	for _, s := range slices.Backward(l.segments.Segments()) {
		if s.FirstOffset <= from && s.First <= last+1 && l.HasSnapshot(s.First) {
			return s.First
		}
	}
	return 0
}
