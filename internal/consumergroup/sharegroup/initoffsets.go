package sharegroup

import (
	"github.com/oncemq/oncemq/internal/consumergroup/store"
	"github.com/oncemq/oncemq/internal/kafka/batch"
	"github.com/oncemq/oncemq/internal/kafka/share"
)

// InitOffsets is AlterOffsets for only the partitions in which the group has no position. No
// partition has delivered records without one, so the group may have members.
func (g *Groups) InitOffsets(now store.Time, name string, offsets []store.Commit) (rows []error, err error) {
	if name == "" || len(name) > store.NameMax {
		return nil, store.ErrInvalidGroupID
	}
	gr, err := g.findOrNew(name)
	if err != nil {
		return nil, err
	}
	if g.topics == nil {
		return nil, ErrNoTopics
	}

	rows = make([]error, len(offsets))
	for i, c := range offsets {
		rows[i] = gr.initOffset(now, c)
	}
	return rows, nil
}

func (gr *group) initOffset(now store.Time, c store.Commit) error {
	g := gr.owner
	start := max(c.Offset.Offset, 0)

	// If a member subscribes to the topic, the position is the one that its first fetch would get.
	join := share.Join{Group: gr.name, Topic: c.TopicID, Partition: c.Index, Proposed: batch.Offset(start)}
	if p, err := g.Join(now, c.Topic, join); err != nil || p.Exists() {
		return err
	}

	// As in Join, the group misses no record of a new partition.
	if c.Index >= gr.firstNew(lookUp(g.topics, c.Topic)) {
		start = 0
	}
	c.Offset.Offset = start
	return gr.alter(now, c)
}
