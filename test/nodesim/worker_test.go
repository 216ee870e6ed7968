//go:build integration

package nodesim

import (
	"cmp"
	"maps"
	"slices"
	"time"

	"github.com/oncemq/oncemq/internal/kafka/share"
)

// worker acknowledges the records of a topic's share group at random. Its fetches and
// acknowledgments go over connections that stall, so they may arrive long after it has opened
// another share session.
type worker struct {
	*drillTopic
	session *session
	// acceptsAll means that it fails no record.
	acceptsAll bool

	member   *member // nil while its process is down
	sessions map[nodeID]*shareSession
}

// shareSession is a worker's view of its share session on one node.
type shareSession struct {
	epoch int32
	// held has the session's partitions, each with the deliveries that are not acknowledged yet.
	held map[int32][]*op
}

// step fetches from the leader of a random partition, and acknowledges what it got there before.
func (w *worker) step(d rng) { w.stepAt(d, d.Int32N(w.partitions())) }

// stepAt is step for one partition, and returns the acknowledgments that it has sent.
func (w *worker) stepAt(d rng, partition int32) ackSet {
	if w.member == nil {
		w.member = w.newMember()
		w.sessions = map[nodeID]*shareSession{}
	}
	m := w.member
	if m.memberEpoch == 0 || w.now() >= m.heartbeatAt+heartbeatEvery {
		m.heartbeat(m.memberEpoch)
	}

	to := w.leader(partition)
	s := w.sessions[to]
	if s == nil {
		s = &shareSession{held: map[int32][]*op{}}
		w.sessions[to] = s
	}

	acks := w.decide(d, s)
	var result shareResult
	if len(acks) > 0 && d.chance(25) {
		result = m.send(w.session.roundtrip, to, m.newAcknowledge(s.epoch, acks), acks)
	} else {
		s.held[partition] = nil // adds the partition
		for added := range s.held {
			acks[added] = slices.Clip(acks[added])
		}
		req := m.newFetch(s.epoch, 1+d.Int32N(8), 100*time.Millisecond, acks)
		req.ShareAcquireMode = int8(d.IntN(2))
		result = m.send(w.session.roundtrip, to, req, acks)
	}

	s.epoch++
	for _, got := range result.deliveries {
		s.held[got.partition] = append(s.held[got.partition], got)
	}
	if !result.executed || result.misrouted {
		delete(w.sessions, to)
		w.refresh()
	}
	return acks
}

// exit ends the worker's process, which keeps its records and may not leave the group.
func (w *worker) exit(d rng) {
	if w.member != nil && w.member.memberEpoch > 0 && d.chance(70) {
		w.member.heartbeat(-1)
	}
	w.session.restart()
	w.member = nil
}

// The records with these values are never accepted, and so need a dead letter whatever an operator has
// done.
func isRejected(value int64) bool { return value%11 == 0 }
func isReleased(value int64) bool { return value%17 == 0 }

// decide acknowledges a session's deliveries.
func (w *worker) decide(d rng, s *shareSession) ackSet {
	acks := ackSet{}
	for _, partition := range slices.Sorted(maps.Keys(s.held)) {
		deliveries := s.held[partition]
		s.held[partition] = nil
		slices.SortStableFunc(deliveries, func(a, b *op) int { return cmp.Compare(a.offset, b.offset) })

		for _, got := range deliveries {
			as := share.Accept
			switch {
			case w.acceptsAll:
			case d.chance(3): // the lock expires
				continue
			case isRejected(got.value), w.queue.rejectsAll:
				as = share.Reject
			case isReleased(got.value), d.chance(10):
				as = share.Release
			}
			acks[partition] = append(acks[partition], w.member.newAck(got, as))
		}
	}
	return acks
}
