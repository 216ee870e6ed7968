package shareload

import (
	"context"
	"encoding/base64"
	"encoding/binary"
	"maps"
	"math/rand/v2"
	"slices"
	"time"

	"github.com/oncemq/oncemq/internal/base/delay"
	"github.com/oncemq/oncemq/internal/tools/verify/workload"
)

const (
	// maxFetches limits a member's consecutive fetches from one node.
	maxFetches = 8
	// maxHangUp limits how long a member that hangs up waits for its response.
	maxHangUp = time.Millisecond
)

// member is a worker. It visits the leaders in turn on one goroutine.
type member struct {
	*load
	membership
	number   int32
	rng      *rand.Rand
	conns    *workload.Client // nil while disconnected
	sessions map[int32]*session
}

func newMember(l *load, number int32) *member {
	m := &member{load: l, number: number, rng: rand.New(rand.NewPCG(l.Seed, uint64(number))), sessions: make(map[int32]*session)}

	// Kafka parses a member ID as a UUID.
	uuid := binary.BigEndian.AppendUint64(nil, m.rng.Uint64())
	uuid = binary.BigEndian.AppendUint64(uuid, m.rng.Uint64())
	m.id = base64.RawURLEncoding.EncodeToString(uuid)
	return m
}

func (m *member) run(ctx context.Context) {
	defer m.disconnect()
	for ctx.Err() == nil && !m.ending.Load() {
		routes := *m.routes.Load()
		nodes := slices.Collect(maps.Keys(routes))
		m.rng.Shuffle(len(nodes), func(i, j int) { nodes[i], nodes[j] = nodes[j], nodes[i] })

		worked := false
		for _, node := range nodes {
			if err := m.connect(); err != nil {
				m.Doubt("%v", err)
				return
			}
			if m.sessions[node] == nil {
				m.sessions[node] = &session{member: m, node: node}
			}
			worked = m.visit(ctx, m.sessions[node], routes[node]) || worked
		}

		// Fetches that fail return at once.
		if !worked {
			delay.Sleep(ctx, fetchWait)
		}
	}
}

func (m *member) connect() (err error) {
	if m.conns == nil {
		m.conns, err = m.NewClient(m.Proxy.Dial)
	}
	return err
}

// disconnect closes all connections, which ends their sessions.
func (m *member) disconnect() {
	if m.conns != nil {
		m.conns.Close()
		m.conns = nil
	}
	for _, s := range m.sessions {
		s.reset()
	}
}

// visit works on the records of one node, and reports whether it got any.
func (m *member) visit(ctx context.Context, s *session, partitions []int32) (worked bool) {
	records := s.fetch(ctx, partitions, nil)
	worked = len(records) > 0

	for fetches := 1; len(records) > 0; fetches++ {
		next := m.nextAction()
		acks := next.acknowledgments(m.rng, records)
		if (next == acceptAll || next == mix) && fetches < maxFetches && m.rng.IntN(3) > 0 {
			records = s.fetch(ctx, partitions, acks)
			continue
		}
		m.perform(ctx, s, next, acks)
		break
	}

	// A client that does not know an outcome sends its acknowledgments again.
	if s.isOpen() && s.unconfirmed != nil {
		acks := s.unconfirmed
		m.repeat(ctx, s, acks)
		s.unconfirmed = nil
	}
	return worked
}

func (m *member) nextAction() action {
	if m.draining.Load() {
		return acceptAll
	}
	if !m.stalled.Swap(true) {
		return stall
	}
	if a, found := m.missingAction(); found {
		return a
	}
	return randomAction(m.rng, m.number < stallingMembers && time.Until(m.loadEnd) > m.stallDuration())
}

// stallDuration is a little longer than a lock lasts.
func (l *load) stallDuration() time.Duration { return time.Duration(l.lockDuration.Load()) * 5 / 4 }

// perform carries out an action without fetching.
func (m *member) perform(ctx context.Context, s *session, a action, acks []ack) {
	switch a {
	case disconnect:
		m.count(func(c *Counts) { c.Disconnects++ })
		m.disconnect()
	case hangUp:
		impatient, cancel := context.WithTimeout(ctx, time.Duration(m.rng.Int64N(int64(maxHangUp))))
		defer cancel()
		s.acknowledge(impatient, acks)
		m.disconnect()
	case stall:
		m.count(func(c *Counts) { c.Stalls++ })
		delay.Sleep(ctx, m.stallDuration())
		s.acknowledge(ctx, acks)
	case repeat:
		s.acknowledge(ctx, acks)
		if s.isOpen() {
			m.repeat(ctx, s, acks)
		}
	default:
		s.acknowledge(ctx, acks)
	}
}

func (m *member) repeat(ctx context.Context, s *session, acks []ack) {
	m.count(func(c *Counts) { c.Repeated++ })
	s.acknowledge(ctx, acks)
}
