package store

import (
	"errors"
	"fmt"

	"github.com/twmb/franz-go/pkg/kbin"

	"github.com/oncemq/oncemq/internal/kafka/batch"
	"github.com/oncemq/oncemq/internal/kafka/txn"
)

// The record of a pending offset, which needs cluster version 3. Its type follows those of package
// consumer, and Kafka's tools skip it.
const (
	pendingKeyVersion   = 1005
	pendingValueVersion = 0
)

func (p *pendingOffset) key() []byte {
	b := kbin.AppendInt16(make([]byte, 0, 18+len(p.group.name)+len(p.Topic)), pendingKeyVersion)
	b = kbin.AppendString(kbin.AppendString(b, p.group.name), p.Topic)
	return kbin.AppendInt64(kbin.AppendInt32(b, p.Index), int64(p.owner.Number))
}

func (p *pendingOffset) record() Record {
	t := p.owner
	b := kbin.AppendInt16(make([]byte, 0, 56+len(p.Metadata)), pendingValueVersion)
	b = kbin.AppendInt32(kbin.AppendInt16(kbin.AppendInt64(b, int64(t.ID)), int16(t.Epoch)), t.Coordinator)
	b = kbin.AppendUuid(kbin.AppendInt64(b, p.counter), p.TopicID)
	b = kbin.AppendInt32(kbin.AppendInt64(b, p.Offset.Offset), p.LeaderEpoch)
	return Record{p.key(), kbin.AppendCompactString(b, p.Metadata)}
}

// recordBytes returns the approximate size of the record.
func (p *pendingOffset) recordBytes() int {
	return 72 + len(p.group.name) + len(p.Topic) + len(p.Metadata)
}

// replayPending applies the record of a pending offset.
func (s *Store) replayPending(r Record) error {
	key := kbin.Reader{Src: r.Key[2:]}
	group, at := key.String(), Partition{key.String(), key.Int32()}
	number := txn.Number(key.Int64())
	if !key.Ok() || len(key.Src) > 0 {
		return errors.New("decode pending offset key: wrong length")
	}
	if r.Value == nil {
		if gr := s.groups[group]; gr != nil && gr.pendingOf(at, number) != nil {
			s.removePending(gr.pendingOf(at, number))
			s.dropUnused(gr)
		}
		return nil
	}
	value := kbin.Reader{Src: r.Value}
	version := value.Int16()
	open := txn.Open{
		Pair: txn.Pair{ID: batch.ProducerID(value.Int64()), Epoch: batch.Epoch(value.Int16())},
		Ref:  txn.Ref{Number: number, Coordinator: value.Int32()},
	}
	counter := value.Int64()
	offset := Offset{TopicID: value.Uuid(), Offset: value.Int64(), LeaderEpoch: value.Int32(), Metadata: value.CompactString()}
	if version != pendingValueVersion || !value.Ok() || len(value.Src) > 0 {
		return fmt.Errorf("decode pending offset of group %.100q: wrong length or unsupported version %d", group, version)
	}
	s.counter = max(s.counter, counter)
	s.putPending(group, open, Commit{Partition: at, Offset: offset}, counter)
	return nil
}
