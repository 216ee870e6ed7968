package consumer

import (
	"cmp"
	"errors"
	"maps"
	"regexp"
	"slices"
	"strconv"

	"github.com/twmb/franz-go/pkg/kmsg"

	"github.com/oncemq/oncemq/internal/consumergroup/classic"
	"github.com/oncemq/oncemq/internal/consumergroup/store"
)

type clientProtocol int

const (
	stopped clientProtocol = iota
	modern                 // KIP-848
	eager
	cooperative
)

// partitionSet maps partitions to their topic IDs, which are zero for a classic client.
type partitionSet map[store.Partition][16]byte

func newPartitionSet(topics []TopicPartitions) partitionSet {
	s := partitionSet{}
	for _, t := range topics {
		for _, index := range t.Partitions {
			s[store.Partition{Topic: t.Name, Index: index}] = t.ID
		}
	}
	return s
}

// list returns one entry per partition, in order.
func (s partitionSet) list() []TopicPartitions {
	all := []TopicPartitions{}
	for p, id := range s {
		all = append(all, TopicPartitions{ID: id, Name: p.Topic, Partitions: []int32{p.Index}})
	}
	slices.SortFunc(all, func(a, b TopicPartitions) int {
		return cmp.Or(cmp.Compare(a.Name, b.Name), cmp.Compare(a.Partitions[0], b.Partitions[0]))
	})
	return all
}

// modelClient is a consumer in TestModel. It has one request in flight at most.
type modelClient struct {
	*world
	name     string
	instance *string
	process  int // counts restarts, which orphan the responses in flight
	processState
}

// processState is what a client loses in a restart.
type processState struct {
	protocol  clientProtocol
	subscribe []string
	regex     string
	assignor  string

	member  string
	epoch   int32 // or generation
	waiting bool
	owns    partitionSet
	next    partitionSet // an assignment that is received but not applied
	stuck   bool         // it does not apply next

	full, ack bool // the consumer protocol: send all fields, or the owned partitions
	terse     bool // like librdkafka, it sends no full request because of a lost response

	rejoin, sync bool              // the classic protocol: the next request
	assignments  map[string][]byte // for the leader's SyncGroup
	ledTopics    *testTopics       // the topics that it last assigned as the leader
}

var modelRegexes = map[string]*regexp.Regexp{"a.": regexp.MustCompile("^a.$"), ".1": regexp.MustCompile("^.1$")}

func (c *modelClient) subscribed() []string {
	return slices.DeleteFunc(slices.Clone(modelTopics), func(name string) bool {
		return !slices.Contains(c.subscribe, name) && (c.regex == "" || !modelRegexes[c.regex].MatchString(name))
	})
}

func (c *modelClient) isIdle() bool {
	return c.epoch > 0 && c.next == nil && !c.full && !c.ack && !c.rejoin && !c.sync && (c.ledTopics == nil || c.ledTopics == c.topics)
}

// disturb starts, stops or changes the client.
func (c *modelClient) disturb() {
	switch {
	case c.protocol == stopped || c.chance(15): // a crash, if it is running
		c.stop()
		c.protocol, c.rejoin = pick(c.world, modern, modern, eager, cooperative), true
		if c.protocol == modern {
			c.member, c.rejoin = pick(c.world, "", c.name+strconv.Itoa(c.process)), false
			c.terse = c.chance(50)
		}
		c.resubscribe()
	case c.chance(40):
		c.leave()
		c.stop()
	case c.protocol == modern && c.chance(20):
		c.stuck = true
	case !c.waiting:
		c.resubscribe()
	}
}

func (c *modelClient) stop() {
	c.note("%s stops", c.name)
	c.process++
	c.processState = processState{}
}

func (c *modelClient) resubscribe() {
	c.subscribe = slices.DeleteFunc(slices.Clone(modelTopics), func(string) bool { return c.chance(30) })
	if c.protocol == modern {
		c.full, c.regex, c.assignor = true, pick(c.world, "", "", "a.", ".1"), pick(c.world, "uniform", "range")
	} else {
		c.rejoin = true
	}
}

func (c *modelClient) leave() {
	c.note("%s leaves as %q", c.name, c.member)
	if c.protocol != modern {
		_, _ = c.groups.Leave(c.now, "g", []classic.Leaving{{Member: c.member}})
		return
	}
	h := Heartbeat{Group: "g", Member: c.member, Epoch: LeaveEpoch, Instance: c.instance}
	if c.instance != nil && c.chance(70) {
		h.Epoch = StaticLeaveEpoch
		c.seen["static leave"]++
	}
	c.heartbeat(c.groups, h)
}

