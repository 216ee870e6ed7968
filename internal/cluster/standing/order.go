package standing

import (
	"fmt"
	"slices"
	"strings"
)

// Survivor is the response of another node that a recovery does not give up.
type Survivor struct {
	Node      int32
	Responded bool
	Ordered   bool // the node has a recovery order too
	Newer     int  // the end of its metadata log compared with this node's: -1, 0 or 1
}

// Ordered is what a node has learned before it carries out an order to become the only metadata
// voter. It may once no other survivor has an order or newer metadata.
//
// Two nodes never both succeed. Each gets its order before it asks, so one of the two responses
// comes from a node that has an order, or that has carried it out and thereby has newer metadata.
type Ordered struct {
	Node     int32
	Lost     []int32
	Returned int32 // a lost node that is connected, or 0
	Others   []Survivor
}

func (o Ordered) decide(dir string) Decision {
	if o.Returned != 0 {
		return Decision{Cancel: fmt.Sprintf("node %d was given as lost, but is running", o.Returned)}
	}
	var pending []int32
	for _, s := range o.Others {
		switch {
		case s.Responded && (s.Newer > 0 || s.Newer == 0 && s.Ordered && s.Node < o.Node):
			return Decision{Cancel: fmt.Sprintf("node %d has newer metadata or was recovered too; "+
				"if it was not, stop it and run `oncemq cluster recover --data` there", s.Node)}
		case !s.Responded || s.Ordered:
			pending = append(pending, s.Node)
		}
	}
	if len(pending) == 0 {
		return Decision{}
	}
	return Decision{Wait: fmt.Sprintf("start node %s; to give up those disks too, stop this node and run "+
		"`oncemq cluster recover --data %s --lost %s --execute`", join(pending, " and node "), dir, join(slices.Concat(o.Lost, pending), ","))}
}

func join(nodes []int32, separator string) string {
	return strings.ReplaceAll(strings.Trim(fmt.Sprint(slices.Sorted(slices.Values(nodes))), "[]"), " ", separator)
}
