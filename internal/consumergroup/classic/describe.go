package classic

// Listed is a consumer group in a ListGroups response.
type Listed struct {
	Group, ProtocolType, State string
	Members                    int
}

// List handles ListGroups. It returns all groups, sorted by name.
func (g *Groups) List(respond func([]Listed)) {
	all := g.sorted()
	listed := make([]Listed, len(all))
	for i, gr := range all {
		listed[i] = Listed{gr.name, gr.protocolType, gr.state, gr.members.len()}
	}
	respond(listed)
}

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
	if gr == nil {
		respond(nil)
		return
	}
	d := &Description{Group: group, ProtocolType: gr.protocolType, State: gr.state, Members: make([]DescribedMember, 0, gr.members.len())}
	for m := range gr.members.all() {
		described := DescribedMember{Member: m.id, Instance: m.instance, ClientID: m.clientID, ClientHost: m.clientHost, Assignment: m.assignment}
		if gr.state == Stable {
			d.Protocol, described.Metadata = gr.protocol, m.metadata(gr.protocol)
		}
		d.Members = append(d.Members, described)
	}
	respond(d)
}

// Delete handles DeleteGroups for one group, including its offsets.
func (g *Groups) Delete(_ Time, group string, respond func(error)) {
	gr := g.groups[group]
	switch {
	case gr == nil:
		respond(ErrGroupNotFound)
	case gr.state != Empty:
		respond(ErrNonEmptyGroup)
	default:
		for _, p := range gr.partitions() {
			g.deleteOffset(gr, p)
		}
		g.dropGroup(gr)
		respond(nil)
	}
}
