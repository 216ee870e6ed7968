package consumer

import "github.com/oncemq/oncemq/internal/consumergroup/store"

const (
	// groupBytesMax limits the records and memory of one group, so that a single group cannot push
	// the store over the limit for new groups and offsets.
	groupBytesMax = 48 << 20
	// partitionsMax limits the partitions that a group subscribes to.
	partitionsMax = 250_000
	// topicListBytesMax limits namesBytes of one subscription and of the matches of one regex.
	topicListBytesMax = 4 << 20
	// subscribedNamesMax limits the topic names in all distinct subscriptions of a group, in each of
	// which the matches of its regex count again.
	subscribedNamesMax = 2_000_000
	// regexesMax limits the distinct regexes of a group.
	regexesMax = 1000

	// Approximate memory, in bytes, of a member without its strings, of a topic name without its
	// text, of a partition in a target with its entry in group.holders, and of a held partition.
	memberBytes = 640
	nameBytes   = 64
	targetBytes = 96
	heldBytes   = 16
	// headerBytes is an upper bound on what a batch and a record add to a group ID and a value.
	headerBytes = 256
)

// namesBytes returns the approximate memory of topic names.
func namesBytes(names []string) int {
	size := nameBytes * len(names)
	for _, name := range names {
		size += len(name)
	}
	return size
}

// account adds to the size of the group's records and to its other memory.
func (gr *group) account(records, memory int) {
	gr.size += records + memory
	gr.owner.Account(records, memory)
}

// checkGrowth returns store.ErrGroupFull or store.ErrStateLimit if the group may not grow by more
// bytes, with a new record of the given size.
func (gr *group) checkGrowth(more, record int) error {
	switch {
	case record+len(gr.name)+headerBytes > gr.owner.BatchLimit() || more > 0 && gr.size+more > groupBytesMax:
		return errGroupBytes
	case more > 0 && (gr.owner.StateBytes()+int64(more) > store.StateBytesMax || !gr.owner.MayGrow(gr.name)):
		return store.ErrStateLimit
	}
	return nil
}
