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

// decodePending decodes the record of a pending offset. The result has a group and an owner of its
// own. For a tombstone it has only the fields of the key.
func decodePending(r Record) (*pendingOffset, error) {
	key, p := kbin.Reader{Src: r.Key[2:]}, &pendingOffset{owner: &transaction{}}
	p.group = &group{name: key.String()}
	p.Partition, p.owner.Number = Partition{key.String(), key.Int32()}, txn.Number(key.Int64())
	if !key.Ok() || len(key.Src) > 0 {
		return nil, errors.New("decode pending offset key: wrong length")
	}
	if r.Value == nil {
		return p, nil
	}
	value := kbin.Reader{Src: r.Value}
	version := value.Int16()
	p.owner.Pair = txn.Pair{ID: batch.ProducerID(value.Int64()), Epoch: batch.Epoch(value.Int16())}
	p.owner.Coordinator, p.counter = value.Int32(), value.Int64()
	p.Offset = Offset{TopicID: value.Uuid(), Offset: value.Int64(), LeaderEpoch: value.Int32(), Metadata: value.CompactString()}
	if version != pendingValueVersion || !value.Ok() || len(value.Src) > 0 {
		return nil, fmt.Errorf("decode pending offset of group %.100q: wrong length or unsupported version %d", p.group.name, version)
	}
	return p, nil
}

// replayPending applies the record of a pending offset.
func (s *Store) replayPending(r Record) error {
	p, err := decodePending(r)
	if err != nil {
		return err
	}
	if r.Value != nil {
		s.counter = max(s.counter, p.counter)
		s.putPending(p.group.name, p.owner.Open, p.Commit, p.counter)
	} else if gr := s.groups[p.group.name]; gr != nil && gr.pendingOf(p.Partition, p.owner.Number) != nil {
		s.removePending(gr.pendingOf(p.Partition, p.owner.Number))
		s.dropUnused(gr)
	}
	return nil
}
