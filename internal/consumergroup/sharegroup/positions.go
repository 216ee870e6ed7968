package sharegroup

import (
	"github.com/oncemq/oncemq/internal/base/settings"
	"github.com/oncemq/oncemq/internal/consumergroup/store"
	"github.com/oncemq/oncemq/internal/kafka/batch"
	"github.com/oncemq/oncemq/internal/kafka/share"
)

// Join returns a group's position in a partition of the named topic, or none. If there is none and a
// member subscribes to the topic, it stores one. Parked is set if the position has ever been parked.
func (g *Groups) Join(now store.Time, topic string, j share.Join) (share.Reported, error) {
	at := store.Partition{Topic: topic, Index: j.Partition}
	stored, err := g.position(j.Group, at, j.Topic)
	gr := g.groups[j.Group]
	switch {
	case err != nil:
		return share.Reported{}, err
	case stored.Share.Exists():
		return share.Reported{Position: PositionOf(stored), Parked: stored.Share.Parked, Defaults: gr.defaults}, nil
	case gr == nil || gr.subscribers[topic] == 0:
		return share.Reported{}, nil
	case g.writeErr != nil:
		return share.Reported{}, g.writeErr
	case !g.store.CanStorePosition(j.Group, at):
		return share.Reported{}, store.ErrStateLimit
	}

	start := max(j.Proposed, 0)
	if gr.defaults == settings.EarlierShareDefaults {
		start = max(start, j.ProposedEarlier)
	}

	// With share.auto.offset.reset=latest, the group would miss the records that a new partition has got
	// before this call.
	o := gr.newPosition(now, lookUp(g.topics, topic), int64(start))
	if at.Index >= o.Share.Partitions {
		o.Offset = 0
	}
	g.store.PutPosition(now, j.Group, at, o)
	return share.Reported{Position: PositionOf(o), Defaults: gr.defaults}, nil
}

// Report stores a partition's start offset if the group's position has the same state ID. It returns
// the position afterward, or none. Unless r.Park is set, Parked is as for Join.
//
// A report may lower the offset, after a reset beyond the log's end or an accepted loss. So a late one
// lowers it too, which the next corrects. A parked position may get no next report, and only rises.
// That lasts until it gets a new state ID, because a late report may also follow the next join.
func (g *Groups) Report(now store.Time, topic string, r share.Report) (share.Reported, error) {
	at := store.Partition{Topic: topic, Index: r.Partition}
	stored, err := g.position(r.Group, at, r.Topic)
	if err != nil {
		return share.Reported{}, err
	}

	current := r.Exists() && r.ID == stored.Share.ID && r.Start >= 0
	if current && g.writeErr == nil {
		stored = g.groups[r.Group].advance(now, at, stored, r)
	}

	parked := stored.Share.Parked
	if r.Park {
		parked = parked && current && stored.Offset == int64(r.Start) && g.groups[r.Group].subscribers[topic] == 0
	}
	return share.Reported{Position: PositionOf(stored), Parked: parked}, nil
}

// advance applies a report to the position with its state ID, and returns the result.
func (gr *group) advance(now store.Time, at store.Partition, stored store.Offset, r share.Report) store.Offset {
	// The partition reports only a committed state, so its log has the deliveries now.
	next := stored
	next.Share.Deliveries = ""
	if !stored.Share.Parked || int64(r.Start) > stored.Offset {
		next.Offset = int64(r.Start)
	}
	if r.Park && gr.subscribers[at.Topic] == 0 {
		next.Share.Parked = true
	}

	if next != stored {
		gr.owner.store.PutPosition(now, gr.name, at, next)
	}
	return next
}

// PositionOf returns the position that an offset of package store stands for.
func PositionOf(o store.Offset) share.Position {
	return share.Position{ID: o.Share.ID, Start: batch.Offset(o.Offset), Deliveries: o.Share.Deliveries}
}

// position returns a group's position in a partition of the topic with an ID, or the zero Offset.
func (g *Groups) position(name string, at store.Partition, id [16]byte) (store.Offset, error) {
	if err := g.checkPartition(at, id); err != nil || g.groups[name] == nil {
		return store.Offset{}, err
	}
	if o := g.store.Position(name, at); o.TopicID == id {
		return o, nil
	}
	return store.Offset{}, nil
}

