package store

import (
	"errors"
	"fmt"

	"github.com/twmb/franz-go/pkg/kbin"

	"github.com/oncemq/oncemq/internal/base/fields"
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
	b := make([]byte, 0, 18+len(p.group.name)+len(p.Topic))
	b = kbin.AppendInt16(b, pendingKeyVersion)
	b = kbin.AppendString(b, p.group.name)
	b = kbin.AppendString(b, p.Topic)
	b = kbin.AppendInt32(b, p.Index)
	return kbin.AppendInt64(b, int64(p.owner.Number))
}

func (p *pendingOffset) record() Record {
	b := make([]byte, 0, 56+len(p.Metadata))
	b = kbin.AppendInt16(b, pendingValueVersion)

	b = kbin.AppendInt64(b, int64(p.owner.ID))
	b = kbin.AppendInt16(b, int16(p.owner.Epoch))
	b = kbin.AppendInt32(b, p.owner.Coordinator)
	b = kbin.AppendInt64(b, p.counter)

	b = kbin.AppendUuid(b, p.TopicID)
	b = kbin.AppendInt64(b, p.Offset.Offset)
	b = kbin.AppendInt32(b, p.LeaderEpoch)
	b = kbin.AppendCompactString(b, p.Metadata)
	return Record{Key: p.key(), Value: b}
}

// recordBytes returns the approximate size of the record.
func (p *pendingOffset) recordBytes() int {
	return 72 + len(p.group.name) + len(p.Topic) + len(p.Metadata)
}

// decodePending decodes the record of a pending offset. The result has a group and an owner of its
// own. For a tombstone it has only the fields of the key.
func decodePending(r Record) (*pendingOffset, error) {
	key := fields.NewReader(r.Key[2:])
	p := &pendingOffset{owner: &transaction{}}
	p.group = &group{name: key.String()}
	p.Partition = Partition{Topic: key.String(), Index: key.Int32()}
	p.owner.Number = txn.Number(key.Int64())
	if !key.Done() {
		return nil, errors.New("decode pending offset key: wrong length")
	}
	if r.Value == nil {
		return p, nil
	}

	value := fields.NewReader(r.Value)
	version := value.Int16()
	p.owner.Pair = txn.Pair{ID: batch.ProducerID(value.Int64()), Epoch: batch.Epoch(value.Int16())}
	p.owner.Coordinator = value.Int32()
	p.counter = value.Int64()
	p.Offset = Offset{
		TopicID:     value.Uuid(),
		Offset:      value.Int64(),
		LeaderEpoch: value.Int32(),
		Metadata:    value.CompactString(),
	}
	if version != pendingValueVersion || !value.Done() {
		return nil, fmt.Errorf("decode pending offset of group %.100q: wrong length or unsupported version %d",
			p.group.name, version)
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
		return nil
	}

	// A rewritten log can have a tombstone without the record that it deletes.
	gr := s.groups[p.group.name]
	if gr == nil {
		return nil
	}
	if deleted := gr.pendingOf(p.Partition, p.owner.Number); deleted != nil {
		s.removePending(deleted)
		s.dropUnused(gr)
	}
	return nil
}
