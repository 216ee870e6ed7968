package main

import (
	"fmt"
	"slices"
	"strconv"
	"strings"
	"time"
)

// This file reads topics with offset gaps, whose partitions have the same records in different
// codecs. A record is a line OFFSET VALUE.

// linesFrom returns the records at and after an offset. values has "" in gaps.
func linesFrom(values []string, first int) (lines []string) {
	for offset := first; offset < len(values); offset++ {
		if values[offset] != "" {
			lines = append(lines, fmt.Sprint(offset, " ", values[offset]))
		}
	}
	return lines
}

// expectRead requires a read from an offset to return want.
func expectRead(p *program, topic string, partition, from int, want []string) error {
	got, err := p.call(commandTimeout, "read", topic, partition, from, len(want))
	if err != nil {
		return fmt.Errorf("%s: from offset %d: %w", codecs[partition], from, err)
	}
	for i, line := range got {
		if words := strings.Fields(line); len(words) == 3 {
			got[i] = words[0] + " " + words[2] // without the timestamp
		}
	}
	if !slices.Equal(got, want) {
		return fmt.Errorf("%s: from offset %d got %.12q, want %.12q", codecs[partition], from, got, want)
	}
	return nil
}

// groupReader is the only member of a consumer group.
type groupReader struct {
	*program
	lines []string // PARTITION OFFSET VALUE of all records received
}

func joinGroup(p *program, group, topic string) (*groupReader, error) {
	_, err := p.call(commandTimeout, "join", group, topic)
	return &groupReader{program: p}, err
}

// poll polls once, and commits if there were records.
func (m *groupReader) poll() error {
	more, err := m.call(commandTimeout, "poll")
	if err != nil || len(more) == 0 {
		return err
	}
	m.lines = append(m.lines, more...)
	if _, err := m.call(commandTimeout, "commit"); isFailure(err) { // some programs deliver nothing further before it
		return err
	}
	return nil
}

// await polls until as many records as in want have arrived per partition, or for rebalanceTimeout.
func (m *groupReader) await(want []string) error {
	for begin := time.Now(); len(m.lines) < len(want)*len(codecs) && time.Since(begin) < rebalanceTimeout; {
		if err := m.poll(); err != nil {
			return err
		}
	}
	return nil
}

// leave leaves the consumer group, and requires each partition to have delivered exactly want.
func (m *groupReader) leave(want []string) error {
	more, err := m.call(commandTimeout, "leave")
	if err != nil {
		return err
	}
	got := make(map[string][]string)
	for _, line := range append(m.lines, more...) {
		partition, record, _ := strings.Cut(line, " ")
		got[partition] = append(got[partition], record)
	}
	for partition, codec := range codecs {
		if got := got[strconv.Itoa(partition)]; !slices.Equal(got, want) {
			return fmt.Errorf("%s: consumer group got %.12q, want %.12q", codec, got, want)
		}
	}
	return nil
}