// checkPartition returns an error unless a partition exists, and its topic has the ID. A position
// with another ID is then known to belong to a deleted topic.
func (g *Groups) checkPartition(at store.Partition, id [16]byte) error {
	if g.topics == nil {
		return ErrNoTopics
	}
	if current, partitions := g.topics.ByName(at.Topic); current != id || at.Index < 0 || at.Index >= partitions {
		return ErrUnknownTopic
	}
	return nil
}

// newPosition returns a position with a new state ID in a topic that exists.
func (gr *group) newPosition(now store.Time, t Topic, start int64) store.Offset {
	state := store.ShareState{ID: gr.owner.config.NewID(), Partitions: gr.firstNew(t)}

	gr.follow(now, t)
	return store.Offset{TopicID: t.ID, Offset: start, Share: state}
}

// NoOffset is the start offset that stands for none. The next Join then chooses one.
const NoOffset = -1

// AlterOffsets handles AlterShareGroupOffsets, and creates the group if needed. Unless err is set, it
// returns one error, or nil, per offset.
//
// Each position gets a new state ID even if its offset stays, because the partition may have
// delivered records since it last reported. It keeps no deliveries but those in the offset's Share.
func (g *Groups) AlterOffsets(now store.Time, name string, offsets []store.Commit) (rows []error, err error) {
	gr, err := g.emptyGroup(name, g.findOrNew)
	if err != nil {
		return nil, err
	}
	if g.topics == nil {
		return nil, ErrNoTopics
	}

	rows = make([]error, len(offsets))
	for i, c := range offsets {
		rows[i] = gr.alter(now, c)
	}
	return rows, nil
}

func (gr *group) alter(now store.Time, c store.Commit) error {
	g := gr.owner
	if err := g.checkPartition(c.Partition, c.TopicID); err != nil {
		return err
	}

	if c.Share.Deliveries != "" {
		if err := g.store.CheckDeliveries(gr.name, c); err != nil {
			return err
		}
	}

	switch start := c.Offset.Offset; {
	case !g.store.CanStorePosition(gr.name, c.Partition):
		return store.ErrStateLimit
	case start == NoOffset:
		gr.create()
		return gr.deletePosition(now, c.Partition)
	default:
		// Only the copier sets a position in a mirror. No partition is older than the group from then on.
		t := lookUp(g.topics, c.Topic)
		if t.mirror {
			t.Partitions = 0
		}

		gr.create()
		o := gr.newPosition(now, t, max(start, 0))
		o.Share.Deliveries = c.Share.Deliveries
		g.store.PutPosition(now, gr.name, c.Partition, o)
	}
	return nil
}

// deletePosition leaves the start in one partition to share.auto.offset.reset. For that, no partition
// may count as new any longer, so the others that do first get their positions. In a mirror the
// partition stays new.
func (gr *group) deletePosition(now store.Time, at store.Partition) error {
	g := gr.owner
	t := lookUp(g.topics, at.Topic)

	if first := gr.firstNew(t); at.Index >= first && !t.mirror {
		for other := (store.Partition{Topic: at.Topic, Index: first}); other.Index < t.Partitions; other.Index++ {
			if other == at || g.store.Position(gr.name, other).TopicID == t.ID {
				continue
			}
			if !g.store.CanStorePosition(gr.name, other) {
				return store.ErrStateLimit
			}
			g.store.PutPosition(now, gr.name, other, gr.newPosition(now, t, 0))
		}
		gr.putOrigin(now, t)
	}

	g.store.DeletePosition(gr.name, at)
	return nil
}

// DeleteOffsets handles DeleteShareGroupOffsets. Unless err is set, it returns one error, or nil, per
// topic.
func (g *Groups) DeleteOffsets(name string, topics []string) (rows []error, err error) {
	gr, err := g.emptyGroup(name, g.find)
	if err != nil {
		return nil, err
	}

	rows = make([]error, len(topics))
	for i, topic := range topics {
		hadOrigin := gr.deleteOrigin(topic)
		if !g.store.DeletePositions(name, topic, [16]byte{}) && !hadOrigin {
			rows[i] = ErrNoOffsets
		}
	}
	return rows, nil
}

// emptyGroup finds a group whose offsets an operator may change. A partition's leader learns of the
// change only when a new share session makes it ask, so the group must have no members.
func (g *Groups) emptyGroup(name string, find func(string) (*group, error)) (*group, error) {
	if name == "" || len(name) > store.NameMax {
		return nil, store.ErrInvalidGroupID
	}

	gr, err := find(name)
	if err == nil && len(gr.members) > 0 {
		return nil, store.ErrNonEmptyGroup
	}
	return gr, err
}
