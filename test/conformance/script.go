package main

import (
	"errors"
	"fmt"
	"os"
	"path/filepath"
	"slices"
	"strconv"
	"strings"
	"time"

	"github.com/oncemq/oncemq/internal/testutil/rawtest"
	"github.com/oncemq/oncemq/internal/tools/verify/rawclient"
)

const (
	// commandTimeout limits each command. A slower client is stuck.
	commandTimeout = time.Minute
	// maxTxnRejection limits the time to reject a transaction, with --check-timing.
	maxTxnRejection = time.Second
	// txnTimeout replaces maxTxnRejection without --check-timing. It is below the clients' own
	// timeouts, so that a client that retries until it gives up still fails.
	txnTimeout = 20 * time.Second
	// propagationTimeout limits the wait for a change to become visible.
	propagationTimeout = 30 * time.Second
	// records is the number of records per codec.
	records = 1000
)

// codecs lists Kafka's compression codecs. Each gets its own partition.
var codecs = []string{"none", "gzip", "snappy", "lz4", "zstd"}

// session is one client's run of the script.
type session struct {
	*program
	start      func() (*program, error) // starts another instance of the client
	target     *target
	client     string
	topic      string
	dir        string
	values     []string      // the records of each partition
	txnError   string        // the client's error for a transaction
	txnLatency time.Duration // time until that error
	txnLimit   time.Duration // limit on txnLatency
	group      *group
	// logs holds the stderr of the consumer group's members.
	logs string
}

// step is one step of the script.
type step struct {
	name string
	do   func(*session) error
}

// script lists the steps that each client runs, in order.
var script = []step{
	{"idempotent produce", (*session).produce},
	{"consume by offset", (*session).read},
	{"consume by timestamp", (*session).readByTime},
	{"single group member", (*session).singleMember},
	{"members join, crash and leave", (*session).rebalance},
	{"resume from committed offsets", (*session).resume},
	{"describe and delete groups", (*session).deleteGroup},
	{"describe topics", (*session).describe},
	{"topic configs", (*session).settings},
	{"add partitions", (*session).grow},
	{"delete records", (*session).trim},
	{"transactions rejected", (*session).transact},
	{"delete topics", (*session).remove},
}

// valuesOf returns the records that a client produces to each partition.
func valuesOf(client string) []string {
	values := make([]string, records)
	for i := range values {
		values[i] = fmt.Sprintf("%s-%d-%s", client, i, strings.Repeat(strconv.Itoa(i*i), 20))
	}
	return values
}

// expect sends a command and compares its result with want.
func (s *session) expect(want []string, words ...any) error {
	got, err := s.call(commandTimeout, words...)
	if err == nil && !slices.Equal(got, want) {
		return fmt.Errorf("%v: got %v, want %v", words, got, want)
	}
	return err
}

// eventually retries check, because a client's cache or another broker may take a moment to reflect
// a change.
func eventually(check func() error) error {
	err := check()
	for begin := time.Now(); err != nil && time.Since(begin) < propagationTimeout; {
		<-time.After(50 * time.Millisecond)
		err = check()
	}
	return err
}

// create creates the topic with the client, or directly if the client cannot.
func (s *session) create() error {
	err := s.expect(nil, "create", s.topic, len(codecs))
	if !errors.Is(err, errUnsupported) {
		return err
	}
	conn, err := rawclient.Dial(s.target.bootstrap, rawclient.Options{})
	if err != nil {
		return err
	}
	defer conn.Close()
	_, err = rawtest.CreateTopic(conn, s.topic, int32(len(codecs)))
	return err
}

func (s *session) produce() error {
	if err := s.create(); err != nil {
		return err
	}
	file := filepath.Join(s.dir, s.client+".txt")
	if err := os.WriteFile(file, []byte(strings.Join(s.values, "\n")+"\n"), 0o644); err != nil {
		return fmt.Errorf("write the records: %w", err)
	}
	send := func() error {
		for partition, codec := range codecs {
			if err := s.expect(nil, "produce", s.topic, partition, codec, file); err != nil {
				return fmt.Errorf("%s: %w", codec, err)
			}
		}
		return nil
	}
	repeats, err := s.call(commandTimeout, "repeats")
	if errors.Is(err, errUnsupported) {
		return s.target.withFaults(send)
	}
	if err = errors.Join(err, send()); err != nil {
		return err
	}
	return fmt.Errorf("%w, every codec tested without network faults: %s", errUnsupported, strings.Join(repeats, " "))
}

