package classic

// Listed is a group in ListGroups.
type Listed struct {
	Group, ProtocolType, State string
	Members                    int
}

// List handles ListGroups: all groups, in the order of their names.
func (g *Groups) List(answer func([]Listed)) {
	all := g.sorted()
	listed := make([]Listed, len(all))
	for i, gr := range all {
		listed[i] = Listed{gr.name, gr.protocolType, gr.state, gr.members.len()}
	}
	answer(listed)
}

// Description is a group in DescribeGroups. Protocol is empty unless the group is Stable.
type Description struct {
	Group, ProtocolType, Protocol, State string
	Members                              []DescribedMember
}

// DescribedMember is a member in DescribeGroups. Metadata are empty unless the group is Stable; in PreparingRebalance Assignment is
// still the last one. Both may be read for as long as one likes.
type DescribedMember struct {
	Member               string
	Instance             *string
	ClientID, ClientHost string
	Metadata, Assignment []byte
}

// Describe handles DescribeGroups for one group; nil: there is none.
func (g *Groups) Describe(group string, answer func(*Description)) {
	gr := g.groups[group]
	if gr == nil {
		answer(nil)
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
	answer(d)
}

// Delete handles DeleteGroups for one group: its offsets go with it.
func (g *Groups) Delete(_ Time, group string, answer func(error)) {
	gr := g.groups[group]
	switch {
	case gr == nil:
		answer(ErrGroupNotFound)
	case gr.state != Empty:
		answer(ErrNonEmptyGroup)
	default:
		for _, p := range gr.partitions() {
			g.drop(gr, p)
		}
		g.dropGroup(gr)
		answer(nil)
	}
}
