package localcluster

import "github.com/oncemq/oncemq/internal/replication/partition"

// Replica returns the status of a node's own replica of a partition, which no Kafka API reports for
// a follower. It returns false if the node is not serving or has not opened such a replica.
func (c *Cluster) Replica(node int, topic string, index int32) (partition.Status, bool) {
	p, err := c.process(node)
	if err != nil {
		return partition.Status{}, false
	}
	if b := p.serving(); b != nil {
		if t, ok := b.Node().Topics().ByName(topic); ok {
			if replica, ok := b.Node().Partition(t.ID, index); ok {
				return replica.Status(), true
			}
		}
	}
	return partition.Status{}, false
}
