package main

import (
	"context"
	"errors"
	"fmt"
	"path/filepath"
	"slices"
	"strconv"
	"strings"
	"time"

	"github.com/oncemq/oncemq/internal/testutil/brokerproc"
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
	if err := readRecords(p, topic, partition, int64(from), want); err != nil {
		return fmt.Errorf("%s: %w", codecs[partition], err)
	}
	return nil
}

// readRecords is expectRead for a partition that does not stand for a codec.
func readRecords(p *program, topic string, partition int, from int64, want []string) error {
	got, err := p.call(commandTimeout, "read", topic, partition, from, len(want))
	if err == nil {
		err = compareRecords(got, want)
	}
	if err != nil {
		return fmt.Errorf("from offset %d: %w", from, err)
	}
	return nil
}

// hasPosition reports whether a client tells applications its position. sarama has no such call, and
// kafka-go gets no gap markers.
func hasPosition(client string) bool { return client != "sarama" && client != "kafka-go" }

// withIsolation returns the command of a client program that reads at an isolation level.
func withIsolation(command []string, level string) []string {
	return slices.Concat([]string{"env", "READ_ISOLATION=" + level}, command)
}

// expectPosition requires a read from an offset to return want, and to leave the client's position
// at the log end.
func expectPosition(p *program, topic string, partition int, from, end int64, want []string) error {
	got, err := p.call(commandTimeout, "drain", topic, partition, from)
	switch last := len(got) - 1; {
	case err != nil:
	case last < 0:
		err = errors.New("the client has reported no position")
	case got[last] != strconv.FormatInt(end, 10):
		err = fmt.Errorf("the position is %s, want %d", got[last], end)
	default:
		err = compareRecords(got[:last], want)
	}
	if err != nil {
		return fmt.Errorf("%s/%d from offset %d to the log end: %w", topic, partition, from, err)
	}
	return nil
}

// compareRecords compares the lines of a read with want, which has no timestamps.
func compareRecords(got, want []string) error {
	for i, line := range got {
		if words := strings.Fields(line); len(words) == 3 {
			got[i] = words[0] + " " + words[2]
		}
	}
	if !slices.Equal(got, want) {
		return fmt.Errorf("got %.16q, want %.16q", got, want)
	}
	return nil
}

// startFetchBroker returns a broker that is ready. If small is set, its fetches return a single batch.
func startFetchBroker(ctx context.Context, binary, dir string, small bool) (*brokerproc.Broker, error) {
	config := brokerproc.Config{Binary: binary, Data: filepath.Join(dir, "data"), Set: []string{noDelay}}
	if small {
		config.Set = append(config.Set, fmt.Sprint("fetch.max.bytes=", smallFetchBytes))
	}
	broker, err := brokerproc.Start(config)
	if err != nil {
		return nil, err
	}

	ctx, cancel := context.WithTimeout(ctx, readyTimeout)
	defer cancel()
	if _, err := broker.AwaitReady(ctx); err != nil {
		return nil, errors.Join(err, broker.Kill())
	}
	return broker, nil
}

// countFetches returns the number of fetches that a broker has served.
func countFetches(ctx context.Context, broker *brokerproc.Broker) (float64, error) {
	metrics, err := broker.Metrics(ctx)
	n, found := metrics.Sum("oncemq_request_duration_seconds_count", `api="Fetch"`)
	if err == nil && !found {
		err = errors.New("metrics have no count of fetches")
	}
	return n, err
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
