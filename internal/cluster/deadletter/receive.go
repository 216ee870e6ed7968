package deadletter

import (
	"context"
	"errors"
	"time"

	"github.com/oncemq/oncemq/internal/base/memlimit"
	"github.com/oncemq/oncemq/internal/replication/keyround"
	"github.com/oncemq/oncemq/internal/replication/partition"
	"github.com/oncemq/oncemq/internal/replication/raftgroup"
)

var errChunkOrder = errors.New("chunk of dead letters is late or out of order")

// serve is the leadercall.Method of peercall.DeadLetters.
func (s *Service) serve(ctx context.Context, request []byte) ([]byte, error) {
	c, err := decodeChunk(request)
	if err != nil {
		return nil, err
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
	replica, err := s.localLeader(c.to)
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
		ctx, cancel := context.WithTimeout(ctx, c.to.commitTimeout(u.data))
		defer cancel()
		return s.commit(ctx, replica, c.to, u)
	}

	replaced := s.swapUpload(c.upload, u)
	replaced.drop()
	return nil
}

// beginUpload takes the first chunk of a batch, and claims the memory for all of them.
func (s *Service) beginUpload(ctx context.Context, c chunk) (*upload, error) {
	claim, err := c.to.claim(ctx, &s.receiving, partition.ClaimBytes(c.size))
	if err != nil {
		return nil, err
	}

	u := &upload{data: c.data, claim: claim}
	if !c.isLast() {
		u.data = append(make([]byte, 0, c.size), c.data...)
	}
	return u, nil
}

// localLeader returns this node's replica of a destination, if that is the leader.
func (s *Service) localLeader(to destination) (*partition.Replica, error) {
	view := s.cfg.Node.Topics()
	topic := view.ConflictsTopic()
	if !to.takesConflicts() {
		topic, _ = view.ByID(to.topic)
	}
	if topic == nil {
		return nil, raftgroup.ErrNotLeader
	}

	// The sender's metadata may be older than this node's.
	if !to.takesConflicts() {
		if err := checkTarget(s.cfg.Node.EffectiveSettings(), topic); err != nil {
			return nil, err
		}
	}

	replica, open := s.cfg.Node.Partition(topic.ID, to.index)
	if !open || !replica.Status().Ready {
		return nil, raftgroup.ErrNotLeader
	}
	return replica, nil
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
