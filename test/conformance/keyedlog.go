package main

import (
	"crypto/sha256"
	"fmt"
	"math"
	"slices"
	"strconv"
	"strings"
)

// noOffset is the base offset of a batch of duplicates whose originals are not consecutive.
const noOffset = math.MinInt32

// keyedLog is the expected content of a partition with idempotency keys.
type keyedLog struct {
	keys   []byte   // the key at each offset, or 0 in a gap
	values []string // the value at each offset, or "" in a gap
	sent   int      // records, including duplicates
}

// add takes batches in which each letter is a key. It returns the lines for the send command, and
// the offset that the producer must get for each.
func (l *keyedLog) add(batches []string) (lines []string, offsets []int) {
	for _, batch := range batches {
		base := len(l.keys)
		var originals []int
		for _, key := range []byte(batch) {
			value := keyedValue(key, l.sent)
			l.sent++
			lines = append(lines, string(key)+":"+value)
			if original := slices.Index(l.keys, key); original >= 0 {
				originals, key, value = append(originals, original), 0, ""
			}
			l.keys, l.values = append(l.keys, key), append(l.values, value)
		}
		if len(originals) == len(batch) {
			l.keys, l.values, base = l.keys[:base], l.values[:base], originals[0]
			for i, original := range originals {
				if original != originals[0]+i {
					base = noOffset
				}
			}
		}
		for i := range batch {
			offsets = append(offsets, base+i)
		}
	}
	return lines, offsets
}

// keyedValue returns the value of the nth record that is sent, so that a duplicate differs from its
// original. Every codec shrinks the value, but not below half of smallFetchBytes.
func keyedValue(key byte, n int) string {
	var filler strings.Builder
	for filler.Len() < smallFetchBytes {
		fmt.Fprintf(&filler, "%x", sha256.Sum256(fmt.Append(nil, n, filler.Len())))
	}
	return string(key) + strconv.Itoa(n) + "-" + strings.Repeat(filler.String(), 2)
}

// from returns OFFSET VALUE of the records at and after an offset.
func (l *keyedLog) from(first int) []string { return linesFrom(l.values, first) }
