package deadletter

import (
	"context"
	"encoding/binary"
	"fmt"
	"time"

	"github.com/oncemq/oncemq/internal/base/fields"
	"github.com/oncemq/oncemq/internal/base/memlimit"
	"github.com/oncemq/oncemq/internal/cluster/metadata"
	"github.com/oncemq/oncemq/internal/cluster/peercall"
	"github.com/oncemq/oncemq/internal/kafka/batch"
	"github.com/oncemq/oncemq/internal/kafka/record"
	"github.com/oncemq/oncemq/internal/replication/keyround"
)

// destination is a partition that takes conflicts or dead letters. The zero topic stands for
// metadata.ConflictsTopic.
type destination struct {
	topic metadata.ID
	index int32
}

func (d destination) takesConflicts() bool { return d.topic == metadata.ID{} }

// claim waits at most keyround.Timeout for an amount of the destination's allowance.
func (d destination) claim(ctx context.Context, allowances *memlimit.Allowances, amount int64) (memlimit.Claim, error) {
	ctx, cancel := context.WithTimeout(ctx, keyround.Timeout)
	defer cancel()

	// Each partition for conflicts counts as a topic, since it serves other topics than the rest.
	owner := memlimit.Partition{Topic: d.topic, Index: d.index}
	if d.takesConflicts() {
		owner.Topic[0] = byte(d.index)
	}

	allowances.Sweep() // the topics of share groups come and go
	ticket := allowances.Enqueue(owner, new(memlimit.Client), amount)
	select {
	case <-ticket.Granted:
	case <-ctx.Done():
	}

	claim, ok := ticket.End()
	if !ok {
		return claim, fmt.Errorf("wait for earlier dead letters: %w", ctx.Err())
	}
	return claim, nil
}

// commitTimeout limits the call with the last chunk of a batch. A commit that outlasts it still takes
// effect, and the repeated write then stores a second copy unless the topic has dedup.by=header.
func (d destination) commitTimeout(data []byte) time.Duration {
	if d.takesConflicts() { // a producer is waiting
		return keyround.Timeout
	}

	// The leader decompresses a batch to check it, and only then knows its size.
	size := len(data)
	if h, _ := batch.ParseHeader(data); h.Codec() != 0 {
		size = record.WindowMax
	}
	return keyround.Timeout + time.Duration(size/commitBytesPerSecond)*time.Second
}

// uploadID identifies a batch in flight from a node. A restarted node reuses IDs, and the batch's CRC
// rules out a mix of two.
type uploadID struct {
	node   int32
	number uint32
}

// chunk is the request of peercall.DeadLetters: the part at offset of a batch of size bytes.
type chunk struct {
	upload       uploadID
	to           destination
	size, offset int
	data         []byte
}

const (
	chunkHeadBytes = 5 * 4
	// namesTopic is set in a chunk's partition if a topic ID follows the head.
	namesTopic = 1 << 31
)

func (c chunk) isLast() bool { return c.offset+len(c.data) == c.size }

func (c chunk) encode() []byte {
	index := uint32(c.to.index)
	var topic []byte
	if !c.to.takesConflicts() {
		index |= namesTopic
		topic = c.to.topic[:]
	}

	b := make([]byte, 0, chunkHeadBytes+len(topic)+len(c.data))
	b = binary.BigEndian.AppendUint32(b, uint32(c.upload.node))
	b = binary.BigEndian.AppendUint32(b, c.upload.number)
	b = binary.BigEndian.AppendUint32(b, index)
	b = binary.BigEndian.AppendUint32(b, uint32(c.size))
	b = binary.BigEndian.AppendUint32(b, uint32(c.offset))
	b = append(b, topic...)
	return append(b, c.data...)
}

// decodeChunk reverses encode. The chunk aliases b.
func decodeChunk(b []byte) (chunk, error) {
	r := fields.NewReader(b)
	c := chunk{upload: uploadID{node: r.Int32(), number: r.Uint32()}}
	index := r.Uint32()
	c.to.index = int32(index &^ namesTopic)
	c.size = int(r.Uint32())
	c.offset = int(r.Uint32())

	if index&namesTopic != 0 {
		c.to.topic = r.Uuid()
		r.Require(!c.to.takesConflicts())
	} else {
		r.Require(c.to.index < ConflictsPartitions)
	}
	c.data = r.Src

	if !r.Ok() || c.size > metadata.ConflictBytesMax || c.offset+len(c.data) > c.size {
		return chunk{}, peercall.ErrMalformed
	}
	return c, nil
}

// send has a leader commit a batch. Without data it is a probe.
func (s *Service) send(ctx context.Context, leader int32, to destination, data []byte) error {
	self := s.cfg.Hub.Self()
	c := chunk{
		upload: uploadID{node: self, number: s.lastUpload.Add(1)},
		to:     to,
		size:   len(data),
		data:   data,
	}
	if leader == self {
		ctx, cancel := context.WithTimeout(ctx, to.commitTimeout(data))
		defer cancel()
		return s.receive(ctx, c)
	}

	// Calls share a connection with heartbeats, which a whole batch would hold up.
	for {
		c.data = data[c.offset:min(c.offset+chunkBytes, len(data))]
		if c.isLast() {
			return s.call(ctx, leader, c, to.commitTimeout(data))
		}
		if err := s.call(ctx, leader, c, keyround.Timeout); err != nil {
			return err
		}
		c.offset += chunkBytes
	}
}

func (s *Service) call(ctx context.Context, leader int32, c chunk, timeout time.Duration) error {
	ctx, cancel := context.WithTimeout(ctx, timeout)
	defer cancel()

	// A stalled destination must not take all of the peer's slots for calls.
	slot, err := c.to.claim(ctx, &s.calls, 1)
	if err != nil {
		return err
	}
	defer slot.Release()

	_, err = s.cfg.Hub.CallMethod(ctx, leader, peercall.DeadLetters, c.encode())
	return err
}
