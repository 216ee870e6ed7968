package main

import (
	"errors"
	"fmt"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"sync"
	"time"
)

const (
	// rebalanceTimeout limits a rebalance, including the 6 s session timeout of a crashed member.
	rebalanceTimeout = 45 * time.Second
	// roundRecords is the number of records produced to each partition per round.
	roundRecords = 10
)

// position identifies a record.
type position struct{ partition, offset int }

// group is a running consumer group. Each member is a separate process.
type group struct {
	*session
	name      string
	members   []*program
	got       map[position]bool
	committed map[position]bool
	// commitUnknown is set if the client does not report its commits. They are only known after it
	// has left.
	commitUnknown bool
}

// singleMember starts a consumer group with one member, which reads all records.
func (s *session) singleMember() error {
	s.group = &group{session: s, name: s.topic + "-readers", got: make(map[position]bool), committed: make(map[position]bool)}
	if _, err := s.group.join(); err != nil {
		return err
	}
	_, err := s.group.consume()
	return err
}

// mix adds one member of each other client to a single-member consumer group. Each must get
// records. Then the second member crashes.
func (s *session) mix(others []func() (*program, error)) error {
	if err := s.create(); err != nil {
		return err
	}
	// With records to read, singleMember returns only after its member has joined, which makes it
	// the group leader. That matters: kafka-go's subscription claims version 1 but lacks that
	// version's fields, and librdkafka as leader assigns it nothing.
	if err := s.produceMore(); err != nil {
		return err
	}
	if err := s.singleMember(); err != nil {
		return err
	}
	for _, s.start = range others {
		if _, err := s.group.join(); err != nil {
			return err
		}
	}
	if err := s.group.share(); err != nil {
		return err
	}
	return s.group.crash(s.group.members[1])
}

// rebalance has members join, crash and leave.
func (s *session) rebalance() error {
	if s.group == nil || len(s.group.members) != 1 {
		return errors.New("no consumer group from an earlier step")
	}
	first := s.group.members[0]
	second, err := s.group.join()
	if err != nil {
		return err
	}
	if err := s.group.share(); err != nil {
		return fmt.Errorf("after a join: %w", err)
	}
	if err := s.group.crash(second); err != nil {
		return fmt.Errorf("after a crash: %w", err)
	}
	if _, err := s.group.join(); err != nil {
		return err
	}
	if err := s.group.share(); err != nil {
		return fmt.Errorf("after a join following a crash: %w", err)
	}
	if err := s.group.leave(first); err != nil {
		return err
	}
	if err := s.group.share(); err != nil {
		return fmt.Errorf("after a leave: %w", err)
	}
	return nil
}

// resume has all members leave, and a new member continue from their committed offsets.
func (s *session) resume() error {
	if s.group == nil || len(s.group.members) == 0 {
		return errors.New("no consumer group from an earlier step")
	}
	for _, member := range slices.Clone(s.group.members) {
		if err := s.group.leave(member); err != nil {
			return err
		}
	}
	if s.group.commitUnknown {
		s.group.committed = s.group.got
	}
	if err := s.produceMore(); err != nil {
		return err
	}
	member, err := s.group.join()
	if err != nil {
		return err
	}
	if _, err := s.group.consume(); err != nil {
		return err
	}
	return s.group.leave(member)
}

// deleteGroup checks that the consumer group has committed everything, deletes it, and checks that
// its offsets are gone.
func (s *session) deleteGroup() error {
	if s.group == nil {
		return errors.New("no consumer group from an earlier step")
	}
	want := []string{"Empty"}
	for partition := range codecs {
		want = append(want, fmt.Sprint(partition, " ", len(s.values)))
	}
	if err := s.expect(want, "group", s.group.name); err != nil {
		return err
	}
	if err := s.expect(nil, "deletegroup", s.group.name); err != nil {
		return err
	}
	if rows, err := s.call(commandTimeout, "group", s.group.name); err == nil && len(rows) > 1 {
		return fmt.Errorf("deleted consumer group is described as %q", rows)
	}
	return nil
}

// produceMore adds roundRecords records to each partition.
func (s *session) produceMore() error {
	some := valuesOf(s.client)[:roundRecords]
	file := filepath.Join(s.dir, s.client+"-more.txt")
	if err := os.WriteFile(file, []byte(strings.Join(some, "\n")+"\n"), 0o644); err != nil {
		return fmt.Errorf("write the records: %w", err)
	}
	for partition := range codecs {
		if err := s.expect(nil, "produce", s.topic, partition, "none", file); err != nil {
			return err
		}
	}
	s.values = append(s.values, some...)
	return nil
}