// read requires every record of every partition once and in order, from the start and from the
// middle of a batch.
func (s *session) read() error {
	for partition, codec := range codecs {
		if err := s.expect([]string{strconv.Itoa(records)}, "offset", s.topic, partition, "latest"); err != nil {
			return fmt.Errorf("%s: end offset: %w", codec, err)
		}
		for _, from := range []int{0, records/2 + 7} {
			got, err := s.call(commandTimeout, "read", s.topic, partition, from, records-from)
			if err != nil {
				return fmt.Errorf("%s: %w", codec, err)
			}
			if len(got) != records-from {
				return fmt.Errorf("%s: got %d records from offset %d, want %d", codec, len(got), from, records-from)
			}
			for i, record := range got {
				offset, rest, _ := strings.Cut(record, " ")
				_, value, _ := strings.Cut(rest, " ")
				if at := from + i; offset != strconv.Itoa(at) || value != s.values[at] {
					return fmt.Errorf("%s: got record %q, want offset %d with %q", codec, record, at, s.values[at])
				}
			}
		}
	}
	return nil
}

// readByTime looks up the timestamps of some records, and requires the first offset with at least
// that timestamp.
func (s *session) readByTime() error {
	if err := s.expect([]string{"0"}, "offset", s.topic, 0, "earliest"); err != nil {
		return err
	}
	got, err := s.call(commandTimeout, "read", s.topic, 0, 0, records)
	if err != nil {
		return err
	}
	times := make([]int64, len(got))
	for i, record := range got {
		if times[i], err = strconv.ParseInt(strings.Fields(record)[1], 10, 64); err != nil {
			return fmt.Errorf("%q: %w", record, err)
		}
	}
	for i := 0; i < len(times); i += len(times) / 10 {
		want := slices.IndexFunc(times, func(t int64) bool { return t >= times[i] })
		if err := s.expect([]string{strconv.Itoa(want)}, "offset", s.topic, 0, times[i]); err != nil {
			return err
		}
	}
	return nil
}

func (s *session) describe() error { return s.partitions(len(codecs)) }

// partitions requires want partitions, each with a leader.
func (s *session) partitions(want int) error {
	got, err := s.call(commandTimeout, "describe", s.topic)
	if err != nil {
		return err
	}
	for i, row := range got {
		if partition, leader, _ := strings.Cut(row, " "); partition != strconv.Itoa(i) || leader == "" || leader == "-1" {
			return fmt.Errorf("partition %d is described as %q", i, row)
		}
	}
	if len(got) != want {
		return fmt.Errorf("got %d partitions, want %d", len(got), want)
	}
	return nil
}

func (s *session) settings() error {
	const name, initial, other = "retention.ms", "604800000", "86400000"
	if err := s.expect([]string{initial}, "setting", s.topic, name); err != nil {
		return err
	}
	if err := s.expect(nil, "set", s.topic, name, other); err != nil {
		return err
	}
	return eventually(func() error { return s.expect([]string{other}, "setting", s.topic, name) })
}

func (s *session) grow() error {
	if err := s.expect(nil, "grow", s.topic, len(codecs)+1); err != nil {
		return err
	}
	return eventually(func() error { return s.partitions(len(codecs) + 1) })
}

func (s *session) trim() error {
	const before = records / 4
	if err := s.expect(nil, "trim", s.topic, 0, before); err != nil {
		return err
	}
	return s.expect([]string{strconv.Itoa(before)}, "offset", s.topic, 0, "earliest")
}

// transact requires a transaction to fail within txnLimit.
func (s *session) transact() error {
	begin := time.Now()
	_, err := s.call(commandTimeout, "transact", s.topic, "conformance")
	s.txnLatency = time.Since(begin)
	switch {
	case err == nil && s.target.proxy == nil: // another broker may support transactions
		return nil
	case err == nil:
		return errors.New("a transaction was committed")
	case errors.Is(err, errUnsupported):
		return err
	case s.txnLatency > s.txnLimit:
		return fmt.Errorf("rejected only after %v: %w", s.txnLatency, err)
	}
	s.txnError = strings.ReplaceAll(err.Error(), s.target.bootstrap, "HOST:PORT")
	return nil
}

// remove deletes the topic and checks that it is gone.
func (s *session) remove() error {
	if err := s.expect(nil, "delete", s.topic); err != nil {
		return err
	}
	return eventually(func() error {
		if rows, err := s.call(commandTimeout, "describe", s.topic); err == nil && len(rows) > 0 {
			return fmt.Errorf("deleted topic is described as %q", rows)
		}
		return nil
	})
}
