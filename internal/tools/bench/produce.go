package bench

import (
	"context"
	"encoding/binary"
	"errors"
	"fmt"
	"math/rand/v2"
	"slices"
	"time"

	"github.com/twmb/franz-go/pkg/kerr"
	"github.com/twmb/franz-go/pkg/kgo"

	"github.com/oncemq/oncemq/internal/tools/bench/finetimer"
)

const (
	// stampBytes is the start of a value in EndToEnd mode: the measurement's ID and the due time.
	stampBytes = 16
	// lettersSpan is the distance after which values repeat. It is larger than a usual batch.
	lettersSpan = 1 << 20
)

// randomLetters returns the text from which values are cut: random capital letters, as in Kafka's
// own benchmark. With a codec it repeats a small vocabulary instead, because the client sends a
// batch uncompressed if the codec does not make it smaller.
func randomLetters(cfg Config) []byte {
	letters := make([]byte, lettersSpan+cfg.RecordBytes)
	for i := range letters {
		letters[i] = 'A' + byte(rand.UintN(26))
	}
	if cfg.Compression != "none" {
		const word, words = 16, 32
		vocabulary := slices.Clone(letters[:word*words])
		for i := 0; i < len(letters); i += word {
			copy(letters[i:], vocabulary[rand.IntN(words)*word:][:word])
		}
	}
	return letters
}

// explain adds advice to a produce error that the options cause.
func explain(err error) error {
	if errors.Is(err, kerr.MessageTooLarge) || errors.Is(err, kerr.RecordListTooLarge) {
		return fmt.Errorf("%w (lower --record-size and --batch-size, or raise the topic's max.message.bytes)", err)
	}
	return err
}

// schedule says when the records of a fixed rate are due.
type schedule struct{ rate, burst int64 }

// due returns the time of record i, which is that of the first record of its burst.
func (s schedule) due(i int64) time.Duration {
	i -= i % s.burst
	return time.Duration(i/s.rate)*time.Second + time.Duration(i%s.rate)*time.Second/time.Duration(s.rate)
}

// before returns the number of records that are due before t.
func (s schedule) before(t time.Duration) int64 {
	const second = int64(time.Second)
	n := int64(t)/second*s.rate + (int64(t)%second*s.rate+second-1)/second
	return (n + s.burst - 1) / s.burst * s.burst
}

// slot is a record that is reused once it is acknowledged, so that sending allocates nothing.
type slot struct {
	record  kgo.Record
	due     time.Duration
	stamped []byte // the value in EndToEnd mode
	done    func(*kgo.Record, error)
}

// sender drives one producer. Its methods belong to one goroutine.
type sender struct {
	m         *measurement
	client    *kgo.Client
	free      chan *slot
	slots     int // made so far
	sent      int
	partition int // of the first burst
	letter    int // start of the next value
}

func (m *measurement) newSenders() []*sender {
	senders := make([]*sender, len(m.session.producers))
	for i, client := range m.session.producers {
		senders[i] = &sender{m: m, client: client, free: make(chan *slot, m.cfg.InFlight), partition: i * m.cfg.Partitions / len(senders)}
	}
	return senders
}

// acquire waits until the producer is below its in-flight limit. It returns nil if ctx ends first.
func (s *sender) acquire(ctx context.Context) *slot {
	select {
	case free := <-s.free:
		return free
	default:
	}
	if s.slots < cap(s.free) {
		s.slots++
		return s.newSlot()
	}
	select {
	case free := <-s.free:
		return free
	case <-ctx.Done():
		return nil
	}
}

func (s *sender) newSlot() *slot {
	m, made := s.m, &slot{}
	made.done = func(_ *kgo.Record, err error) {
		if err != nil {
			m.fail(&m.failed, explain(err))
		} else {
			m.session.acknowledged.Add(1)
			m.produced.record(made.due, m.now(), m.cfg.RecordBytes)
		}
		s.free <- made
		if m.inFlight.Add(-1) == 0 {
			m.notify()
		}
	}
	return made
}

func (s *sender) send(in *slot, due time.Duration) {
	cfg := &s.m.cfg
	value := s.m.session.letters[s.letter:][:cfg.RecordBytes]
	s.letter = (s.letter + cfg.RecordBytes) % lettersSpan
	if cfg.Mode == EndToEnd {
		in.stamped = append(in.stamped[:0], value...)
		value = in.stamped
		binary.BigEndian.PutUint64(value, s.m.id)
		binary.BigEndian.PutUint64(value[8:], uint64(due))
	}
	partition := (s.partition + s.sent/cfg.Burst) % cfg.Partitions
	s.sent++
	in.record, in.due = kgo.Record{Partition: int32(partition), Value: value, Timestamp: s.m.start.Add(due)}, due
	s.m.inFlight.Add(1)
	s.client.Produce(context.Background(), &in.record, in.done)
}

// sendFlatOut keeps the producer at its in-flight limit until the window or the records end.
func (s *sender) sendFlatOut(window context.Context) {
	m := s.m
	for {
		free := s.acquire(window)
		now := m.now()
		if free == nil || now >= m.windowEnd() || m.cfg.Records > 0 && now >= m.cfg.Warmup && m.claimed.Add(1) > m.cfg.Records {
			return
		}
		s.send(free, now)
	}
}

// sendAtRate sends each record when it is due, or as soon after that as possible. One goroutine
// serves all producers, which costs one timer wake-up per burst at most. After the window it still
// sends the records that were due in it, until ctx ends.
func (m *measurement) sendAtRate(ctx, window context.Context) error {
	timer, err := finetimer.New(window)
	if err != nil {
		return err
	}
	defer timer.Close()
	senders, plan := m.newSenders(), schedule{int64(m.cfg.Rate), int64(m.cfg.Burst)}
	total := func() int64 {
		n := plan.before(min(m.windowEnd(), 365*durationMax))
		if m.cfg.Records > 0 {
			n = min(n, plan.before(m.cfg.Warmup)+m.cfg.Records)
		}
		return n
	}
	for i := int64(0); i < total(); i++ {
		due := plan.due(i)
		if due > m.now() {
			if err := timer.SleepUntil(m.start.Add(due)); window.Err() == nil && err != nil {
				return fmt.Errorf("wait for the next record: %w", err)
			}
			if due >= m.windowEnd() {
				break
			}
		}
		s := senders[i/plan.burst%int64(len(senders))]
		free := s.acquire(ctx)
		if free == nil || ctx.Err() != nil {
			m.unsent = max(total()-i, 0)
			break
		}
		if due >= m.cfg.Warmup {
			m.sendDelay.add(m.now() - due)
		}
		s.send(free, due)
	}
	return nil
}