// join starts a member.
func (g *group) join() (*program, error) {
	member, err := g.start()
	if err != nil {
		return nil, err
	}
	g.members = append(g.members, member)
	_, err = member.call(commandTimeout, "join", g.name, g.topic)
	return member, err
}

// leave has a member leave gracefully.
func (g *group) leave(member *program) error {
	lines, err := member.call(commandTimeout, "leave")
	if err == nil {
		err = g.check(lines, nil)
	}
	g.kill(member)
	if err != nil {
		return fmt.Errorf("leave: %w", err)
	}
	return nil
}

// kill kills a member.
func (g *group) kill(member *program) {
	g.members = slices.DeleteFunc(g.members, func(m *program) bool { return m == member })
	g.logs += member.stop()
}

// killAll kills all members.
func (g *group) killAll() {
	for len(g.members) > 0 {
		g.kill(g.members[0])
	}
}

// crash kills a member that has uncommitted records. The other members must then receive them.
func (g *group) crash(member *program) error {
	if err := g.produceMore(); err != nil {
		return err
	}
	var lines []string
	for begin := time.Now(); len(lines) == 0; {
		var err error
		if lines, err = member.call(commandTimeout, "poll"); err != nil {
			return err
		}
		if time.Since(begin) > rebalanceTimeout {
			return errors.New("member received no records before its crash")
		}
	}
	g.kill(member)
	if g.commitUnknown { // the records may have been committed
		if err := g.check(lines, errUnsupported); err != nil {
			return err
		}
	}
	_, err := g.consume()
	return err
}

// share produces records until every member receives some in the same round.
func (g *group) share() error {
	for begin := time.Now(); time.Since(begin) < rebalanceTimeout; {
		if err := g.produceMore(); err != nil {
			return err
		}
		if busy, err := g.consume(); err != nil || busy == len(g.members) {
			return err
		}
	}
	return fmt.Errorf("within %v, not all %d members received records", rebalanceTimeout, len(g.members))
}

// consume has all members poll and commit until every record is received. It returns the number of
// members that received any.
func (g *group) consume() (busy int, err error) {
	type resp struct {
		lines          []string
		err, commitErr error
	}
	some := make(map[*program]bool)
	all := len(codecs) * len(g.values)
	for begin := time.Now(); len(g.got) < all; {
		if time.Since(begin) > rebalanceTimeout {
			return 0, fmt.Errorf("got %d of %d records in %v", len(g.got), all, rebalanceTimeout)
		}
		responses := make([]resp, len(g.members))
		var polls sync.WaitGroup
		for i, member := range g.members {
			polls.Go(func() {
				if responses[i].lines, responses[i].err = member.call(commandTimeout, "poll"); responses[i].err == nil {
					_, responses[i].commitErr = member.call(commandTimeout, "commit")
				}
			})
		}
		polls.Wait()
		for i, a := range responses {
			if err := errors.Join(a.err, g.check(a.lines, a.commitErr)); err != nil {
				return 0, err
			}
			if len(a.lines) > 0 {
				some[g.members[i]] = true
			}
		}
	}
	return len(some), nil
}

// check verifies the records that a member received. None may have been committed earlier. If the
// commit failed or its outcome is unknown, as during a rebalance, they may be delivered again.
func (g *group) check(lines []string, commitErr error) error {
	g.commitUnknown = g.commitUnknown || errors.Is(commitErr, errUnsupported)
	last := make(map[int]int)
	for _, line := range lines {
		var at position
		var value string
		if _, err := fmt.Sscanf(line, "%d %d %s", &at.partition, &at.offset, &value); err != nil {
			return fmt.Errorf("got %q, want PARTITION OFFSET VALUE: %w", line, err)
		}
		if at.offset >= len(g.values) || value != g.values[at.offset] {
			return fmt.Errorf("got %q, which was not produced at that position", line)
		}
		if before, ok := last[at.partition]; ok && at.offset > before+1 {
			return fmt.Errorf("partition %d: offset %d came after %d", at.partition, at.offset, before)
		}
		if g.committed[at] {
			return fmt.Errorf("partition %d: offset %d was redelivered after its commit", at.partition, at.offset)
		}
		last[at.partition], g.got[at] = at.offset, true
		if commitErr == nil {
			g.committed[at] = true
		}
	}
	return nil
}
