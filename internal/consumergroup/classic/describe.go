package classic

import "github.com/oncemq/oncemq/internal/consumergroup/store"

// Description is a consumer group in a DescribeGroups response. Protocol is empty unless the group
// is Stable.
type Description struct {
	Group, ProtocolType, Protocol, State string
	Members                              []DescribedMember
}

// DescribedMember is a member in a DescribeGroups response. Metadata is empty unless the group is
// Stable. In PreparingRebalance, Assignment is the previous generation's. The caller may retain
// both slices but not modify them.
type DescribedMember struct {
	Member               string
	Instance             *string
	ClientID, ClientHost string
	Metadata, Assignment []byte
}

// Describe handles DescribeGroups for one group. It responds with nil if the group does not exist.
func (g *Groups) Describe(group string, respond func(*Description)) {
	gr := g.groups[group]
	switch {
	case gr == nil && g.Has(group): // it has only offsets
		respond(&Description{Group: group, State: store.Empty})
		return
	case gr == nil:
		respond(nil)
		return
	}
	d := &Description{Group: group, ProtocolType: gr.protocolType, State: gr.state, Members: make([]DescribedMember, 0, gr.members.len())}
	for m := range gr.members.all() {
		described := DescribedMember{Member: m.id, Instance: m.instance, ClientID: m.clientID, ClientHost: m.clientHost, Assignment: m.assignment}
		if gr.state == store.Stable {
			d.Protocol, described.Metadata = gr.protocol, m.metadata(gr.protocol)
		}
		d.Members = append(d.Members, described)
	}
	respond(d)
}
