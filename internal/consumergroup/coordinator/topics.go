package coordinator

import "github.com/oncemq/oncemq/internal/cluster/metadata"

// refreshInputs passes the node's current topics and limits to the groups.
//
// The topics are withheld until the shard has confirmed the metadata, because this node may not
// know a topic yet that the previous coordinator has assigned. They are also withheld while the
// disk is full, because new targets may be too large to append.
func (s *shard) refreshInputs() {
	view := s.c.node.Topics()
	if view != s.view {
		s.view = view
		s.groups.SetBatchLimit(s.c.groupBatchLimit())
	}
	if !s.sweeping.refreshed || s.c.diskFull() {
		s.groups.SetTopics(nil)
		return
	}
	s.groups.SetTopics(viewTopics{view})
}

// viewTopics implements consumer.Topics. A view also holds the ACLs, so a change of rights resolves
// the regexes again.
type viewTopics struct{ view *metadata.View }

func (t viewTopics) ByName(name string) (id [16]byte, partitions int32) {
	if topic, ok := t.view.ByName(name); ok {
		return topic.ID, int32(len(topic.Partitions))
	}
	return id, 0
}

func (t viewTopics) Names() []string {
	all := t.view.All()
	names := make([]string, len(all))
	for i, topic := range all {
		names[i] = topic.Name
	}
	return names
}
