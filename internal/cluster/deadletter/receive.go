package deadletter

import (
	"context"
	"encoding/binary"
	"errors"
	"time"

	"github.com/oncemq/oncemq/internal/base/memlimit"
	"github.com/oncemq/oncemq/internal/cluster/metadata"
	"github.com/oncemq/oncemq/internal/cluster/peercall"
	"github.com/oncemq/oncemq/internal/kafka/batch"
	"github.com/oncemq/oncemq/internal/kafka/record"
	"github.com/oncemq/oncemq/internal/replication/keyround"
	"github.com/oncemq/oncemq/internal/replication/partition"
	"github.com/oncemq/oncemq/internal/replication/raftgroup"
)

var errChunkOrder = errors.New("chunk of dead letters is late or out of order")

// uploadID identifies a batch in flight from a node. A restarted node reuses IDs, and the batch's CRC
// rules out a mix of two.
type uploadID struct {
	node   int32
	number uint32
}

// chunk is the request of peercall.DeadLetters: the part at offset of a batch of size bytes.
type chunk struct {
	upload       uploadID
	index        int32
	size, offset int
	data         []byte
}

const chunkHeadBytes = 5 * 4

func (c chunk) isLast() bool { return c.offset+len(c.data) == c.size }

func (c chunk) encode() []byte {
	b := make([]byte, 0, chunkHeadBytes+len(c.data))
	b = binary.BigEndian.AppendUint32(b, uint32(c.upload.node))
	b = binary.BigEndian.AppendUint32(b, c.upload.number)
	b = binary.BigEndian.AppendUint32(b, uint32(c.index))
	b = binary.BigEndian.AppendUint32(b, uint32(c.size))
	b = binary.BigEndian.AppendUint32(b, uint32(c.offset))
	return append(b, c.data...)
}

// serve is the leadercall.Method of peercall.DeadLetters.
func (s *Service) serve(ctx context.Context, request []byte) ([]byte, error) {
	if len(request) < chunkHeadBytes {
		return nil, peercall.ErrMalformed
	}

	field := func(i int) uint32 { return binary.BigEndian.Uint32(request[4*i:]) }
	c := chunk{
		upload: uploadID{node: int32(field(0)), number: field(1)},
		index:  int32(field(2)),
		size:   int(field(3)),
		offset: int(field(4)),
		data:   request[chunkHeadBytes:],
	}
	if c.index < 0 || c.index >= Partitions || c.size > metadata.DeadLetterBytesMax || c.offset+len(c.data) > c.size {
		return nil, peercall.ErrMalformed
	}

	return nil, s.receive(ctx, c)
}

// upload is the chunks of a batch so far.
type upload struct {
	data   []byte
	claim  memlimit.Claim
	expiry *time.Timer
}

// receive takes a chunk, and commits the batch after its last one.
func (s *Service) receive(ctx context.Context, c chunk) error {
	ctx, cancel := context.WithTimeout(ctx, keyround.Timeout)
	defer cancel()

	replica, err := s.localLeader(c.index)
	if err != nil {
		return err
	}

	// While the upload is out of the table, neither its timer nor another call can touch it.
	u := s.swapUpload(c.upload, nil)
	switch {
	case c.offset == 0:
		u.drop() // left by an earlier process of the sender
		u, err = s.beginUpload(ctx, c)
		if err != nil {
			return err
		}
	case u == nil || len(u.data) != c.offset || cap(u.data) != c.size:
		u.drop()
		return errChunkOrder
	default:
		u.data = append(u.data, c.data...)
	}

	if c.isLast() {
		return u.commit(ctx, replica)
	}

	replaced := s.swapUpload(c.upload, u)
	replaced.drop()
	return nil
}

// beginUpload takes the first chunk of a batch, and claims the memory for all of them.
func (s *Service) beginUpload(ctx context.Context, c chunk) (*upload, error) {
	claim, err := claimMemory(ctx, &s.receiving, c.index, partition.ClaimBytes(c.size))
	if err != nil {
		return nil, err
	}

	u := &upload{data: c.data, claim: claim}
	if !c.isLast() {
		u.data = append(make([]byte, 0, c.size), c.data...)
	}
	return u, nil
}

// localLeader returns this node's replica of a dead-letter partition, if that is the leader.
func (s *Service) localLeader(index int32) (*partition.Replica, error) {
	if topic := s.cfg.Node.Topics().DeadLetters(); topic != nil {
		if replica, ok := s.cfg.Node.Partition(topic.ID, index); ok && replica.Status().Ready {
			return replica, nil
		}
	}
	return nil, raftgroup.ErrNotLeader
}

// swapUpload keeps next until its following chunk is overdue, and hands the upload that it replaces
// to the caller. Either may be nil.
func (s *Service) swapUpload(id uploadID, next *upload) *upload {
	s.mu.Lock()
	defer s.mu.Unlock()

	previous := s.uploads[id]
	if previous != nil {
		previous.expiry.Stop()
		delete(s.uploads, id)
	}

	if next != nil {
		next.expiry = time.AfterFunc(keyround.Timeout, func() { s.swapUpload(id, nil).drop() })
		s.uploads[id] = next
	}
	return previous
}

func (u *upload) drop() {
	if u != nil {
		u.claim.Release()
	}
}

// commit submits the complete upload and waits for the result.
func (u *upload) commit(ctx context.Context, replica *partition.Replica) error {
	// A probe submits a batch that is marked as invalid. The partition says so only if it has no
	// retriable reason to reject a batch, and a majority has confirmed its leader.
	probe := len(u.data) == 0
	if probe {
		u.data = record.Append(make([]byte, batch.HeaderSize), 0, nil, nil)
		batch.PutHeader(u.data, 1, 0)
	}

	header, fault := batch.CheckProduce(u.data)
	if fault != batch.FaultNone {
		u.drop()
		return peercall.ErrMalformed
	}

	result := make(completion, 1)
	s := &partition.Submission{Batch: u.data, Header: header, Acks: -1, Invalid: probe, Claim: u.claim, Done: result}
	if scheme := replica.Status().KeyScheme; scheme != nil { // spares the partition a copy of the batch
		if keys, err := scheme.Extract(u.data[batch.HeaderSize:], header); err == nil {
			s.Keys = &keys
		}
	}

	// Once the partition has taken the submission, it releases the claim.
	if err := replica.Submit(s); err != nil {
		u.drop()
		return err
	}

	select {
	case err := <-result:
		if probe && errors.Is(err, partition.ErrInvalid) {
			return nil
		}
		return err
	case <-ctx.Done():
		replica.Cancel(s)
		return ctx.Err()
	}
}

// completion is a partition.Completion for a batch whose buffer is not reused.
type completion chan error

func (completion) ReleaseBuffer() {}

func (c completion) Done(ack partition.Ack) { c <- ack.Err }
