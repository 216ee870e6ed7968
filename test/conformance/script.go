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

	"github.com/oncemq/oncemq/internal/verify/rawclient"
)

const (
	// answerWithin bounds each command: a client that takes longer is stuck.
	commandTimeout = time.Minute
	// refusedWithin is how soon a client must know that there are no transactions.
	maxTxnRejection = time.Second
	// txnTimeout replaces maxTxnRejection without --check-timing. It is below the clients' own
	// timeouts, so that a client that retries until it gives up still fails.
	txnTimeout = 20 * time.Second
	// knownWithin is how long it may take until a change is known.
	propagationTimeout = 30 * time.Second
	// records is how many each codec gets.
	records = 1000
)

// codecs are Kafka's; each gets a partition.
var codecs = []string{"none", "gzip", "snappy", "lz4", "zstd"}

// session is one client at work.
type session struct {
	*program
	start      func() (*program, error) // one more of the same client
	target     *target
	client     string
	topic      string
	dir        string
	values     []string      // of each partition
	txnError   string        // what the client said of transactions
	txnLatency time.Duration // and after how long
	txnLimit   time.Duration // limit on txnLatency
	group      *group
	// remarks are what the members of the group have said beside their answers.
	logs string
}

// step is a part of the script, and a column of the table.
type step struct {
	name string
	do   func(*session) error
}

// script is what each client does, in order.
var script = []step{
	{"every codec, through lost answers", (*session).produce},
	{"by offset", (*session).read},
	{"by time", (*session).readByTime},
	{"alone in a group", (*session).singleMember},
	{"as members come, die and go", (*session).rebalance},
	{"goes on after a commit", (*session).resume},
	{"groups described and deleted", (*session).deleteGroup},
	{"topics described", (*session).describe},
	{"settings", (*session).settings},
	{"partitions added", (*session).grow},
	{"records deleted", (*session).trim},
	{"transactions refused", (*session).transact},
	{"topics deleted", (*session).remove},
}

// valuesOf are the records that a client gets to send to each partition.
func valuesOf(client string) []string {
	values := make([]string, records)
	for i := range values {
		values[i] = fmt.Sprintf("%s-%d-%s", client, i, strings.Repeat(strconv.Itoa(i*i), 20))
	}
	return values
}

// expect asks and compares the answer.
func (s *session) expect(want []string, words ...any) error {
	got, err := s.call(commandTimeout, words...)
	if err == nil && !slices.Equal(got, want) {
		return fmt.Errorf("%v: got %v, want %v", words, got, want)
	}
	return err
}

// soon lets a client that remembers what it was told, or a broker that is not OnceMQ, have a moment until it knows of a change.
func (s *session) eventually(check func() error) error {
	err := check()
	for begin := time.Now(); err != nil && time.Since(begin) < propagationTimeout; {
		<-time.After(50 * time.Millisecond)
		err = check()
	}
	return err
}

// create makes the topic; for a client that cannot, the run does.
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
	_, err = conn.CreateTopic(s.topic, int32(len(codecs)))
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
	return fmt.Errorf("%w, every codec on a good network only: %s", errUnsupported, strings.Join(repeats, " "))
}

// read demands every record of every partition once and in order, and some from the middle of a batch.
func (s *session) read() error {
	for partition, codec := range codecs {
		if err := s.expect([]string{strconv.Itoa(records)}, "offset", s.topic, partition, "latest"); err != nil {
			return fmt.Errorf("%s: the end: %w", codec, err)
		}
		for _, from := range []int{0, records/2 + 7} {
			got, err := s.call(commandTimeout, "read", s.topic, partition, from, records-from)
			if err != nil {
				return fmt.Errorf("%s: %w", codec, err)
			}
			if len(got) != records-from {
				return fmt.Errorf("%s: got %d records from offset %d on, want %d", codec, len(got), from, records-from)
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

// readByTime asks for the time of some records, and demands the first record that is not older.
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

// partitions demands as many partitions, each with a leader.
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
	return s.eventually(func() error { return s.expect([]string{other}, "setting", s.topic, name) })
}

func (s *session) grow() error {
	if err := s.expect(nil, "grow", s.topic, len(codecs)+1); err != nil {
		return err
	}
	return s.eventually(func() error { return s.partitions(len(codecs) + 1) })
}

func (s *session) trim() error {
	const before = records / 4
	if err := s.expect(nil, "trim", s.topic, 0, before); err != nil {
		return err
	}
	return s.expect([]string{strconv.Itoa(before)}, "offset", s.topic, 0, "earliest")
}

// transact demands an error, and soon.
func (s *session) transact() error {
	begin := time.Now()
	_, err := s.call(commandTimeout, "transact", s.topic, "conformance")
	s.txnLatency = time.Since(begin)
	switch {
	case err == nil && s.target.proxy == nil: // another broker may have them
		return nil
	case err == nil:
		return errors.New("a transaction was committed")
	case errors.Is(err, errUnsupported):
		return err
	case s.txnLatency > s.txnLimit:
		return fmt.Errorf("refused only after %v: %w", s.txnLatency, err)
	}
	s.txnError = strings.ReplaceAll(err.Error(), s.target.bootstrap, "HOST:PORT")
	return nil
}

// remove demands that the topic is gone.
func (s *session) remove() error {
	if err := s.expect(nil, "delete", s.topic); err != nil {
		return err
	}
	return s.eventually(func() error {
		if rows, err := s.call(commandTimeout, "describe", s.topic); err == nil && len(rows) > 0 {
			return fmt.Errorf("the deleted topic is described as %q", rows)
		}
		return nil
	})
}
