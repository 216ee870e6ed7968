package repair

import (
	"context"
	"encoding/binary"
	"errors"
	"sync"
	"time"

	"github.com/oncemq/oncemq/internal/base/raftid"
	"github.com/oncemq/oncemq/internal/base/workqueue"
	"github.com/oncemq/oncemq/internal/cluster/metadata"
	"github.com/oncemq/oncemq/internal/cluster/peercall"
	"github.com/oncemq/oncemq/internal/kafka/batch"
	"github.com/oncemq/oncemq/internal/replication/partition"
)

const (
	// ChecksumComparisonInterval is how often the replicas are checked for a mismatch.
	ChecksumComparisonInterval = time.Minute
	// checksumComparisonBytes is the size of an encoded partition.ChecksumComparison.
	checksumComparisonBytes = 24
)

// The reasons for which a Comparer requests a rebuild.
var (
	ErrDiverged    = errors.New("producer state differs from that of a majority of the replicas")
	ErrLostEntries = errors.New("log lacks entries that this replica has acknowledged")
)

// ComparerConfig is what a Comparer needs. All fields are required.
type ComparerConfig struct {
	Self     int32
	Logs     *Logs
	Faults   *Faults
	Rebuilds *Rebuilder
	Replicas Replicas
	Peers    peercall.Caller
	View     func() *metadata.View
}

// Comparer has the replicas rebuilt that disagree with their Raft group although no file is
// corrupt: those with another producer state, and those that have lost entries.
//
// A checksum entry shows that a replica's producer state differs from the leader's, but not which
// of them is wrong. So such a replica asks the voters for their results at the same entry. That
// makes the leader ask too, and whichever replica a majority contradicts is rebuilt.
type Comparer struct {
	cfg ComparerConfig
	// mismatches has the Raft groups in which a peer has reported a differing producer state.
	mismatches sync.Map
}

// NewComparer returns a Comparer that only serves its peers until Run.
func NewComparer(cfg ComparerConfig) *Comparer { return &Comparer{cfg: cfg} }

// Run checks all local replicas every ChecksumComparisonInterval, until ctx ends.
func (c *Comparer) Run(ctx context.Context) {
	workqueue.Repeat(ctx, ChecksumComparisonInterval, nil, func() {
		for _, g := range c.cfg.Logs.groups() {
			if s := c.cfg.Logs.get(g); s != nil { // get also forgets deleted replicas
				c.compareProducers(ctx, s)
				c.checkLostEntries(s)
			}
		}
	})
}

// compareProducers has a replica rebuilt if a majority of the voters agree on another producer
// state. It withdraws that request once the state was replaced, or a majority agrees with it.
func (c *Comparer) compareProducers(ctx context.Context, s *storedLog) {
	id := s.partition()
	_, peerDiffers := c.mismatches.LoadAndDelete(s.group())
	status, open := c.cfg.Replicas.Status(id)
	if !open {
		return
	}

	local := status.ChecksumComparison
	pending := errors.Is(c.cfg.Rebuilds.Reason(id), ErrDiverged)
	if pending && local == (partition.ChecksumComparison{}) { // a snapshot or a reopening has replaced the state
		c.cfg.Rebuilds.cancel(id)
		return
	}
	if local.Own == local.Leader && !peerDiffers && !pending {
		return
	}

	checksum, agreed := c.majorityChecksum(ctx, s, local)
	switch {
	case agreed && checksum != local.Own:
		c.cfg.Rebuilds.Request(id, ErrDiverged)
	case agreed && pending:
		c.cfg.Rebuilds.cancel(id)
	}
}

// majorityChecksum returns the checksum that a majority of the voters had at the entry of local, if
// there is one.
func (c *Comparer) majorityChecksum(ctx context.Context, s *storedLog, local partition.ChecksumComparison) (uint64, bool) {
	placement, _ := c.cfg.View().Placement(s.partition())
	request := binary.BigEndian.AppendUint64(nil, uint64(s.group()))
	request = appendChecksumComparison(request, local)

	votes := map[uint64]int{}
	for _, node := range metadata.NodesOf(placement.Voters) {
		if node == c.cfg.Self {
			votes[local.Own]++
			continue
		}

		reply, err := c.cfg.Peers.Call(ctx, node, peercall.CompareProducers, request)
		if err != nil || len(reply) != checksumComparisonBytes {
			continue
		}
		if theirs := parseChecksumComparison(reply); theirs.Offset == local.Offset && theirs.Leader == local.Leader {
			votes[theirs.Own]++
		}
	}

	for checksum, count := range votes {
		if count > len(placement.Voters)/2 {
			return checksum, true
		}
	}
	return 0, false
}

// Serve serves peercall.CompareProducers. The response is empty without an open replica.
func (c *Comparer) Serve(body []byte) ([]byte, error) {
	if len(body) != 8+checksumComparisonBytes {
		return nil, peercall.ErrMalformed
	}
	group := raftid.Group(binary.BigEndian.Uint64(body))
	theirs := parseChecksumComparison(body[8:])

	s := c.cfg.Logs.get(group)
	if s == nil {
		return nil, nil
	}
	status, open := c.cfg.Replicas.Status(s.partition())
	if !open {
		return nil, nil
	}

	// A leader always agrees with its own checksum, so only this tells it that it may be wrong.
	if theirs.Own != theirs.Leader {
		c.mismatches.Store(group, true)
	}
	return appendChecksumComparison(nil, status.ChecksumComparison), nil
}

// checkLostEntries has a replica rebuilt that lacks entries which it has acknowledged. It withdraws
// that request once a later leader has sent them again.
func (c *Comparer) checkLostEntries(s *storedLog) {
	id := s.partition()
	status, open := c.cfg.Replicas.Status(id)
	if !open || s.log == nil {
		return
	}

	switch {
	case status.LostEntries:
		c.cfg.Faults.Add(s.suspect())
		c.cfg.Rebuilds.Request(id, ErrLostEntries)
	case errors.Is(c.cfg.Rebuilds.Reason(id), ErrLostEntries):
		c.cfg.Rebuilds.cancel(id)
	}
}

func appendChecksumComparison(b []byte, c partition.ChecksumComparison) []byte {
	b = binary.BigEndian.AppendUint64(b, uint64(c.Offset))
	b = binary.BigEndian.AppendUint64(b, c.Leader)
	return binary.BigEndian.AppendUint64(b, c.Own)
}

func parseChecksumComparison(b []byte) partition.ChecksumComparison {
	return partition.ChecksumComparison{
		Offset: batch.Offset(binary.BigEndian.Uint64(b)),
		Leader: binary.BigEndian.Uint64(b[8:]),
		Own:    binary.BigEndian.Uint64(b[16:]),
	}
}
