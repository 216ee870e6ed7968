package node

import (
	"encoding/binary"
	"errors"
	"time"

	"github.com/oncemq/oncemq/internal/cluster/metadata"
	"github.com/oncemq/oncemq/internal/cluster/peercall"
	"github.com/oncemq/oncemq/internal/kafka/batch"
	"github.com/oncemq/oncemq/internal/replication/partition"
	"github.com/oncemq/oncemq/internal/storage/seglog"
)

const (
	// comparisonInterval is how often the replicas are checked for a mismatch.
	comparisonInterval = time.Minute
	// comparisonBytes is the size of an encoded partition.Comparison.
	comparisonBytes = 24
)

var errDiverged = errors.New("producer state differs from that of a majority of the replicas")

func appendComparison(b []byte, c partition.Comparison) []byte {
	b = binary.BigEndian.AppendUint64(b, uint64(c.Offset))
	return binary.BigEndian.AppendUint64(binary.BigEndian.AppendUint64(b, c.Leader), c.Own)
}

func parseComparison(b []byte) partition.Comparison {
	return partition.Comparison{
		Offset: batch.Offset(binary.BigEndian.Uint64(b)), Leader: binary.BigEndian.Uint64(b[8:]), Own: binary.BigEndian.Uint64(b[16:]),
	}
}

// compareProducers has a replica rebuilt if a majority of the voters agree on another producer
// state. It withdraws that request once the state was replaced, or a majority agrees with it.
func (r *repairer) compareProducers(s *storedLog) {
	n := r.node
	id := s.cfg.Identity
	_, requested := r.mismatches.LoadAndDelete(id.Group)
	p, ok := n.Partition(id.Topic, id.Partition)
	if !ok {
		return
	}
	local := p.Status().Comparison
	pending := errors.Is(n.moves.rebuilds.reason(s.partition()), errDiverged)
	if pending && local == (partition.Comparison{}) { // by a snapshot or a reopening
		n.moves.rebuilds.cancel(s.partition())
		return
	}
	if local.Own == local.Leader && !requested && !pending {
		return
	}
	placement, _ := n.Topics().Placement(s.partition())
	request, votes := appendComparison(binary.BigEndian.AppendUint64(nil, uint64(id.Group)), local), map[uint64]int{}
	for _, node := range metadata.NodesOf(placement.Voters) {
		if node == n.NodeID() {
			votes[local.Own]++
			continue
		}
		reply, err := n.Call(n.running, node, peercall.CompareProducers, request)
		if err != nil || len(reply) != comparisonBytes {
			continue
		}
		if c := parseComparison(reply); c.Offset == local.Offset && c.Leader == local.Leader {
			votes[c.Own]++
		}
	}
	for checksum, count := range votes {
		switch {
		case count <= len(placement.Voters)/2:
		case checksum != local.Own:
			n.moves.rebuilds.request(s.partition(), errDiverged)
		case pending:
			n.moves.rebuilds.cancel(s.partition())
		}
	}
}

// serveCompareProducers serves peercall.CompareProducers.
func (r *repairer) serveCompareProducers(body []byte) ([]byte, error) {
	if len(body) != 8+comparisonBytes {
		return nil, peercall.ErrMalformed
	}
	group, theirs := seglog.GroupID(binary.BigEndian.Uint64(body)), parseComparison(body[8:])
	s := r.logs.get(group)
	if s == nil {
		return nil, nil
	}
	p, ok := r.node.Partition(s.cfg.Identity.Topic, s.cfg.Identity.Partition)
	if !ok {
		return nil, nil
	}
	if theirs.Own != theirs.Leader {
		r.mismatches.Store(group, true)
	}
	return appendComparison(nil, p.Status().Comparison), nil
}

// checkLostEntries has a replica rebuilt that lacks entries which it has acknowledged. It withdraws
// that request once a later leader has sent them again.
func (r *repairer) checkLostEntries(s *storedLog) {
	n := r.node
	p, ok := n.Partition(s.cfg.Identity.Topic, s.cfg.Identity.Partition)
	switch {
	case !ok || s.log == nil:
	case p.Status().LostEntries:
		n.faults.add(newSuspect(s.cfg.Identity, s.log, s.logger))
		n.moves.rebuilds.request(s.partition(), errLostEntries)
	case errors.Is(n.moves.rebuilds.reason(s.partition()), errLostEntries):
		n.moves.rebuilds.cancel(s.partition())
	}
}