// timedOut stands for the timers with which a real client stops consuming before it is removed.
func (c *modelClient) timedOut(member string) {
	if c.member == member {
		c.process++
		c.waiting = false
		c.lose()
	}
}

// lose gives up all partitions, to join again.
func (c *modelClient) lose() {
	c.owns, c.next, c.epoch, c.stuck, c.sync = nil, nil, 0, false, false
	c.full, c.rejoin = c.protocol == modern, c.protocol > modern
}

// disconnect fails the request in flight.
func (c *modelClient) disconnect() {
	if !c.waiting {
		return
	}
	c.note("%s misses a response", c.name)
	c.process++
	c.waiting = false
	if c.protocol == modern {
		c.full = c.full || !c.terse
		if c.full || c.ack {
			c.next = nil // the request may have said that it lacks these partitions
		}
	} else if c.sync {
		c.sync, c.rejoin = false, true
	}
}

// expect marks a request as in flight, and returns the function that holds its response.
func expect[A any](c *modelClient, handle func(A)) func(A) {
	process := c.process
	c.waiting = true
	return func(a A) {
		c.held = append(c.held, heldResponse{client: c, process: process, deliver: func() {
			c.note("%s gets %+v", c.name, a)
			handle(a)
		}})
	}
}

// act takes the client's next step.
func (c *modelClient) act() {
	switch {
	case c.protocol == stopped:
	case c.protocol == modern && len(c.owns) > 0 && c.chance(15):
		c.commitOffsets()
	case c.waiting:
	case c.next != nil && !(c.stuck && c.faults) && c.chance(60):
		c.apply()
	case c.protocol == modern:
		c.consumerHeartbeat()
	case c.next != nil:
	case c.rejoin || c.ledTopics != nil && c.ledTopics != c.topics && !c.sync:
		c.classicJoin()
	case c.sync:
		c.classicSync()
	default:
		respond := expect(c, func(err error) { c.failed(err) })
		respond(c.groups.Heartbeat(c.now, c.membership()))
	}
}

// apply moves to the assignment in next.
func (c *modelClient) apply() {
	for p := range c.owns {
		if _, ok := c.next[p]; !ok && c.protocol == cooperative {
			c.rejoin = true
			c.seen["cooperative revocation"]++
		}
	}

	// No client acknowledges an assignment that it already has.
	c.ack = c.ack || c.protocol == modern && !maps.Equal(c.owns, c.next)
	c.owns, c.next = c.next, nil
	c.note("%s owns %v", c.name, c.owns.list())
}

func (c *modelClient) membership() store.Membership {
	return store.Membership{Group: "g", Member: c.member, Instance: c.instance, Generation: c.epoch}
}

// commitOffsets must succeed for owned partitions, even while a heartbeat raises the epoch.
func (c *modelClient) commitOffsets() {
	var offsets []store.Commit
	for _, t := range c.owns.list() {
		offsets = append(offsets, store.Commit{Partition: store.Partition{Topic: t.Name, Index: t.Partitions[0]}, Offset: store.Offset{TopicID: t.ID}})
	}
	if err := errors.Join(c.groups.Commit(c.now, c.membership(), offsets)...); err != nil {
		c.fatalf("%s cannot commit %v at epoch %d: %v", c.name, offsets, c.epoch, err)
	}
	if c.groups.groups["g"].members[c.member].epoch != Epoch(c.epoch) {
		c.seen["commit with an old epoch"]++
	}
}

func (c *modelClient) consumerHeartbeat() {
	h := Heartbeat{Group: "g", Member: c.member, Epoch: Epoch(c.epoch), Instance: c.instance, RebalanceTimeout: -1}
	if c.full || c.ack {
		h.Owned = c.owns.list()
	}
	if c.full {
		h.RebalanceTimeout, h.Topics, h.Regex, h.Assignor = modelRebalance, c.subscribe, &c.regex, &c.assignor
	}
	c.note("%s sends epoch %d as %q, full %t, owned %v", c.name, c.epoch, c.member, c.full, h.Owned)
	behind := false
	if gr := c.groups.groups["g"]; gr != nil && gr.members[c.member] != nil {
		behind = c.epoch > 0 && gr.members[c.member].epoch != h.Epoch
	}
	expect(c, func(a Heartbeated) {
		switch {
		case a.Err == nil:
			if c.member, c.epoch, c.full, c.ack = a.Member, int32(a.Epoch), false, false; a.Assignment != nil {
				c.next = newPartitionSet(a.Assignment)
			}
			if behind {
				c.seen["previous epoch"]++
			}
		case h.Epoch != JoinEpoch || !errors.Is(a.Err, ErrUnreleasedInstance) && !errors.Is(a.Err, ErrNoTopics):
			c.fatalf("%s at epoch %d: %v", c.name, c.epoch, a.Err)
		}
	})(c.heartbeat(c.groups, h))
}

