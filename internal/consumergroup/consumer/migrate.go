package consumer

import (
	"fmt"
	"maps"
	"slices"
	"unique"

	"github.com/twmb/franz-go/pkg/kmsg"

	"github.com/oncemq/oncemq/internal/consumergroup/classic"
	"github.com/oncemq/oncemq/internal/consumergroup/store"
)

// create returns a new consumer group for a joining member with profile p. It takes the place of a
// classic group of that name, with its members. After an error nothing has changed.
func (g *Groups) create(now store.Time, name string, p *profile) (*group, error) {
	gr, old := g.newGroup(name), g.classic.Export(name)
	converts, err := gr.convert(old, p)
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

// convert checks that the group can have the members of old and a member with profile p.
func (gr *group) convert(old classic.Handover, p *profile) ([]convert, error) {
	g := gr.owner
	reject := func(why string) ([]convert, error) {
		return nil, fmt.Errorf("%w: cannot upgrade the classic group %.100q: %s", store.ErrGroupNotFound, gr.name, why)
	}
	switch {
	case old.Empty:
		return nil, gr.checkProfile(nil, p)
	case !g.settings.Migration.Upgrade:
		return reject("group.consumer.migration.policy does not allow it")
	case old.ProtocolType != store.ConsumerProtocolType:
		return reject("its members are not consumers")
	case len(old.Members) > g.settings.MaxSize:
		return reject("it has more members than group.consumer.max.size")
	case g.paused:
		return nil, ErrNoTopics
	}
	converts, owned := make([]convert, len(old.Members)), make([]map[store.Partition]bool, len(old.Members))
	claimed, size, record := map[store.Partition]bool{}, 0, 0
	replaces, lists := false, map[string]bool{}
	for i, m := range old.Members {
		var a kmsg.ConsumerMemberAssignment
		var ok bool
		c := &converts[i]
		if c.profile, owned[i], ok = classicProfile(&m.Join); !ok || len(m.Assignment) > 0 && a.ReadFrom(m.Assignment) != nil {
			return reject("a member's subscription or assignment is malformed")
		}
		if len(a.UserData) > 0 {
			return reject("its assignor sends user data; switch to a built-in assignor first")
		}
		if c.id == p.id && c.instance != p.instance {
			return nil, errMemberIDInUse
		}
		replaces = replaces || c.id == p.id || c.instance != "" && c.instance == p.instance
		for _, t := range a.Topics {
			for _, index := range t.Partitions {
				c.target = g.claim(c.target, claimed, store.Partition{Topic: t.Topic, Index: index})
			}
		}
		c.target = sorted(c.target)
	}
	// A cooperative member owns partitions beyond its assignment while it revokes them, and during
	// a rebalance there may be no assignment.
	for i := range converts {
		c := &converts[i]
		held := slices.Clone(c.target)
		for _, one := range slices.Collect(maps.Keys(owned[i])) {
			held = g.claim(held, claimed, one)
		}
		if c.held = sorted(held); len(c.target) == 0 {
			c.target = c.held
		}
		values := len(c.profile.value()) + 2*len(c.held.value())
		size += values + 3*len(gr.name) + c.memory() + (targetBytes+heldBytes)*len(held)
		if record = max(record, values); !lists[c.topics.key] {
			size, lists[c.topics.key] = size+c.topics.memory(), true
		}
	}
	if !replaces && len(converts) >= g.settings.MaxSize {
		return nil, g.errMaxSize()
	}
	joining := len(p.value())
	return converts, gr.checkGrowth(size+joining+headerBytes*len(converts)+4*len(gr.name)+p.memory()+p.topics.memory(), max(record, joining))
}

// claim appends a partition to a if it exists and is not claimed yet.
func (g *Groups) claim(a assignment, claimed map[store.Partition]bool, p store.Partition) assignment {
	id, partitions := g.topics.ByName(p.Topic)
	if p.Index < 0 || p.Index >= partitions || claimed[p] {
		return a
	}
	claimed[p] = true
	return append(a, partition{topic: unique.Make(store.Topic{Name: p.Topic, ID: id}), index: p.Index})
}

// maybeDowngrade makes the group a classic group if it has only classic members, and the policy and
// the limits of classic groups allow it.
func (gr *group) maybeDowngrade(now store.Time) {
	g := gr.owner
	if len(gr.members) == 0 || gr.classicMembers < len(gr.members) || !g.settings.Migration.Downgrade || now < gr.downgradeAfter {
		return
	}
	h := gr.handover()
	if !g.classic.CanImport(h) {
		gr.downgradeAfter = now + store.Time(tooLargePause)
		return
	}
	gr.emit(store.GroupDowngraded, store.Cause{})
	gr.downgrade(now, h)
}

// handover returns a group without members of the consumer protocol as a classic group. Its
// generation is the assignment epoch, which most members have.
func (gr *group) handover() classic.Handover {
	h := classic.Handover{Group: gr.name, ProtocolType: store.ConsumerProtocolType, Generation: int32(gr.assignmentEpoch)}
	for _, m := range gr.sortedMembers() {
		h.Members = append(h.Members, classic.HandedMember{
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
func (gr *group) downgrade(now store.Time, h classic.Handover) {
	gr.detach()
	gr.owner.classic.Import(now, h)
	gr.write(key{kind: headerKind}, nil, &gr.headerSize)
	for _, m := range gr.sortedMembers() {
		m.erase()
	}
}
