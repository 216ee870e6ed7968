package node

import (
	"fmt"
	"slices"

	"github.com/oncemq/oncemq/internal/cluster/metadata"
)

// CatchingUp returns a line that counts the partitions whose ISR this node has yet to rejoin, or ""
// if there is none. While there is one, stopping another node may make it unavailable.
//
// A partition without a leader counts only while a majority of its voters runs, so that an election
// is about to end the wait. An offline replica does not count, because it does not catch up.
func (n *Node) CatchingUp() string {
	behind := 0
	for _, t := range n.Topics().All() {
		for i := range t.Partitions {
			voters := t.Partitions[i].Placement().Voters
			if len(voters) > 1 && slices.ContainsFunc(voters, n.isLocal) && n.isBehind(n.Leadership(t, int32(i)), metadata.NodesOf(voters)) {
				behind++
			}
		}
	}
	switch behind {
	case 0:
		return ""
	case 1:
		return "not in the ISR of 1 partition yet"
	}
	return fmt.Sprintf("not in the ISR of %d partitions yet", behind)
}

func (n *Node) isBehind(known Leadership, voters []int32) bool {
	switch {
	case slices.Contains(known.Offline, n.NodeID()):
		return false
	case known.Ready:
		return !slices.Contains(known.InSync, n.NodeID())
	}
	running := 0
	for _, node := range voters {
		if n.Up(node) && !slices.Contains(known.Offline, node) {
			running++
		}
	}
	return running > len(voters)/2
}
