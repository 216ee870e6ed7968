package main

import (
	"cmp"
	"fmt"
	"slices"
	"strings"
	"sync"
)

type topicPartition struct {
	topic     string
	partition int32
}

type recordID struct {
	topicPartition
	offset int64
}

// change is a member's gain or loss of one partition.
type change struct {
	topicPartition
	member   string
	assigned bool
	micros   int64 // Unix time; all members run on this machine
}

// ledger holds what the members of one consumer group have reported. It is safe for concurrent use.
type ledger struct {
	mu                  sync.Mutex
	changes             []change
	received, committed map[recordID]bool
	commits             int
}

func newLedger() *ledger {
	return &ledger{received: map[recordID]bool{}, committed: map[recordID]bool{}}
}

// receive records the result of a poll. A record's value is its topic. No record may arrive again
// after its commit.
func (l *ledger) receive(lines []string) ([]recordID, error) {
	l.mu.Lock()
	defer l.mu.Unlock()
	records := make([]recordID, len(lines))
	for i, line := range lines {
		r := &records[i]
		if _, err := fmt.Sscan(line, &r.partition, &r.offset, &r.topic); err != nil {
			return nil, fmt.Errorf("got %q, want PARTITION OFFSET TOPIC: %w", line, err)
		}
		if l.committed[*r] {
			return nil, fmt.Errorf("offset %d of %v was redelivered after its commit", r.offset, r.topicPartition)
		}
		l.received[*r] = true
	}
	return records, nil
}

func (l *ledger) commit(records []recordID) {
	l.mu.Lock()
	defer l.mu.Unlock()
	for _, r := range records {
		l.committed[r] = true
	}
	l.commits++
}

// change records the result of the command `changes`. A member loses partitions only if the broker
// has fenced it, for which no step gives cause.
func (l *ledger) change(member string, lines []string) error {
	l.mu.Lock()
	defer l.mu.Unlock()
	for _, line := range lines {
		c, how := change{member: member}, ""
		if _, err := fmt.Sscan(line, &how, &c.topic, &c.partition, &c.micros); err != nil {
			return fmt.Errorf("got %q, want HOW TOPIC PARTITION MICROSECONDS: %w", line, err)
		}
		if how == "lost" {
			return fmt.Errorf("member was fenced and lost %v", c.topicPartition)
		}
		c.assigned = how == "assigned"
		l.changes = append(l.changes, c)
	}
	return nil
}

// owned returns a member's partitions, in order.
func (l *ledger) owned(member string) (owned []topicPartition) {
	l.mu.Lock()
	defer l.mu.Unlock()
	for _, c := range l.changes {
		if c.member != member {
			continue
		}
		if owned = slices.DeleteFunc(owned, func(p topicPartition) bool { return p == c.topicPartition }); c.assigned {
			owned = append(owned, c.topicPartition)
		}
	}
	slices.SortFunc(owned, func(a, b topicPartition) int {
		return cmp.Or(strings.Compare(a.topic, b.topic), cmp.Compare(a.partition, b.partition))
	})
	return owned
}

// end records that a member's process was gone at the given time.
func (l *ledger) end(member string, micros int64) {
	owned := l.owned(member)
	l.mu.Lock()
	defer l.mu.Unlock()
	for _, p := range owned {
		l.changes = append(l.changes, change{p, member, false, micros})
	}
}

// revocations counts the partitions that have been taken from the named members so far.
func (l *ledger) revocations(members ...string) (n int) {
	l.mu.Lock()
	defer l.mu.Unlock()
	for _, c := range l.changes {
		if !c.assigned && slices.Contains(members, c.member) {
			n++
		}
	}
	return n
}

func (l *ledger) commitCount() int {
	l.mu.Lock()
	defer l.mu.Unlock()
	return l.commits
}

// checkReceived returns an error if a record below the given end offsets is missing.
func (l *ledger) checkReceived(ends map[topicPartition]int64) error {
	l.mu.Lock()
	defer l.mu.Unlock()
	for p, end := range ends {
		for offset := range end {
			if !l.received[recordID{p, offset}] {
				return fmt.Errorf("no member has received offset %d of %v", offset, p)
			}
		}
	}
	return nil
}

// checkOwners returns an error if a partition ever had two owners. All members must have ended, so
// that no report is outstanding.
func (l *ledger) checkOwners() error {
	l.mu.Lock()
	defer l.mu.Unlock()
	slices.SortStableFunc(l.changes, func(a, b change) int { return cmp.Compare(a.micros, b.micros) })
	owners := map[topicPartition]string{}
	for _, c := range l.changes {
		switch owner := owners[c.topicPartition]; {
		case c.assigned && owner != "" && owner != c.member:
			return fmt.Errorf("%s got %v while %s owned it", c.member, c.topicPartition, owner)
		case c.assigned:
			owners[c.topicPartition] = c.member
		case owner == c.member:
			delete(owners, c.topicPartition)
		}
	}
	return nil
}