// failed handles the error of a classic request and reports whether there is one.
func (c *modelClient) failed(err error) bool {
	switch {
	case err == nil:
		return false
	case errors.Is(err, classic.ErrRebalanceInProgress):
		c.rejoin, c.sync = true, false
	case errors.Is(err, store.ErrIllegalGeneration):
		c.lose()
	case errors.Is(err, store.ErrUnknownMember) && len(c.owns) == 0, errors.Is(err, store.ErrFencedInstance) && c.epoch == 0:
		c.member = ""
		c.lose()
	default:
		c.fatalf("%s: %v", c.name, err)
	}
	return true
}

func (c *modelClient) classicJoin() {
	if c.protocol == eager {
		c.owns = nil
	}
	c.rejoin, c.sync, c.ledTopics, c.assignments = true, false, nil, nil
	c.note("%s joins as %q, protocol %d, topics %v, owned %v", c.name, c.member, c.protocol, c.subscribe, c.owns.list())
	c.groups.Join(c.now, &classic.Join{
		Group: "g", Member: c.member, Instance: c.instance, ClientID: c.name, SessionTimeout: modelSession, RebalanceTimeout: modelRebalance,
		ProtocolType: store.ConsumerProtocolType, Protocols: []classic.Protocol{{Name: "p", Metadata: subscribing(c.subscribe, c.owns.list())}},
		NeedID: true, CanSkip: true,
	}, expect(c, func(a classic.Joined) {
		if errors.Is(a.Err, classic.ErrMemberIDRequired) {
			c.member = a.Member
		} else if !c.failed(a.Err) {
			c.member, c.epoch, c.rejoin, c.sync = a.Member, a.Generation, false, true
			if a.Leader == a.Member {
				c.lead(a)
			}
		}
	}))
}

// lead assigns as a cooperative assignor does: a partition that moves goes to nobody until its owner
// has revoked it.
func (c *modelClient) lead(a classic.Joined) {
	if c.ledTopics = c.topics; a.SkipAssignment {
		c.ledTopics = &testTopics{}
		return
	}
	subscribers, owners := map[string][]string{}, map[store.Partition]string{}
	for _, m := range a.Members {
		var metadata kmsg.ConsumerMemberMetadata
		if err := metadata.ReadFrom(m.Metadata); err != nil {
			c.fatalf("metadata of %s: %v", m.Member, err)
		}
		for _, name := range metadata.Topics {
			subscribers[name] = append(subscribers[name], m.Member)
		}
		for _, t := range metadata.OwnedPartitions {
			owners[store.Partition{Topic: t.Topic, Index: t.Partitions[0]}] = m.Member
		}
	}
	assigned := map[string][]kmsg.ConsumerMemberAssignmentTopic{}
	for _, name := range slices.Sorted(maps.Keys(subscribers)) {
		_, partitions := c.topics.ByName(name)
		for index := range partitions {
			member := subscribers[name][int(index)%len(subscribers[name])]
			if cmp.Or(owners[store.Partition{Topic: name, Index: index}], member) == member {
				assigned[member] = append(assigned[member], kmsg.ConsumerMemberAssignmentTopic{Topic: name, Partitions: []int32{index}})
			}
		}
	}
	c.assignments = map[string][]byte{}
	for _, m := range a.Members {
		c.assignments[m.Member] = (&kmsg.ConsumerMemberAssignment{Topics: assigned[m.Member]}).AppendTo(nil)
	}
}

func (c *modelClient) classicSync() {
	c.note("%s syncs", c.name)
	c.groups.Sync(c.now, &classic.Sync{Membership: c.membership(), Assignments: c.assignments}, expect(c, func(a classic.Synced) {
		if !c.failed(a.Err) {
			c.sync, c.next = false, newPartitionSet(decodeAssignment(a.Assignment))
		}
	}))
}

// decodeAssignment returns the partitions in a SyncGroup response.
func decodeAssignment(b []byte) (topics []TopicPartitions) {
	var a kmsg.ConsumerMemberAssignment
	if err := a.ReadFrom(b); err != nil && len(b) > 0 {
		panic(err)
	}
	for _, t := range a.Topics {
		topics = append(topics, TopicPartitions{Name: t.Topic, Partitions: t.Partitions})
	}
	return topics
}
