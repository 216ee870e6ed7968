package consumer

import (
	"errors"
	"fmt"
	"slices"
	"unique"

	"github.com/twmb/franz-go/pkg/kmsg"

	"github.com/oncemq/oncemq/internal/consumergroup/classic"
	"github.com/oncemq/oncemq/internal/consumergroup/store"
	"github.com/oncemq/oncemq/internal/kafka/wire"
)

// create returns a new consumer group for a joining member with profile p. It takes the place of a
// classic group of that name, with its members. After an error nothing has changed.
func (g *Groups) create(now store.Time, name string, p *profile) (*group, error) {
	if err := g.CheckNotShare(name); err != nil {
		return nil, err
	}

	gr, old := g.newGroup(name), g.classic.Export(name)
	converts, err := gr.checkUpgrade(old, p)
	if err != nil {
		return nil, err
	}
	if len(converts) > 0 {
		gr.assignmentEpoch = max(Epoch(old.Generation), 1)
		gr.epoch = gr.assignmentEpoch
		for _, c := range converts {
			m := gr.admit(gr.nextSlot, c.profile)
			m.setProgress(progress{epoch: gr.epoch, previous: gr.epoch, assigned: c.held})
			m.setTarget(c.target)
			m.resume(now)
			m.writeProfile()
			m.writeProgress()
			m.writeTarget()
		}
		gr.emit(store.GroupUpgraded, store.Cause{})
		gr.bumpEpoch(now, p.cause(store.ReasonJoined, ""))
	} else {
		gr.since = g.Instant(now)
		gr.writeHeader()
	}
	g.classic.Release(now, name)
	gr.attach()
	return gr, nil
}

// convert is a member of a classic group that is being upgraded.
type convert struct {
	profile
	held, target assignment
}

// checkUpgrade returns the members of old if the group can have them and a member with profile p.
func (gr *group) checkUpgrade(old classic.Conversion, p *profile) (converts []convert, err error) {
	g := gr.owner
	switch {
	case old.Empty:
		return nil, gr.checkProfile(nil, p)
	case !g.settings.Migration.Upgrade:
		err = errors.New("group.consumer.migration.policy does not allow it")
	case old.ProtocolType != store.ConsumerProtocolType:
		err = errors.New("its members are not consumers")
	case len(old.Members) > g.settings.MaxSize:
		err = errors.New("it has more members than group.consumer.max.size")
	case g.paused:
		return nil, ErrNoTopics
	default:
		converts, err = g.convert(old.Members)
	}
	if err != nil {
		return nil, fmt.Errorf("%w: cannot upgrade the classic group %.100q: %w", store.ErrGroupNotFound, gr.name, err)
	}
	size, largest, replaces, lists := 0, 0, false, map[string]bool{}
	for i, c := range append(converts, convert{profile: *p}) {
		if i < len(converts) && c.id == p.id && c.instance != p.instance {
			return nil, errMemberIDInUse
		}
		replaces = replaces || i < len(converts) && (c.id == p.id || c.instance != "" && c.instance == p.instance)
		values := len(c.profile.value()) + 2*len(c.held.value())
		size += values + 4*len(gr.name) + headerBytes + c.memory() + (targetBytes+heldBytes)*len(c.held)
		largest = max(largest, values)
		if !lists[c.topics.key] {
			size, lists[c.topics.key] = size+c.topics.memory(), true
		}
	}
	if !replaces && len(converts) >= g.settings.MaxSize {
		return nil, g.errMaxSize()
	}
	return converts, gr.checkGrowth(size, largest)
}

// convert returns classic members with the partitions that they may own. Those are more than their
// assignments: a cooperative member still owns what it is revoking, and during a rebalance there
// may be no assignment at all.
func (g *Groups) convert(members []classic.ConvertedMember) ([]convert, error) {
	converts, owned := make([]convert, len(members)), make([][]store.Partition, len(members))
	claimed, count := map[store.Partition]bool{}, 0
	// claim gives a partition to the first member that has it. A topic that no longer exists has no
	// ID, so it is in no target and the member must revoke it.
	claim := func(a assignment, p store.Partition) assignment {
		if claimed[p] || len(p.Topic) > store.NameMax {
			return a
		}
		claimed[p] = true
		id, _ := g.topics.ByName(p.Topic)
		return append(a, partition{topic: unique.Make(store.Topic{Name: p.Topic, ID: id}), index: p.Index})
	}
	for i, m := range members {
		var a kmsg.ConsumerMemberAssignment
		var ok bool
		c := &converts[i]
		if c.profile, owned[i], ok = classicProfile(&m.Join); !ok || len(m.Assignment) > 0 && !wire.DecodeAssignment(m.Assignment, &a) {
			return nil, errors.New("a member's subscription or assignment is malformed")
		}
		if len(a.UserData) > 0 {
			return nil, errors.New("its assignor sends user data; switch to a built-in assignor first")
		}
		count += len(owned[i])
		for _, t := range a.Topics {
			count += len(t.Partitions)
		}
		if count > 2*partitionsMax {
			return nil, errors.New("its members have too many partitions")
		}
		for _, t := range a.Topics {
			for _, index := range t.Partitions {
				c.target = claim(c.target, store.Partition{Topic: t.Topic, Index: index})
			}
		}
		c.target = sorted(c.target)
	}
	for i := range converts {
		c := &converts[i]
		held := slices.Clone(c.target)
		for _, p := range owned[i] {
			held = claim(held, p)
		}
		c.held = sorted(held)
		if len(c.target) == 0 {
			c.target = c.held
		}
	}
	return converts, nil
}

// maybeDowngrade makes the group a classic group if it has only classic members, and the policy and
// the limits of classic groups allow it.
func (gr *group) maybeDowngrade(now store.Time) {
	g := gr.owner
	if len(gr.members) == 0 || gr.classicMembers < len(gr.members) || !g.settings.Migration.Downgrade || now < gr.downgradeAfter {
		return
	}
	h := gr.conversion()
	if !g.classic.CanImport(h) {
		gr.downgradeAfter = now + store.Time(tooLargePause)
		return
	}
	gr.emit(store.GroupDowngraded, store.Cause{})
	gr.downgrade(now, h)
}

// conversion returns a group without members of the consumer protocol as a classic group. Its
// generation is the assignment epoch, which most members have.
func (gr *group) conversion() classic.Conversion {
	h := classic.Conversion{Group: gr.name, ProtocolType: store.ConsumerProtocolType, Generation: int32(gr.assignmentEpoch)}
	for _, m := range gr.sortedMembers() {
		h.Members = append(h.Members, classic.ConvertedMember{
			Join: classic.Join{
				Member: m.id, Instance: nullable(m.instance), ClientID: m.clientID, ClientHost: m.clientHost,
				SessionTimeout: m.sessionTimeout, RebalanceTimeout: m.rebalanceTimeout, Protocols: m.protocols,
			},
			Assignment: m.encodeAssignment(sorted(slices.Concat(m.assigned, m.revoking))),
		})
	}
	return h
}

// downgrade replaces the group by a classic group. The tombstone of the header makes that final.
func (gr *group) downgrade(now store.Time, h classic.Conversion) {
	gr.detach()
	gr.owner.classic.Import(now, h)
	gr.write(key{kind: headerKind}, nil, &gr.headerSize)
	for _, m := range gr.sortedMembers() {
		m.erase()
	}
}
