//go:build integration

package nodesim

import (
	"fmt"
	"maps"
	"sync"
	"time"
)

const (
	// farOffset is more than one batch can cover.
	farOffset = 5 << 30
	// transactionMax is how long a transaction of the source stays open.
	transactionMax = 800 * time.Millisecond
)

var (
	sourceBrokers = []nodeID{401, 402}
	sourceGroups  = []string{"billing", "shipping"}
)

// source is a scripted Kafka cluster that a standby copies, with its applications.
type source struct {
	cluster *cluster
	running sync.WaitGroup

	mu      sync.Mutex
	d       rng
	changed chan struct{} // closed and replaced by each change
	down    bool
	members bool // the groups have members
	topics  []*sourceTopic
	offsets map[groupPartition]sourceCommit
	commits map[string]sourceCommit // all that were ever made, by their metadata
}

type sourceTopic struct {
	name    string
	id      topicID
	configs map[string]string
	logs    []*sourceLog
}

func (t *sourceTopic) compacted() bool { return t.configs["cleanup.policy"] == "compact" }

type groupPartition struct {
	group, topic string
	partition    int32
}

// sourceCommit is a committed offset. Its metadata is unique.
type sourceCommit struct {
	offset   int64
	metadata string
	at       time.Duration
}

// view runs a function that reads the source.
func (s *source) view(read func()) {
	s.mu.Lock()
	defer s.mu.Unlock()
	read()
}

// change runs a function that changes the source, and wakes the fetches that wait.
func (s *source) change(apply func()) {
	s.view(func() {
		apply()
		close(s.changed)
		s.changed = make(chan struct{})
	})
}

// createTopic creates a topic whose second partition begins at farOffset.
func (s *source) createTopic(name string, partitions int, configs map[string]string) *sourceTopic {
	t := &sourceTopic{name: name, configs: map[string]string{"cleanup.policy": "delete", "retention.ms": "-1"}}
	maps.Copy(t.configs, configs)
	copy(t.id[:], name)

	s.change(func() {
		for i := range int64(partitions) {
			t.logs = append(t.logs, &sourceLog{start: i * farOffset, end: i * farOffset, leader: pick(s.d, sourceBrokers...)})
		}
		s.topics = append(s.topics, t)
	})
	return t
}

// work does what the applications and the brokers do to a partition in a moment.
func (s *source) work(t *sourceTopic, partition int32) {
	s.change(func() {
		l := t.logs[partition]
		for range pick(s.d, 1, 1, 2, 4) {
			s.writeBatch(t, l, s.d.chance(40))
		}

		switch at := (groupPartition{pick(s.d, sourceGroups...), t.name, partition}); {
		case s.d.chance(35):
			s.commit(at, l)
		case s.d.chance(5):
			delete(s.offsets, at)
		}
		if t.compacted() && s.d.chance(20) && l.mayRemove() {
			l.compact(s.cluster.now() - 5*time.Second)
		}
		if s.d.chance(3) {
			s.elect(l)
		}
	})
}

// writeBatch needs the lock. The transaction that it may begin ends on its own.
func (s *source) writeBatch(t *sourceTopic, l *sourceLog, transactional bool) {
	if s.d.chance(3) && (l.mayRemove() || !t.compacted()) {
		l.end += pick[int64](s.d, 1, 100, farOffset) // as if compaction had removed these offsets
	}

	var txn *sourceTransaction
	if transactional {
		var isNew bool
		if txn, isNew = l.transactionOf(1 + s.d.Int64N(2)); isNew {
			duration, abort := s.d.between(0, transactionMax), s.d.chance(40)
			s.running.Go(func() {
				pause(duration)
				s.change(func() { l.decide(txn, abort) })
			})
		}
	}

	var records []*sourceRecord
	for range pick(s.d, 1, 1, 3) {
		records = append(records, &sourceRecord{content: s.newContent(t, l), ackedAt: s.cluster.now()})
	}
	l.append(txn, records...)
}

// newContent returns a record that is backdated by oldAge. It may be a duplicate, which Kafka
// stores. In a compacted topic it may replace or delete an earlier one.
func (s *source) newContent(t *sourceTopic, l *sourceLog) content {
	value := s.cluster.serial.Add(1)
	c := content{value: value, key: fmt.Sprint(value), timestamp: s.cluster.began.Add(-oldAge).UnixMilli() + value}
	if len(l.records) == 0 {
		return c
	}

	switch earlier := pick(s.d, l.records...); {
	case s.d.chance(5):
		return earlier.content
	case t.compacted() && s.d.chance(60):
		c.key, c.tombstone = earlier.key, s.d.chance(50)
	}
	return c
}

// commit needs the lock. The offset may be beyond the log.
func (s *source) commit(at groupPartition, l *sourceLog) {
	c := sourceCommit{
		offset:   pick(s.d, l.lastStable(), l.lastStable(), l.end, l.start, l.end+2),
		metadata: fmt.Sprint("commit ", s.cluster.serial.Add(1)),
		at:       s.cluster.now(),
	}
	s.offsets[at], s.commits[c.metadata] = c, c
}

// elect needs the lock.
func (s *source) elect(l *sourceLog) {
	l.elect(pick(s.d, sourceBrokers...), s.cluster.now()+s.d.between(0, 500*time.Millisecond))
}

// deleteSome deletes up to half of a partition's batches, or rarely all of them.
func (s *source) deleteSome(l *sourceLog) {
	s.change(func() {
		switch {
		case !l.mayRemove():
		case len(l.batches) == 0 || s.d.chance(15):
			l.deleteBefore(l.end)
		default:
			b := l.batches[s.d.IntN(len(l.batches))/2]
			l.deleteBefore(pick(s.d, b.first, b.last, b.last+1))
		}
	})
}

// electUnclean loses up to n of a partition's last batches.
func (s *source) electUnclean(l *sourceLog, n int) {
	s.change(func() {
		if len(l.batches) > 0 && n > 0 {
			l.truncate(l.batches[max(len(l.batches)-n, 0)].first)
		}
		s.elect(l)
	})
}

func (s *source) setDown(down bool) {
	s.cluster.note("the source is down: %v", down)
	s.change(func() { s.down = down })
}
